//! Maps a key to the API token and the ordinary limits that represent it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_api::{
    Algorithm, Calendar, DEFAULT_PREFIX, FieldError, KeyChange, LimitDocument, MAX_LABEL_VALUE_BYTES, OnUnavailable,
    Period, PeriodUnit,
};
use tollgate_api_service::TOKEN_LABEL;
use tollgate_auth::Token;
use tollgate_config::{document_from_limit, limit_from_document};
use tollgate_limiter::{Limit, LimitName, Limits, Pattern};
use tollgate_llm::{ALLOWED_MODELS_LABEL, COST_UNIT, TEAM_LABEL, USER_LABEL};
use tollgate_node::{Definitions, Node};

use crate::llm::money::parse_micros;

/// The longest key name whose limit names fit in 64 bytes.
pub(super) const MAX_NAME_BYTES: usize = 48;

/// The longest team name. It leaves room for the number in a default key name.
pub(super) const MAX_TEAM_BYTES: usize = 40;

/// The kinds of limit that belong to one key.
const OWN_KINDS: [&str; 8] = ["day", "week", "month", "user-day", "user-week", "user-month", "tpm", "rpm"];

/// The kinds of limit that the keys of a team share.
const TEAM_KINDS: [&str; 3] = ["team-day", "team-week", "team-month"];

/// The identity of a key.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    pub(super) name: &'a str,
    pub(super) team: &'a str,
}

impl<'a> Key<'a> {
    /// Recognizes the token of a key, which is bound to a team and to its own name.
    pub(super) fn of(token: &'a Token) -> Option<Self> {
        let name = token.labels.get(TOKEN_LABEL).filter(|name| **name == token.name)?;
        Some(Self { name, team: token.labels.get(TEAM_LABEL)? })
    }

    /// The labels of the key's token.
    pub(super) fn labels(self, models: Option<&str>) -> BTreeMap<String, String> {
        let labels = [(TOKEN_LABEL, Some(self.name)), (TEAM_LABEL, Some(self.team)), (ALLOWED_MODELS_LABEL, models)];
        labels.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect()
    }

    /// The existing limits of the key alone.
    pub(super) fn own_limits(self, limits: &Limits) -> Vec<Arc<Limit>> {
        OWN_KINDS.iter().filter_map(|kind| self.existing(kind, limits)).collect()
    }

    /// The existing budgets of the key's team.
    pub(super) fn team_limits(self, limits: &Limits) -> Vec<Arc<Limit>> {
        TEAM_KINDS.iter().filter_map(|kind| self.existing(kind, limits)).collect()
    }

    /// The name of a kind of limit, and the label and value that it matches.
    fn identify(self, kind: &str) -> (String, &'static str, &'a str) {
        match kind.strip_prefix("team-") {
            Some(period) => (format!("team.{}.{period}", self.team), TEAM_LABEL, self.team),
            None => (format!("key.{}.{kind}", self.name), TOKEN_LABEL, self.name),
        }
    }

    /// Finds a limit. One that has the name but matches other calls is not the key's.
    fn existing(self, kind: &str, limits: &Limits) -> Option<Arc<Limit>> {
        let (name, label, value) = self.identify(kind);
        let (_, limit) = limits.get(&name)?;
        let selector = limit.selectors.iter().find(|selector| selector.label == label)?;
        selector.any_of.iter().map(Pattern::as_str).eq([value]).then(|| Arc::clone(limit))
    }

    /// The limits that `change` creates or replaces.
    pub(super) fn limits_to_put(
        self,
        change: &KeyChange,
        limits: &Limits,
        node: &Node,
    ) -> Result<Vec<Limit>, FieldError> {
        // Until the cluster version has risen, `error` would be stored as `local`, under which a budget can be overspent.
        let on_unavailable = if node.is_finalized() { OnUnavailable::Error } else { OnUnavailable::Deny };
        let mut wanted: Vec<Limit> = Vec::new();
        for (field, owner, budgets) in [
            ("budgets", "", &change.budgets),
            ("user_budgets", "user-", &change.user_budgets),
            ("team_budgets", "team-", &change.team_budgets),
        ] {
            for text in budgets {
                let invalid = |problem: &str| FieldError::new(field, format!("{text:?}: {problem}"));
                let (period, mut document) = budget(text).map_err(invalid)?;
                document.by.extend((owner == "user-").then(|| USER_LABEL.to_owned()));
                let document = LimitDocument { on_unavailable: Some(on_unavailable), ..document };
                let limit =
                    self.limit(&format!("{owner}{period}"), document, limits).map_err(|error| invalid(&error))?;
                if wanted.iter().any(|other| other.name == limit.name) {
                    return Err(invalid("another budget has the same period"));
                }
                wanted.push(limit);
            }
        }

        for (kind, unit, rate) in [("tpm", Some("tokens"), change.tpm), ("rpm", None, change.rpm)] {
            if rate == Some(0) {
                return Err(FieldError::new(kind, "must be at least 1"));
            }
            if rate.is_some() {
                let per = Some(Period::new(1, PeriodUnit::Minute));
                let document = LimitDocument { unit: unit.map(str::to_owned), rate, per, ..LimitDocument::default() };
                wanted.push(self.limit(kind, document, limits).map_err(|problem| FieldError::new(kind, problem))?);
            }
        }
        Ok(wanted)
    }

    /// Completes a limit. An existing one keeps its algorithm, time zone, fallback, exceptions, replacements,
    /// `record` and `warn_at`.
    fn limit(self, kind: &str, mut document: LimitDocument, limits: &Limits) -> Result<Limit, String> {
        let (name, label, value) = self.identify(kind);
        if let Some(present) = self.existing(kind, limits).as_deref().map(document_from_limit) {
            document.calendar = document.calendar.map(|utc| present.calendar.unwrap_or(utc));
            document.algorithm = document.algorithm.or(present.algorithm);
            document.on_unavailable = present.on_unavailable;
            (document.except, document.replaces) = (present.except, present.replaces);
            (document.record, document.warn_at) = (present.record, present.warn_at);
        } else if limits.get(&name).is_some() {
            return Err(format!("the limit `{name}` exists and matches other calls; rename or delete it"));
        }
        let matches = [("endpoint", "llm/*"), (label, value)];
        document.matches = matches.map(|(label, pattern)| (label.to_owned(), pattern.to_owned().into())).into();
        let document = LimitDocument { name, prefix: Some(DEFAULT_PREFIX.to_owned()), ..document };
        limit_from_document(&document).map_err(|error| error.problem)
    }

    /// Resolves an entry of [`KeyChange::remove`], which is a kind or the limit's full name.
    pub(super) fn limit_to_remove(self, text: &str, limits: &Limits) -> Result<LimitName, FieldError> {
        let present =
            OWN_KINDS.iter().chain(&TEAM_KINDS).filter_map(|kind| Some((*kind, self.existing(kind, limits)?)));
        let found = present.clone().find(|(kind, limit)| *kind == text || limit.name.as_str() == text);
        found.map(|(_, limit)| limit.name.clone()).ok_or_else(|| {
            let kinds: Vec<_> = present.map(|(kind, _)| kind).collect();
            FieldError::new("remove", format!("the key has no limit {text:?}; it has {kinds:?}"))
        })
    }
}

/// Returns the names of the limits that belong to a key or its team.
pub(crate) fn limits_of_keys(Definitions { tokens, limits, .. }: &Definitions) -> impl Iterator<Item = LimitName> {
    let keys = tokens.iter().filter_map(|(_, token)| Key::of(token));
    keys.flat_map(|key| [key.own_limits(limits), key.team_limits(limits)].concat()).map(|limit| limit.name.clone())
}

/// Parses a budget such as `$500/month` into the name of its period and a calendar window.
fn budget(text: &str) -> Result<(&'static str, LimitDocument), &'static str> {
    let (amount, period) = text.rsplit_once('/').unwrap_or((text, ""));
    let rate = Some(parse_micros(amount)?);
    let (period, unit) = match period.trim().to_ascii_lowercase().as_str() {
        "day" | "d" | "1d" => ("day", PeriodUnit::Day),
        "week" | "w" | "1w" => ("week", PeriodUnit::Week),
        "month" | "mo" | "1mo" => ("month", PeriodUnit::Month),
        _ => return Err("must end in /day, /week or /month; for other periods, use `tollgate limits put`"),
    };
    let document = LimitDocument {
        unit: Some(COST_UNIT.to_owned()),
        algorithm: Some(Algorithm::FixedWindow),
        rate,
        per: Some(Period::new(1, unit)),
        calendar: Some(Calendar("utc".to_owned())),
        ..LimitDocument::default()
    };
    Ok((period, document))
}

/// Checks the name of a key or team, which becomes part of limit names and patterns.
pub(super) fn validate_name(field: &str, name: &str, max_bytes: usize) -> Result<(), FieldError> {
    if name.len() <= max_bytes && name.starts_with(char::is_alphanumeric) && LimitName::new(name).is_ok() {
        return Ok(());
    }
    let problem = format!("must be 1 to {max_bytes} characters of A-Z a-z 0-9 _ . - and start with a letter or digit");
    Err(FieldError::new(field, problem))
}

/// Joins model patterns into the value of [`ALLOWED_MODELS_LABEL`].
pub(super) fn models_label(models: &[String]) -> Result<String, FieldError> {
    let patterns: Vec<_> = models.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    let is_foreign = |letter: char| letter.is_control() || letter.is_whitespace() || "?|'\"{}".contains(letter);
    if patterns.is_empty() || patterns.iter().any(|pattern| pattern.is_empty() || pattern.contains(is_foreign)) {
        return Err(FieldError::new("models", "must list names or `*` patterns, such as `gpt-*,claude-haiku-4-5`"));
    }
    let label = patterns.join(",");
    if label.len() > MAX_LABEL_VALUE_BYTES {
        return Err(FieldError::new("models", format!("must total at most {MAX_LABEL_VALUE_BYTES} bytes; use `*`")));
    }
    Ok(label)
}
