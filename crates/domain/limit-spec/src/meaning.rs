//! Finds the parts of a valid limit that do not mean what they look like.
//!
//! Only a limit that someone is writing is checked. Stored limits, backups and clients take a limit as it is.

mod values;

use std::fmt;

use tollgate_api::FieldError;
use tollgate_limiter::{BUDGET_UNITS, COST_UNIT, Limit, Limits, Selector, endpoint_of_route};
use tollgate_text::{is_lookalike, nearest};

/// The labels that Tollgate's middleware, gateways and tiers use.
const BUILT_IN_LABELS: [&str; 7] = ["endpoint", "ip", "user", "tier", "method", "path", "host"];

/// The labels of an LLM call that its key or the proxy sets.
const PROXY_LABELS: [&str; 6] = ["token", "team", "endpoint", "model", "provider", "route"];

/// A part of a limit that probably does not do what its author meant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Doubt {
    /// Path of the field, such as `match.ip`.
    pub field: String,
    /// The cause and the fix.
    pub problem: String,
    /// True if the limit must be rejected. Otherwise it may be meant as written, and deserves a warning.
    pub is_certain: bool,
}

impl Doubt {
    fn error(problem: impl Into<String>) -> Self {
        Self { field: String::new(), problem: problem.into(), is_certain: true }
    }

    fn warning(problem: impl Into<String>) -> Self {
        Self { is_certain: false, ..Self::error(problem) }
    }

    fn at(self, field: impl Into<String>) -> Self {
        Self { field: field.into(), ..self }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.field, self.problem)
    }
}

impl From<Doubt> for FieldError {
    fn from(doubt: Doubt) -> Self {
        Self::new(doubt.field, doubt.problem)
    }
}

/// Returns the doubts about a limit, with at most two for each label.
pub fn doubts(limit: &Limit) -> Vec<Doubt> {
    let mut doubts = Vec::new();
    for (field, Selector { label, any_of }) in conditions(limit) {
        let of_values = any_of.iter().filter_map(|pattern| values::doubt(label, pattern.as_str()));
        let gravest = of_values.min_by_key(|doubt| !doubt.is_certain);
        doubts.extend(label_doubt(label).into_iter().chain(gravest).map(|doubt| doubt.at(&field)));
    }
    doubts.extend(limit.groupings().filter_map(|by| label_doubt(by.label)).map(|doubt| doubt.at("by")));
    doubts.extend(unit_doubt(limit.unit.as_str()).map(|doubt| doubt.at("unit")));
    doubts.extend(exception_doubt(limit).map(|doubt| doubt.at("except")));
    doubts.extend(replacement_doubt(limit).map(|doubt| doubt.at("replaces")));
    if limit.max_loss.is_some() && limit.slices.is_some() {
        let problem = "does not cap the units in slices, which a crash also loses: remove `slices` to cap all losses";
        doubts.push(Doubt::warning(problem).at("max_loss"));
    }
    doubts
}

/// Rejects a limit with a certain doubt. One that the `present` definition has too is accepted, so that a stored
/// limit can still be edited.
///
/// # Errors
/// Returns the first such doubt.
pub fn check_meaning(limit: &Limit, present: Option<&Limit>) -> Result<(), FieldError> {
    let known = present.map(doubts).unwrap_or_default();
    let new = doubts(limit).into_iter().find(|doubt| doubt.is_certain && !known.contains(doubt));
    new.map_or(Ok(()), |doubt| Err(doubt.into()))
}

/// Checks the names in `replaces`, as if the limit were put into `limits`.
///
/// # Errors
/// Fails if the replacements would form a cycle, or if a named limit does not exist or counts another unit. Also
/// fails if the holder of an LLM key could lift its own budget with a label.
pub fn check_replaces(limit: &Limit, limits: &Limits) -> Result<(), FieldError> {
    let reject = |problem: String| Err(FieldError::new("replaces", problem));
    if let Some(cycle) = limits.replacement_cycle(limit) {
        let names: Vec<_> = cycle.iter().map(|name| format!("`{name}`")).collect();
        return reject(format!("forms a cycle, in which no limit would apply: {}", names.join(" replaces ")));
    }

    for name in &limit.replaces {
        let Some((_, other)) = limits.get(name.as_str()) else {
            let nearest = nearest(name.as_str(), limits.iter().map(|(_, other)| other.name.as_str()));
            let advice = match nearest.filter(|nearest| *nearest != limit.name.as_str()) {
                Some(nearest) => format!("did you mean `{nearest}`?"),
                None => "define it first".to_owned(),
            };
            return reject(format!("there is no limit `{name}`: {advice}"));
        };
        if other.unit != limit.unit {
            return reject(format!(
                "`{name}` counts {}, and this limit {}: use the same `unit`",
                other.unit, limit.unit
            ));
        }
        if let Some(label) = chosen_label(&limit.selectors).filter(|_| binds_keys(other) && limit.lifts(other)) {
            return reject(format!(
                "an LLM call can set `{label}` itself, so any holder of a key could lift `{name}`: match `token` or `team` instead"
            ));
        }
    }
    Ok(())
}

/// Rejects a pattern for `endpoint` that is neither an endpoint nor a route. No stored limit has one.
pub(crate) fn check_routes(limit: &Limit) -> Result<(), FieldError> {
    for (field, selector) in conditions(limit).filter(|(_, selector)| selector.label == "endpoint") {
        let mut routes = selector.any_of.iter().map(|route| route.as_str()).filter(|route| !values::is_endpoint(route));
        if let Some(doubt) = routes.find_map(|route| values::doubt("endpoint", route)) {
            return Err(doubt.at(field).into());
        }
    }
    Ok(())
}

/// The selectors of `match` and `except`, each with the path of its field.
fn conditions(limit: &Limit) -> impl Iterator<Item = (String, &Selector)> {
    let count = limit.exceptions.len();
    let exceptions = limit.exceptions.iter().enumerate().map(move |(index, selectors)| {
        (if count == 1 { "except".to_owned() } else { format!("except[{index}]") }, selectors)
    });
    let maps = [("match".to_owned(), &limit.selectors)].into_iter().chain(exceptions);
    maps.flat_map(|(map, selectors)| selectors.iter().map(move |one| (format!("{map}.{}", one.label), one)))
}

fn label_doubt(label: &str) -> Option<Doubt> {
    if label == "prefix" {
        return Some(Doubt::warning(
            "the prefix is no label: each prefix has its own buckets, and the field `prefix` selects one",
        ));
    }
    let meant = BUILT_IN_LABELS.into_iter().find(|known| is_slip(label, known))?;

    // An application chooses its labels, but every request has `endpoint`.
    let problem = format!("`{label}` is not the label `{meant}`: did you mean `{meant}`?");
    Some(Doubt { is_certain: meant == "endpoint", ..Doubt::warning(problem) })
}

fn unit_doubt(unit: &str) -> Option<Doubt> {
    let only = format!("the limit would match only requests with a cost in `{unit}`");
    let lowercase = unit.to_ascii_lowercase();
    Some(match lowercase.as_str() {
        _ if is_slip(unit, "requests") || ["req", "reqs", "rps", "rpm"].contains(&lowercase.as_str()) => {
            Doubt::error(format!("{only}: to count requests, remove `unit`"))
        }
        "second" | "minute" | "hour" | "day" | "week" | "month" => {
            Doubt::warning(format!("{only}: for the period, write `per: {lowercase}`"))
        }
        "user" | "ip" => Doubt::warning(format!("{only}: for a bucket for each caller, write `by: [{lowercase}]`")),
        "cost" | "usd" | "dollar" | "dollars" => {
            Doubt::warning(format!("{only}: LLM calls cost `{COST_UNIT}`, which are millionths of a dollar"))
        }
        _ => {
            let meant = BUDGET_UNITS.into_iter().find(|known| is_slip(unit, known))?;
            Doubt::warning(format!("{only}: did you mean `{meant}`?"))
        }
    })
}

/// Returns whether a name is a typo or the plural of a built-in one. Any other added letter too often makes a name that
/// an application uses, such as `patch` or `timer`.
fn is_slip(written: &str, known: &str) -> bool {
    let letters = |name: &str| name.chars().filter(|letter| letter.is_alphanumeric()).count();
    is_lookalike(written, known) && (letters(written) <= letters(known) || written.ends_with(['s', 'S']))
}

fn exception_doubt(limit: &Limit) -> Option<Doubt> {
    if limit.exceptions.iter().any(|exception| Selector::cover(exception, &limit.selectors)) {
        return Some(Doubt::error("exempts every request that the limit matches, so it would limit nobody"));
    }
    let label = limit.exceptions.iter().find_map(|exception| chosen_label(exception)).filter(|_| binds_keys(limit))?;
    Some(Doubt::warning(format!(
        "an LLM call can set `{label}` itself, so any holder of a key can claim this exception"
    )))
}

/// Returns whether a limit restrains LLM keys or their teams. Those callers are not trusted with their labels.
fn binds_keys(limit: &Limit) -> bool {
    let names = |label| limit.counts_by(label) || limit.selectors.iter().any(|selector| selector.label == label);
    let endpoints = limit.selectors.iter().filter(|selector| selector.label == "endpoint");
    let is_for_calls = endpoints
        .flat_map(|selector| selector.any_of.iter())
        .any(|route| endpoint_of_route(route.as_str()).starts_with("llm/"));
    (names("token") || names("team")) && (is_for_calls || limit.unit.as_str() == COST_UNIT)
}

/// Returns a label of the conditions whose value an LLM call can claim, unless its token has that label.
fn chosen_label(conditions: &[Selector]) -> Option<&str> {
    conditions.iter().map(|selector| selector.label.as_str()).find(|label| !PROXY_LABELS.contains(label))
}

fn replacement_doubt(limit: &Limit) -> Option<Doubt> {
    limit.replaces.first()?;
    if limit.shadow {
        return Some(Doubt::warning(
            "a shadow limit lifts no enforced limit; to see the effect, use `tollgate what-if`",
        ));
    }
    let matches_all = limit.prefix.is_none() && limit.conditions().next().is_none();
    matches_all.then(|| Doubt::error("would turn the other limit off for everyone: add a `match`"))
}

#[cfg(test)]
mod tests;
