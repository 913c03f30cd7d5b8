//! Names a bucket by alert labels. They suffice to find the bucket again, also after a restart.

use std::borrow::Cow;
use std::sync::Arc;

use tollgate_alerts::{Labels, QuotaWarning, Signal};
use tollgate_limiter::{BucketId, Key, Limit, LimitId, Limits, Matched, Region};
use tollgate_metadata::view::View;
use tollgate_text::redact;

const LIMIT: &str = "limit";
const PREFIX: &str = "prefix";

/// Identifies a bucket if the value of one of its labels is a credential, and therefore hidden.
const HIDDEN_KEY: &str = "bucket_key";

/// Alert labels with a meaning of their own. A request's label of such a name gets [`ESCAPE`] in front.
const RESERVED: [&str; 9] =
    [QuotaWarning::PERCENT_LABEL, LIMIT, PREFIX, HIDDEN_KEY, Signal::LABEL, "node", "alertname", "severity", "cluster"];
const ESCAPE: &str = "label_";

/// Returns the limit's name, the prefix, the values of `by` and `rate_by`, the labels that must match a single value, and the
/// `region` of a regional limit.
pub(crate) fn labels_of<'a>(
    id: LimitId,
    limit: &Limit,
    region: &str,
    prefix: &str,
    label: impl Fn(&str) -> Option<&'a str>,
) -> Labels {
    let mut labels = Labels::from([(LIMIT.to_owned(), limit.name.to_string())]);
    labels.extend((!limit.spans_prefixes).then(|| (PREFIX.to_owned(), prefix.to_owned())));
    labels.extend((limit.is_regional() && !region.is_empty()).then(|| (Region::LABEL.to_owned(), region.to_owned())));
    for selector in &limit.selectors {
        let mut patterns = selector.any_of.iter();
        if let (Some(only), None) = (patterns.next(), patterns.next())
            && !only.as_str().contains('*')
        {
            labels.insert(escaped(&selector.label), only.as_str().to_owned());
        }
    }
    for (name, value) in limit.groupings().filter_map(|by| Some((escaped(by.label), by.value(&label)?))) {
        let shown = shown_value(limit, &name, &value);
        if shown != value {
            labels.insert(HIDDEN_KEY.to_owned(), format!("{:032x}", limit.key_with_id(id, prefix, &label).bits()));
        }
        labels.insert(name, shown.into_owned());
    }
    let plan = limit.rate_by.as_ref().filter(|by| !limit.counts_by(&by.label));
    labels.extend(plan.and_then(|by| Some((escaped(&by.label), label(&by.label)?.to_owned()))));
    labels
}

/// Returns the value of a label as notifications and reports show it. A secret becomes its hash.
pub fn shown_value<'a>(limit: &Limit, name: &str, value: &'a str) -> Cow<'a, str> {
    let is_of_llm = limit.is_budget() || limit.selectors.iter().any(|it| it.label == "endpoint" && it.takes("llm/"));
    redact(if is_of_llm { "llm/" } else { "" }, name, value, true)
}

/// Returns the bucket with these labels, or `None` if its budget was deleted or is keyed differently.
pub(super) fn bucket_of(labels: &Labels, limits: &Limits, view: &View) -> Option<Matched> {
    let (id, limit) = limits.get(labels.get(LIMIT)?).filter(|(_, limit)| limit.is_budget() && !limit.is_ban)?;
    let prefix = labels.get(PREFIX).map_or("", String::as_str);
    let label = |name: &str| labels.get(&escaped(name)).map(String::as_str);
    let region = view.region(label(Region::LABEL).filter(|_| limit.is_regional()).unwrap_or_default())?;
    let hidden = labels.get(HIDDEN_KEY).and_then(|key| u128::from_str_radix(key, 16).ok()).map(Key::from_bits);
    let bucket = BucketId::new(id, region.place(hidden.unwrap_or_else(|| limit.key_with_id(id, prefix, label))));
    let current = labels_of(id, limit, region.name(), prefix, label);
    current
        .iter()
        .eq(labels.iter().filter(|(name, _)| *name != HIDDEN_KEY))
        .then(|| Matched::new(bucket, Arc::clone(limit), 0, label))
}

/// Returns the names of the request labels that a budget's alerts can have.
pub(crate) fn label_names(limit: &Limit) -> impl Iterator<Item = String> {
    let matched = limit.selectors.iter().map(|selector| escaped(&selector.label));
    let region = limit.is_regional().then(|| Region::LABEL.to_owned());
    matched
        .chain(limit.groupings().map(|by| escaped(by.label)))
        .chain(limit.rate_by.iter().map(|by| escaped(&by.label)))
        .chain(region)
}

fn escaped(name: &str) -> String {
    if RESERVED.contains(&name) || name.starts_with(ESCAPE) { format!("{ESCAPE}{name}") } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Algorithm, LimitName, Pattern, Quota, Selector, Unit};

    use super::*;

    #[test]
    fn labels_identify_a_bucket_until_its_limit_is_keyed_differently() {
        let algorithm = Algorithm::SlidingWindow(Quota::new(10, 30 * 86_400_000_000_000).expect("a quota"));
        let limit = Limit {
            unit: Unit::new("tokens").expect("a unit"),
            by: ["limit", "absent"].map(str::to_owned).into(),
            selectors: vec![Selector {
                label: "team".to_owned(),
                any_of: [Pattern::new("search")].into_iter().collect(),
            }],
            ..Limit::new(LimitName::new("monthly").expect("a name"), algorithm)
        };
        let label = |name: &str| (name == "limit").then_some("high");
        let mut limits = Limits::default();
        limits.colocate_new_limits();
        limits.put(limit.clone());
        let (id, _) = limits.get("monthly").expect("the limit exists");
        let labels = labels_of(id, &limit, "eu", "app", label);
        assert_eq!(
            format!("{labels:?}"),
            r#"{"label_limit": "high", "limit": "monthly", "prefix": "app", "team": "search"}"#
        );

        assert_eq!(
            bucket_of(&labels, &limits, &View::default()).map(|found| found.bucket.key),
            Some(limit.key_with_id(id, "app", label))
        );
        limits.put(Limit { by: Vec::new(), ..limit });
        assert!(bucket_of(&labels, &limits, &View::default()).is_none());
    }
}
