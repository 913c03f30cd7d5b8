//! Reads the pages of a usage report, and keeps the keys that the query selects and the caller may see.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};
use tollgate_api::{FieldError, Problem, UsageAnswer, UsageRequest, UsageRow, validate_labels, validate_prefix};
use tollgate_api_service::{AccessError, ApiService, Permissions, TOKEN_LABEL};
use tollgate_limiter::{Limit, LimitName};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::{
    DEFAULT_USAGE_TERMS, FOLDED_LABEL, UsageAmount, UsageDetail, UsageQuery, UsageSlot, UsageSubject, shown_value,
    usage_terms,
};

use crate::reports::{days, ledger_problem};
use crate::respond::problem;

/// The days before today for which the ledger has hours.
const DAYS_OF_HOURS: &str = "14d";

#[derive(Clone, Copy, PartialEq)]
enum Period {
    Month,
    Day,
    Hour,
}

const PERIODS: [(&str, Period); 3] = [("month", Period::Month), ("day", Period::Day), ("hour", Period::Hour)];

/// A report in progress.
pub(super) struct Report {
    proxy: Arc<LlmProxy>,
    /// `None` if the limit has been deleted or renamed. Its usage stays readable.
    limit: Option<Arc<Limit>>,
    zone: TimeZone,
    period: Option<Period>,
    /// The values that a key must have, as the ledger keeps them.
    labels: BTreeMap<String, String>,
    /// If any are listed, a key must have one of them.
    prefixes: Vec<String>,
    /// The keys of an earlier `by` may be those of other callers, so a bound token does not see them.
    is_bound: bool,
    query: UsageQuery,
    is_complete: bool,
    /// The last key that was returned. Unlike the query's cursor, it is one that the caller may see.
    last: Option<UsageSubject>,
    /// Whether a key may have a character outside ASCII.
    pub(super) has_unicode: bool,
}

impl Report {
    /// Validates a query. The parameters that are not the route's own are labels.
    pub(super) fn new(
        proxy: Arc<LlmProxy>,
        permissions: &Permissions,
        name: String,
        mut labels: BTreeMap<String, String>,
    ) -> Result<Self, Problem> {
        let [by, since, until, after, prefix] = ["by", "since", "until", "after", "prefix"].map(|it| labels.remove(it));
        let unescaped = |name: String| name.strip_prefix(UsageRequest::LABEL_ESCAPE).map(str::to_owned).unwrap_or(name);
        let mut labels = BTreeMap::from_iter(labels.into_iter().map(|(name, value)| (unescaped(name), value)));
        let node = proxy.api_service().node();
        let limit = node.limits().get(&name).map(|(_, limit)| Arc::clone(limit));
        if LimitName::new(name.as_str()).is_err() || permissions.is_bound() && limit.is_none() {
            return Err(unknown(&name));
        }
        let period = by.map(|by| PERIODS.into_iter().find(|(name, _)| *name == by).map(|(_, period)| period));
        let period =
            period.map(|it| it.ok_or_else(|| FieldError::new("by", "must be `month`, `day` or `hour`"))).transpose()?;

        let zone = limit.as_deref().map_or(TimeZone::UTC, Limit::time_zone);
        let now = Timestamp::from_millisecond(node.wall_ms()).unwrap_or_default();
        let since = since
            .or_else(|| (period == Some(Period::Hour)).then(|| until.clone().unwrap_or_else(|| "today".to_owned())));
        let range = if period == Some(Period::Hour) { days::range } else { days::whole_days };
        let days = range(since.as_deref(), until.as_deref(), now, &zone)?;
        if period == Some(Period::Hour) && days.start() < days::range(Some(DAYS_OF_HOURS), None, now, &zone)?.start() {
            return Err(FieldError::new("since", "hours are kept for 14 days; report earlier usage by day").into());
        }

        prefix.as_deref().map_or(Ok(()), validate_prefix)?;
        validate_labels(&labels)?;
        let (mut prefixes, mut start) = (Vec::from_iter(prefix), UsageSubject::default());
        if let Some(limit) = &limit {
            if let Some(other) = labels.keys().find(|name| !limit.counts_by(name)) {
                let known = if limit.by.is_empty() { "no label".to_owned() } else { limit.by.join(", ") };
                return Err(FieldError::new(other, format!("limit {name} is keyed by: {known}")).into());
            }
            confine(proxy.api_service(), permissions, limit, &mut labels, &mut prefixes)
                .map_err(|error| problem(StatusCode::FORBIDDEN, error.to_string()))?;
            for by in limit.groupings() {
                labels.entry(by.label.to_owned()).and_modify(|value| {
                    *value = shown_value(limit, by.label, &by.normalised(value)).into_owned();
                });
            }
            start = UsageSubject::new(limit.groupings().map_while(|by| Some((by.label, labels.get(by.label)?))), "");
        }

        let detail = match period {
            None => UsageDetail::Total,
            Some(Period::Month | Period::Day) => UsageDetail::Day,
            Some(Period::Hour) => UsageDetail::Hour,
        };
        let query = UsageQuery { limit: name, days, detail, start, after: after.map(UsageSubject::from), version: 0 };
        Ok(Self {
            proxy,
            limit,
            zone,
            period,
            labels,
            prefixes,
            is_bound: permissions.is_bound(),
            query,
            is_complete: false,
            last: None,
            has_unicode: false,
        })
    }

    /// Reads up to the first key, if there is one.
    pub(super) async fn first_page(&mut self) -> Result<UsageAnswer, Problem> {
        let (mut rows, is_continued) = (Vec::new(), self.query.after.is_some());
        while rows.is_empty()
            && let Some(page) = self.next_page().await?
        {
            rows = page;
        }

        let name = self.query.limit.clone();
        let labels = match &self.limit {
            None if rows.is_empty() && !is_continued => return Err(unknown(&name)),
            Some(limit) if rows.is_empty() && !is_continued && !limit.record => {
                return Err(problem(
                    StatusCode::CONFLICT,
                    format!("limit {name} records no usage; set `record: true`"),
                ));
            }
            Some(limit) => limit.groupings().map(|by| by.label.to_owned()).collect(),
            None => rows.iter().take(1).flat_map(|row: &UsageRow| row.labels.keys().cloned()).collect(),
        };
        let [since, until] = [self.query.days.start(), self.query.days.end()].map(|day| days::text(*day));
        Ok(UsageAnswer { name, since, until, time_zone: days::name(&self.zone).to_owned(), labels, rows, next: None })
    }

    /// Returns the rows of the ledger's next page, which may be none, or `None` at the end.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<UsageRow>>, Problem> {
        if self.is_complete {
            return Ok(None);
        }
        let page = self.proxy.ledger().usage().page(&mut self.query).await.map_err(|error| ledger_problem(&error))?;
        (self.is_complete, self.has_unicode) = (page.next.is_none(), page.has_unicode);

        let mut rows = Vec::new();
        for (subject, amounts) in page.subjects {
            if self.selects(&subject) {
                rows.extend(self.rows(&subject, amounts));
                self.last = Some(subject);
            }
        }
        Ok(Some(rows))
    }

    /// Returns the `after` that continues the report, unless it is complete.
    pub(super) fn cursor(&self) -> Option<String> {
        self.last.as_ref().filter(|_| !self.is_complete).map(|last| last.as_str().to_owned())
    }

    pub(super) fn period_name(&self) -> Option<&'static str> {
        PERIODS.into_iter().find(|(_, period)| Some(*period) == self.period).map(|(name, _)| name)
    }

    fn selects(&self, subject: &UsageSubject) -> bool {
        let is_present = |name: &str| {
            [UsageSubject::UNIT, UsageSubject::ZONE].contains(&name)
                || self.limit.as_ref().is_some_and(|limit| limit.counts_by(name))
        };
        (self.prefixes.is_empty() || self.prefixes.iter().any(|prefix| prefix == subject.prefix()))
            && (!self.is_bound || subject.labels().all(|(name, _)| is_present(name)))
            && self.labels.iter().all(|(name, value)| subject.labels().any(|label| label == (name, value)))
    }

    fn rows(
        &self,
        subject: &UsageSubject,
        amounts: BTreeMap<UsageSlot, UsageAmount>,
    ) -> impl Iterator<Item = UsageRow> {
        // A row names its unit and its time zone only where the limit now has others.
        let mut labels = BTreeMap::from_iter(DEFAULT_USAGE_TERMS.into_iter().chain(subject.labels()));
        let terms = self.limit.as_deref().map_or(DEFAULT_USAGE_TERMS, usage_terms);
        labels.retain(|name, value| !terms.contains(&(*name, *value)) && subject.as_str() != FOLDED_LABEL);
        let zone = labels.get(UsageSubject::ZONE).and_then(|name| TimeZoneDatabase::bundled().get(name).ok());

        let mut sums = Vec::<(_, UsageAmount)>::new();
        for (slot, amount) in amounts {
            let period = self.period.map(|period| period_text(period, slot, zone.as_ref().unwrap_or(&self.zone)));
            match sums.last_mut() {
                Some((last, sum)) if *last == period => *sum += amount,
                _ => sums.push((period, amount)),
            }
        }

        // A refund is negative if a crash has lost its reservation.
        let units = |sum: i64| sum.max(0).cast_unsigned();
        sums.into_iter().filter(|(_, sum)| sum.allowed > 0 || sum.denied > 0).map(move |(period, sum)| UsageRow {
            labels: labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            prefix: subject.prefix().to_owned(),
            period,
            allowed: units(sum.allowed),
            denied: units(sum.denied),
            overage: units(sum.overage),
        })
    }
}

fn period_text(period: Period, (day, hour): UsageSlot, zone: &TimeZone) -> String {
    let date = days::date_of(day);
    match (period, date.to_zoned_datetime(zone.clone())) {
        (Period::Month, _) => date.strftime("%Y-%m").to_string(),
        (Period::Hour, Ok(start)) => {
            start.saturating_add(SignedDuration::from_hours(hour.into())).strftime("%FT%T%:z").to_string()
        }
        (Period::Day | Period::Hour, _) => date.to_string(),
    }
}

fn unknown(name: &str) -> Problem {
    problem(StatusCode::NOT_FOUND, format!("limit {name:?} not found"))
}

/// Adds the caller's binding to the filters. Fails if the limit's keys may hold the usage of other callers.
fn confine(
    api_service: &ApiService,
    permissions: &Permissions,
    limit: &Limit,
    labels: &mut BTreeMap<String, String>,
    prefixes: &mut Vec<String>,
) -> Result<(), AccessError> {
    let Some(token) = permissions.token().filter(|_| permissions.is_bound()) else { return Ok(()) };
    if prefixes.is_empty() {
        prefixes.clone_from(&token.prefixes);
    }
    for (name, value) in token.labels.iter().filter(|(name, _)| limit.counts_by(name)) {
        if labels.entry(name.clone()).or_insert_with(|| value.clone()) != value {
            return Err(AccessError::Bound);
        }
    }

    // A plan or a billing day is shared by many callers, so it neither identifies one nor has to be in the key.
    let identity =
        Vec::from_iter(token.labels.iter().filter(|(name, _)| !limit.entitling_labels().any(|it| it == *name)));
    let is_matched_alone = |name: &str, value: &str| {
        limit
            .selectors
            .iter()
            .any(|it| it.label == name && it.any_of.iter().map(|pattern| pattern.as_str()).eq([value]))
    };
    let is_apart = |(name, value): &(&String, &String)| limit.counts_by(name) || is_matched_alone(name, value);
    let has_whole_key = limit.groupings().all(|by| token.labels.contains_key(by.label));
    let is_own = token.labels.is_empty()
        || token.labels.iter().any(|label| is_apart(&label)) && identity.iter().all(is_apart)
        || has_whole_key && identity.iter().any(is_apart);

    let token_name = labels.get(TOKEN_LABEL);
    let is_confused =
        token_name.is_some_and(|name| api_service.is_other_token(permissions, permissions.prefix(), name));
    let covers = prefixes.iter().all(|prefix| token.covers(prefix));
    if is_own && covers && !is_confused && permissions.can_match(limit) { Ok(()) } else { Err(AccessError::Bound) }
}
