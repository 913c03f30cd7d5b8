//! Finds limits that are probably meant for forward auth, but do not fit its labels.
//!
//! Such limits are valid, because other callers can send any label.

use std::collections::BTreeSet;

use tollgate_api::{DEFAULT_PREFIX, ReviewFinding};
use tollgate_config::{Config, ForwardAuth, LabelSource};
use tollgate_limiter::{Grouping, Limit, Limits, Network, Pattern, Selector, Unit, endpoint_of_route};
use tollgate_review::{Review, Traffic, definition_warnings, exception_field};
use tollgate_text::is_lookalike;

use super::label_values::{self, HASH_DIGITS};

/// Why a concurrency limit protects nothing behind a proxy. It follows the words "forward auth".
pub(super) const CONCURRENCY_PROBLEM: &str = "cannot enforce a concurrency limit, because a proxy does not report when \
    a request ends; use a rate, or the proxy's own connection limit";

/// Returns a warning for each part of a configured limit that forward auth requests cannot satisfy.
pub fn forward_auth_warnings(config: &Config) -> Vec<String> {
    let check = ForwardAuthCheck::new(&config.forward_auth, !config.trusted_proxies.is_empty());
    let mut warnings = Vec::new();
    for limit in &config.limits {
        for ReviewFinding { field, problem } in check.findings(limit) {
            let place = if field.starts_with("except") { " (in `except`)" } else { "" };
            warnings.push(format!("limit {}: {problem}{place}", limit.name));
        }
    }
    warnings
}

/// Compares limits with the labels of forward auth requests.
#[derive(Clone)]
pub(crate) struct ForwardAuthCheck {
    /// The endpoint of all forward auth requests.
    pub(crate) endpoint: String,
    labels: Vec<(String, LabelSource)>,
    /// Whether the settings or recent requests suggest a proxy. A proxy needs no settings, so a limit that names its
    /// endpoint or a `path` is checked in any case.
    has_proxies: bool,
    /// The labels of recent forward auth requests, which include those of a proxy's token.
    observed: BTreeSet<String>,
}

impl ForwardAuthCheck {
    pub(crate) fn new(settings: &ForwardAuth, trusts_proxies: bool) -> Self {
        let (endpoint, mut labels) = (settings.endpoint.clone(), settings.all_labels());
        labels.push(("endpoint".to_owned(), LabelSource::Value(endpoint.clone())));
        let has_proxies = trusts_proxies || *settings != ForwardAuth::default();
        Self { endpoint, labels, has_proxies, observed: BTreeSet::new() }
    }

    /// Returns a check that also knows the recent requests.
    pub(crate) fn observing(&self, traffic: &Traffic<'_>) -> Self {
        let observed = traffic.labels_at(&self.endpoint);

        // An application can use the same endpoint, but hardly with all of these labels.
        if self.has_proxies || self.labels.iter().all(|(name, _)| observed.contains(name)) {
            Self { has_proxies: true, observed, ..self.clone() }
        } else {
            self.clone()
        }
    }

    /// Returns the warnings about a limit's definition and exceptions, with one kind of finding for each field.
    pub(crate) fn warnings(&self, limit: &Limit, limits: &Limits, review: &Review) -> Vec<ReviewFinding> {
        // Without forward auth requests, a limit that matches evidently serves other callers.
        let is_of_others = review.matched > 0 && self.observed.is_empty();
        let own = if is_of_others { Vec::new() } else { self.findings(limit) };
        let exceptions = review.missed_exceptions.iter().map(|missed| missed.finding.clone()).collect();

        let mut warnings = definition_warnings(limit, limits, &review.missing_keys);
        for mut findings in [own, exceptions] {
            findings.retain(|it| warnings.iter().chain(&review.missing_keys).all(|known| known.field != it.field));
            warnings.append(&mut findings);
        }
        warnings
    }

    fn findings(&self, limit: &Limit) -> Vec<ReviewFinding> {
        let finding = |(field, problem)| ReviewFinding { field, problem: format!("forward auth {problem}") };
        self.problems(limit).into_iter().map(finding).collect()
    }

    /// Returns each problem after its field.
    fn problems(&self, limit: &Limit) -> Vec<(String, String)> {
        let is_for_proxies = limit.selectors.iter().any(|Selector { label, any_of }| {
            let is_ours = |pattern: &Pattern| endpoint_of_route(pattern.as_str()) == endpoint_of_route(&self.endpoint);
            label == "path" || (label == "endpoint" && any_of.iter().all(is_ours))
        });
        if !is_for_proxies && !self.has_proxies {
            return Vec::new();
        }

        // A limit that selects another endpoint, tier or unrelated label belongs to other callers.
        let mut problems = Vec::new();
        for selector @ Selector { label, any_of } in &limit.selectors {
            let placed = |problem| (format!("match.{label}"), problem);
            match self.source(label) {
                Some(LabelSource::Value(value)) if !selector.takes(value) => return Vec::new(),
                Some(source) => {
                    problems.extend(any_of.iter().filter_map(|it| mismatch(label, source, it.as_str())).map(placed));
                }
                None => {
                    let Some(advice) = self.advice(label, is_for_proxies) else { return Vec::new() };
                    problems.push(placed(format!("sets no label {label:?}, so its requests do not match; {advice}")));
                }
            }
        }

        for (index, exception) in limit.exceptions.iter().enumerate() {
            for selector in exception {
                let placed = |problem| (format!("{}.{}", exception_field(limit, index), selector.label), problem);
                problems.extend(self.exception_problems(selector, is_for_proxies).into_iter().map(placed));
            }
        }
        for label in limit.by.iter().filter(|label| self.source(label).is_none()) {
            if let Some(advice) = self.advice(label, is_for_proxies) {
                problems
                    .push(("by".into(), format!("sets no label {label:?}, so its requests share a bucket; {advice}")));
            }
        }
        if limit.algorithm.is_of_permits() && self.is_charged(limit, is_for_proxies) {
            problems.push(("algorithm".into(), CONCURRENCY_PROBLEM.into()));
        }
        problems
    }

    /// Returns whether the parts of a limit other than `match` let it count forward auth requests.
    fn is_charged(&self, limit: &Limit, is_for_proxies: bool) -> bool {
        let is_ours = |selector: &Selector| selector.label == "endpoint" && selector.takes(&self.endpoint);
        let is_exempt = limit.exceptions.iter().any(|exception| exception.iter().all(is_ours));

        // A proxy's token can have any prefix, but only a limit that is meant for proxies suggests that.
        let has_prefix = is_for_proxies || limit.prefix.as_deref().is_none_or(|prefix| prefix == DEFAULT_PREFIX);
        has_prefix && !is_exempt && limit.unit.as_str() == Unit::REQUESTS
    }

    /// Explains why a condition of `except` exempts no request, if that is so.
    fn exception_problems(&self, selector: &Selector, is_for_proxies: bool) -> Vec<String> {
        let Selector { label, any_of } = selector;
        match self.source(label) {
            // A route is the usual guess for a path, but behind a proxy all requests have one endpoint.
            Some(LabelSource::Value(value)) if label == "endpoint" && !selector.takes(value) => {
                let problem = format!("always sends the endpoint {value:?}; to exempt a URL, use the label \"path\"");
                is_for_proxies.then_some(problem).into_iter().collect()
            }
            Some(source) => any_of.iter().filter_map(|pattern| mismatch(label, source, pattern.as_str())).collect(),
            None => {
                let problem = |advice| format!("sets no label {label:?}, so its requests are not exempt; {advice}");
                self.advice(label, is_for_proxies).map(problem).into_iter().collect()
            }
        }
    }

    fn source(&self, label: &str) -> Option<&LabelSource> {
        self.labels.iter().find(|(name, _)| name == Grouping::new(label).label).map(|(_, source)| source)
    }

    /// Returns the remedy for an unknown label, or `None` if nothing indicates a mistake.
    fn advice(&self, label: &str, is_for_proxies: bool) -> Option<String> {
        if self.observed.contains(Grouping::new(label).label) {
            return None;
        }
        match self.labels.iter().find(|(name, _)| is_lookalike(Grouping::new(label).label, name)) {
            Some((name, _)) => Some(format!("did you mean {name:?}?")),
            None => is_for_proxies.then(|| "add it to forward_auth.labels, unless the proxy's token sets it".into()),
        }
    }
}

/// Explains why no value from `source` matches `pattern`, if that is so.
fn mismatch(label: &str, source: &LabelSource, pattern: &str) -> Option<String> {
    let normal = match source {
        LabelSource::Host if Network::parse(pattern).is_some() => return None,
        LabelSource::Ip if label != "ip" => label_values::visitor(pattern).into_owned(),
        LabelSource::Method => label_values::method(pattern.as_bytes()).into_owned(),
        LabelSource::Host => label_values::host(pattern.as_bytes()).into_owned(),
        LabelSource::Path if has_parameter(pattern) => {
            return Some(format!(
                "never matches {label} {pattern:?}, because it sends the URL's path; use `*` for a parameter"
            ));
        }
        LabelSource::Path => normal_path(pattern)?,
        LabelSource::Header(field) | LabelSource::Cookie(field) | LabelSource::Query(field) => {
            // The pattern may be a secret, so the warning omits it.
            let is_hex = pattern.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'*'));
            let digits = pattern.bytes().filter(|byte| *byte != b'*').count();
            let is_hash = is_hex && (digits == HASH_DIGITS || digits < HASH_DIGITS && pattern.contains('*'));
            let command = format!("printf %s \"$VALUE\" | sha256sum | cut -c-{HASH_DIGITS}");
            return (field.is_hashed && !is_hash)
                .then(|| format!("hashes the label {label:?}, so only a hash matches; compute it with `{command}`"));
        }
        LabelSource::Ip | LabelSource::Value(_) => return None,
    };
    (normal != pattern).then(|| format!("never matches {label} {pattern:?}; did you mean {normal:?}?"))
}

/// Returns whether a path is written as a route, such as `/users/{id}` or `/users/:id`.
fn has_parameter(pattern: &str) -> bool {
    pattern.split('/').any(|segment| segment.len() > 1 && segment.starts_with(['{', '<', ':']))
}

/// Normalizes a path pattern. Returns `None` if it has no single normal form.
fn normal_path(pattern: &str) -> Option<String> {
    // A wildcard can stand for the rest of an escape, and for the first slash.
    if pattern.split('%').skip(1).any(|escape| escape.bytes().take(2).any(|byte| byte == b'*')) {
        return None;
    }
    let normal = label_values::path(pattern.split(['?', '#']).next()?.as_bytes())?;
    Some(normal[usize::from(pattern.starts_with('*'))..].to_owned())
}
