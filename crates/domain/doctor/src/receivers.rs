//! Checks that every node could deliver alerts, and that no delivery is failing.

use std::collections::BTreeSet;

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::{Error, Warning};

use crate::facts::Facts;
use crate::findings::Findings;

pub(crate) fn check(facts: &Facts) -> DoctorCheck {
    let mut findings = Findings::default();
    let names: BTreeSet<&str> =
        facts.nodes.iter().flat_map(|(_, node)| node.receivers.keys()).map(String::as_str).collect();
    if names.is_empty() {
        let advice = "Add one under `alerts.receivers`, unless Prometheus alerts on this cluster.";
        findings.add(Warning, None, "no receiver is configured, so alerts notify nobody", advice);
        return findings.finish("receivers", "none configured");
    }

    for name in &names {
        let fix =
            format!("Check its address, credentials, CA and proxy, then run `tollgate alerts test --receiver {name}`.");
        for (id, node) in &facts.nodes {
            match node.receivers.get(*name) {
                Some(Ok(())) => {}
                Some(Err(error)) => findings.add(Error, Some(*id), &format!("cannot reach `{name}`: {error}"), &fix),
                None => {
                    let advice = "Give all nodes the same `alerts` settings, and reload them with SIGHUP.";
                    findings.add(Warning, Some(*id), &format!("`{name}` is configured only on other nodes"), advice);
                }
            }
        }
        for ((_, recipient), attempts) in facts.failed_attempts.iter().filter(|((receiver, _), _)| receiver == name) {
            let recipient = recipient.as_ref().map_or_else(String::new, |recipient| format!(" ({recipient})"));
            let times = if *attempts == 1 { "once".to_owned() } else { format!("{attempts} times") };
            let problem = format!("a notification to `{name}`{recipient} has failed {times}, and is being retried");
            let advice = format!("`tollgate alerts test --receiver {name}` shows the cause, as does the leader's log.");
            findings.add(Warning, None, &problem, &advice);
        }
        if let Some(reason) = facts.undelivered.get(*name) {
            findings.add(
                Warning,
                None,
                &format!("a recent notification to `{name}` was not delivered: {reason}"),
                &fix,
            );
        }
    }
    findings.finish("receivers", &Vec::from_iter(names).join(", "))
}
