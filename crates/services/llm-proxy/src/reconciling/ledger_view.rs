//! Selects the rows of the ledger that a budget's bucket counts.
//!
//! The ledger has whole UTC days and few labels. Where a budget is finer than that, the total is an upper bound.
//! So is the spend of the day on which a budget began.

use tollgate_api_service::TOKEN_LABEL;
use tollgate_limiter::{Algorithm, COST_UNIT, Limit, Limits, Selector, ShardTime, endpoint_of_route};
use tollgate_llm::{
    PROVIDER_LABEL, SpendAmount, SpendDimension, SpendLabels, SpendQuery, SpendRow, TEAM_LABEL, USER_LABEL,
};
use tollgate_node::{BucketName, FOLDED_LABEL};

use super::ReconcileError;
use super::bucket_history::BucketHistory;
use crate::ledger::LOST_SUFFIX;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 86_400_000;

/// A label of calls that the ledger records, and how to read it from a row.
type Recorded = (&'static str, SpendDimension, fn(&SpendLabels) -> &str);

/// The model is not among them: a limit also matches the name that the client used, which the ledger lacks.
const RECORDED: [Recorded; 4] = [
    (TEAM_LABEL, SpendDimension::Team, |labels| &labels.team),
    (TOKEN_LABEL, SpendDimension::Key, |labels| &labels.key),
    (USER_LABEL, SpendDimension::User, |labels| &labels.user),
    (PROVIDER_LABEL, SpendDimension::Provider, |labels| &labels.provider),
];

/// The ledger, as one bucket sees it.
pub(super) struct LedgerView<'a> {
    limit: &'a Limit,
    /// Its rows include those of the bucket.
    pub(super) query: SpendQuery,
    /// Whether the ledger has the bucket's window and all labels that select it.
    is_exact: bool,
    /// The start of the bucket's window, in Unix milliseconds.
    pub(super) since_ms: i64,
    history: BucketHistory,
}

/// The ledger's spend for a bucket, in the limit's unit. It omits the calls that a crash has interrupted.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Spend {
    /// That of all calls that the bucket may have counted.
    pub(super) most: u64,
    /// That of the calls that it has certainly counted.
    pub(super) least: u64,
    /// Whether the two are known to be the same.
    pub(super) is_exact: bool,
}

impl<'a> LedgerView<'a> {
    pub(super) fn new(
        limit: &'a Limit,
        limits: &Limits,
        bucket: &BucketName,
        now_ms: i64,
    ) -> Result<Self, ReconcileError> {
        let endpoints = || limit.selectors.iter().filter(|selector| selector.label == "endpoint");

        // The ledger knows nothing of the usage of other endpoints.
        let is_for_calls = |selector: &Selector| {
            selector.any_of.iter().all(|pattern| endpoint_of_route(pattern.as_str()).starts_with("llm/"))
        };
        if !limit.is_budget() || !endpoints().any(is_for_calls) {
            return Err(ReconcileError::NotABudget);
        }

        // The rows include the calls that an exception or another limit took out of the budget.
        let has_gaps = !limit.exceptions.is_empty() || limits.iter().any(|(_, other)| other.lifts(limit));
        let mut is_exact = !has_gaps && !limit.is_regional() && endpoints().all(|selector| selector.takes("llm/*"));
        let since_ms = if let Algorithm::FixedWindow(_, Some(calendar)) = limit.algorithm {
            let (start, end) = calendar.wall_window(ShardTime::from_nanos(now_ms.saturating_mul(1_000_000)));
            let (start_ms, end_ms) = (start.nanos() / 1_000_000, end.nanos() / 1_000_000);
            if !(start_ms + MINUTE_MS..end_ms - MINUTE_MS).contains(&now_ms) {
                return Err(ReconcileError::WindowChanges);
            }
            is_exact &= start_ms % DAY_MS == 0;
            start_ms
        } else {
            // A sliding window counts each unit for up to a 32nd longer, and the clocks differ.
            is_exact = false;
            let window_ms = limit.algorithm.window_ns() / 1_000_000;
            now_ms - window_ms - window_ms / 16 - MINUTE_MS
        };

        // Rows whose labels were folded may belong to any bucket.
        let or_folded = |value: &str| vec![value.to_owned(), FOLDED_LABEL.to_owned()];
        let (mut by, mut filters) = (
            vec![SpendDimension::Day, SpendDimension::Prefix, SpendDimension::Model],
            vec![(SpendDimension::Prefix, or_folded(&bucket.prefix))],
        );
        let selected = limit.selectors.iter().map(|selector| &selector.label).filter(|label| *label != "endpoint");
        for label in limit.by.iter().chain(selected) {
            let Some((_, dimension, _)) = recorded(label) else {
                is_exact = false;
                continue;
            };
            by.push(dimension);
            if limit.counts_by(label) {
                filters.push((dimension, or_folded(bucket.labels.get(label).map_or("", String::as_str))));
            }
        }

        let query = SpendQuery { days: day_of(since_ms)..=day_of(now_ms + MINUTE_MS), by, filters };
        Ok(Self { limit, query, is_exact, since_ms, history: BucketHistory::default() })
    }

    /// Leaves out the days before the bucket began.
    pub(super) fn narrow(&mut self, history: BucketHistory) {
        let (first, last) = self.query.days.clone().into_inner();
        let began = history.emptied_ms.map(|emptied_ms| day_of(emptied_ms - MINUTE_MS));
        (self.query.days, self.history) =
            (began.filter(|day| self.query.days.contains(day)).unwrap_or(first)..=last, history);
    }

    /// Returns the spend in the `rows` of the query, for a bucket that has `used` this much.
    pub(super) fn total(&self, rows: &[SpendRow], used: u64) -> Spend {
        let last_partial_day = self.history.complete_since_ms.map(|since_ms| day_of(since_ms + MINUTE_MS));
        let (mut total, mut certain, mut is_exact) = (SpendAmount::default(), SpendAmount::default(), self.is_exact);
        let mut lost = SpendAmount::default();
        for SpendRow { day, labels, amount } in rows {
            let may_take = |selector: &Selector| match recorded(&selector.label).map(|(.., read)| read(labels)) {
                Some(value) => value == FOLDED_LABEL || !value.is_empty() && selector.takes(value),
                None => true,
            };
            let is_taken = self.limit.selectors.iter().all(may_take);
            if is_taken && labels.model.ends_with(LOST_SUFFIX) {
                lost += *amount;
            } else if is_taken {
                total += *amount;
                if last_partial_day.is_none() || *day > last_partial_day {
                    certain += *amount;
                }
                is_exact &=
                    labels.prefix != FOLDED_LABEL && RECORDED.iter().all(|(.., read)| read(labels) != FOLDED_LABEL);
            }
        }

        // Without its corrections, the bucket holds its own calls. More than the total shows that some were lost.
        let most = self.units(total);
        let counted = used
            .saturating_sub(self.units(lost))
            .checked_add_signed(self.history.freed)
            .filter(|counted| *counted <= most);
        let least = self.units(certain).max(counted.unwrap_or(0));
        Spend { most, least: if is_exact { least } else { 0 }, is_exact: is_exact && least == most }
    }

    fn units(&self, total: SpendAmount) -> u64 {
        match self.limit.unit.as_str() {
            COST_UNIT => total.cost_micros,
            "input_tokens" => total.input_tokens,
            "output_tokens" => total.output_tokens,
            _ => total.input_tokens.saturating_add(total.output_tokens),
        }
    }
}

fn day_of(at_ms: i64) -> i32 {
    i32::try_from(at_ms.div_euclid(DAY_MS)).unwrap_or(0)
}

fn recorded(label: &str) -> Option<Recorded> {
    RECORDED.into_iter().find(|(name, ..)| *name == label)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Noon on day 20,000, which is 4 October 2024.
    const NOON_MS: i64 = 20_000 * DAY_MS + DAY_MS / 2;

    fn budget(changes: &Value) -> Limit {
        let mut document = json!({
            "name": "budget", "match": {"endpoint": "llm/*"}, "by": ["team"], "unit": "cost_micros", "rate": 1_000,
            "per": "1d", "algorithm": "fixed_window", "calendar": "utc",
        });
        document.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        document.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        tollgate_limit_spec::limit_from_document(&serde_json::from_value(document).unwrap()).unwrap()
    }

    fn view(limit: &Limit, now_ms: i64) -> Result<LedgerView<'_>, ReconcileError> {
        let labels = [("team".to_owned(), "search".to_owned())].into();
        LedgerView::new(
            limit,
            &Limits::default(),
            &BucketName { limit: "budget".to_owned(), prefix: "app".to_owned(), labels },
            now_ms,
        )
    }

    #[test]
    fn a_budget_that_is_finer_than_the_ledger_gets_an_upper_bound() {
        for (changes, first_day, is_exact) in [
            (json!({}), 20_000, true),
            (json!({"per": "1mo"}), 19_997, true),
            (json!({"calendar": "Europe/Berlin"}), 19_999, false),
            (json!({"algorithm": "sliding_window", "calendar": null}), 19_999, false),
            (json!({"match": {"endpoint": "llm/messages"}}), 20_000, false),
            (json!({"by": ["team", "project"]}), 20_000, false),
            (json!({"match": {"endpoint": "llm/*", "route": "chat"}}), 20_000, false),
            (json!({"by": ["model"]}), 20_000, false),
        ] {
            let limit = budget(&changes);
            let view = view(&limit, NOON_MS).unwrap();
            assert_eq!(
                (view.query.days.clone(), view.total(&[], 0).is_exact),
                (first_day..=20_000, is_exact),
                "{changes}"
            );
        }
    }

    #[test]
    fn rows_count_if_the_selectors_take_them_or_their_labels_were_folded() {
        let row = |provider: &str, cost_micros| SpendRow {
            day: None,
            labels: SpendLabels { provider: provider.to_owned(), ..SpendLabels::default() },
            amount: SpendAmount { cost_micros, ..SpendAmount::default() },
        };
        let limit = budget(&json!({"match": {"endpoint": "llm/*", "provider": "azure-*"}}));
        let view = view(&limit, NOON_MS).unwrap();
        let (own, folded) = (Spend { most: 3, least: 3, is_exact: true }, Spend { most: 9, least: 0, is_exact: false });
        assert_eq!(view.total(&[row("azure-eu", 1), row("azure-us", 2), row("openai", 4)], 0), own);
        assert_eq!(view.total(&[row("azure-eu", 1), row(FOLDED_LABEL, 8)], 0), folded);
    }

    #[test]
    fn the_day_on_which_a_budget_began_counts_only_as_an_upper_bound() {
        let limit = budget(&json!({"per": "1mo"}));
        let rows = [(19_998, 1), (19_999, 10), (20_000, 100)].map(|(day, cost_micros)| SpendRow {
            day: Some(day),
            labels: SpendLabels::default(),
            amount: SpendAmount { cost_micros, ..SpendAmount::default() },
        });
        let (yesterday, last_month) = (Some(NOON_MS - DAY_MS), Some(NOON_MS - 30 * DAY_MS));
        for (claim, (emptied_ms, complete_since_ms, freed), used, expected) in [
            ("an older budget", (last_month, last_month, 0), 0, (111, 111)),
            ("a later budget", (yesterday, yesterday, 0), 0, (110, 100)),
            ("one that now matches other calls", (last_month, yesterday, 0), 0, (111, 100)),
            ("one that had counted all calls before a correction", (yesterday, yesterday, 80), 30, (110, 110)),
            ("one that had counted some", (yesterday, yesterday, 75), 30, (110, 105)),
            ("one whose correction freed lost calls", (yesterday, yesterday, 500), 30, (110, 100)),
        ] {
            let mut view = view(&limit, NOON_MS).unwrap();
            view.narrow(BucketHistory { emptied_ms, complete_since_ms, freed });
            let rows = rows.iter().filter(|row| view.query.days.contains(&row.day.unwrap())).cloned();
            let Spend { most, least, is_exact } = view.total(&Vec::from_iter(rows), used);
            assert_eq!(((most, least), is_exact), (expected, most == least), "{claim}");
        }
    }

    #[test]
    fn other_limits_and_the_minutes_around_a_reset_are_rejected() {
        let matching = |endpoint| json!({"match": {"endpoint": endpoint}});
        let endpoints = [matching(json!("*")), matching(json!(["llm/*", "sms"])), json!({"match": null})];
        for changes in [json!({"unit": "requests"}), json!({"shadow": true})].into_iter().chain(endpoints) {
            assert!(matches!(view(&budget(&changes), NOON_MS), Err(ReconcileError::NotABudget)), "{changes}");
        }
        for now_ms in [20_000 * DAY_MS - 5_000, 20_000 * DAY_MS + 5_000] {
            assert!(matches!(view(&budget(&json!({})), now_ms), Err(ReconcileError::WindowChanges)));
        }
    }
}
