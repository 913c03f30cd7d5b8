//! Checks that limits do what their authors meant, and at no needless cost.

use std::collections::BTreeSet;

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::Warning;

use crate::facts::{LimitFacts, LimitSymptom};
use crate::findings::{Findings, counted};

/// Maximum number of findings that name a limit. A script can repeat one error in thousands.
const MAX_FINDINGS: usize = 20;

pub(crate) fn check(LimitFacts { checked, traffic, symptoms, used }: &LimitFacts) -> DoctorCheck {
    // A limit that has matched before is only idle.
    let is_idle =
        |name: &String, symptom: &LimitSymptom| matches!(symptom, LimitSymptom::Unmatched(_)) && used.contains(name);
    let mut reported = symptoms.iter().filter(|(name, symptom)| !is_idle(name, symptom));

    let mut findings = Findings::default();
    for (name, symptom) in reported.by_ref().take(MAX_FINDINGS) {
        let (lead, finding, advice) = match symptom {
            LimitSymptom::Unmatched(finding) => (
                " matches no recent request",
                finding,
                "Correct the limit or its callers. `tollgate peek --explain` shows why a request does not match.",
            ),
            LimitSymptom::MissingKey(finding) => ("", finding, "Correct the label, or make the callers send it."),
            LimitSymptom::Definition(finding) => {
                ("", finding, "Edit the limit in its file, or with `tollgate limits put`.")
            }
            LimitSymptom::SpansLeaders(finding) => (
                "",
                finding,
                "Add `slices: {}` to save CPU and a round trip. The limit still holds, but can deny a request while \
                 another node has its last units, and a crash loses that node's units. Reservations use no slices. \
                 See docs/reference/limits.md#slices.",
            ),
        };
        findings.add(Warning, None, &format!("limit {name}{lead}: {}: {}", finding.field, finding.problem), advice);
    }
    let others: BTreeSet<_> = reported.map(|(name, _)| name).collect();
    if !others.is_empty() {
        let problem = format!("the findings of {} are omitted", counted(others.len() as u64, "further limit"));
        findings.add(Warning, None, &problem, "Correct the limits above, then run `tollgate doctor` again.");
    }
    findings.finish("limits", &format!("{}; {traffic}", counted(*checked, "limit")))
}
