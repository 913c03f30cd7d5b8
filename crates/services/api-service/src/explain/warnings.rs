//! Finds likely mistakes in a valid request, such as a misspelled label.

use std::collections::BTreeSet;

use tollgate_api::Labels;
use tollgate_limiter::{Limit, Matched};
use tollgate_node::{AcquireError, MAX_MATCHED, Request};
use tollgate_text::nearest;

use crate::Permissions;

const TIER_LABEL: &str = "tier";

/// Returns the warnings for a request. `others` are the visible limits that it does not match.
pub(super) fn find(
    permissions: &Permissions,
    request: &Request<'_>,
    sent: &Labels<'_>,
    matches: &[Matched],
    others: &[Limit],
) -> Vec<String> {
    let mut warnings = Vec::new();
    if matches.is_empty() {
        warnings.push("no limit matches, so this request is never denied".to_owned());
    } else if matches.len() > MAX_MATCHED {
        warnings.push(AcquireError::TooManyMatches(matches.len()).to_string());
    } else if matches.iter().all(|matched| matched.limit.shadow) {
        warnings.push("only shadow limits match, so this request is never denied".to_owned());
    }

    let keys: BTreeSet<_> = matches.iter().flat_map(|matched| matched.limit.groupings()).map(|by| by.label).collect();
    for label in keys.into_iter().filter(|label| request.label(label).is_none()) {
        warnings.push(format!("the label {label:?} is missing, and requests without it share a bucket"));
    }

    let visible = || matches.iter().map(|matched| &*matched.limit).chain(others);
    let tiers = || visible().flat_map(Limit::conditions).filter(|selector| selector.label == TIER_LABEL);
    if let Some(tier) = request.label(TIER_LABEL)
        && tiers().next().is_some()
        && !tiers().any(|known| known.takes(tier))
    {
        warnings.push(format!("no limit names the tier {tier:?}"));
    }

    let (mut labels, mut units) = (BTreeSet::from(["endpoint"]), BTreeSet::new());
    for limit in visible() {
        labels.extend(limit.conditions().map(|selector| selector.label.as_str()));
        labels.extend(limit.groupings().map(|by| by.label));
        labels.extend(limit.entitling_labels());
        units.insert(limit.unit.as_str());
    }
    for (label, value) in permissions.bound_labels() {
        labels.insert(label);
        if let Some(replaced) = sent.get(label).filter(|sent| sent != value) {
            warnings.push(format!("the API token sets {label} to {value:?}, which replaces {replaced:?}"));
        }
    }

    // An inline limit without `by` is keyed by every label, so only a near miss is suspicious beside one.
    let uses_every_label = matches.iter().any(|matched| matched.inline().is_some() && matched.limit.by.is_empty());
    for (label, _) in sent.iter().filter(|(label, _)| !labels.contains(&**label)) {
        let hint = suggestion(label, &labels);
        if !uses_every_label || !hint.is_empty() {
            warnings.push(format!("no limit names the label {label:?}{hint}"));
        }
    }
    for (unit, _) in request.costs.others().iter().filter(|(unit, _)| !units.contains(&**unit)) {
        warnings.push(format!("no limit counts the unit {unit:?}{}", suggestion(unit, &units)));
    }
    warnings
}

/// Returns a clause that suggests the most similar known name, or an empty string.
fn suggestion(name: &str, known: &BTreeSet<&str>) -> String {
    nearest(name, known.iter().copied()).map_or_else(String::new, |known| format!("; did you mean {known:?}?"))
}
