//! Reads of the ledger.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_alerts::QuotaWarning;
use tollgate_kv::{Read, StoreError};

use crate::batch::version;
use crate::pins::{self, PinId, ResponsePin};
use crate::planted::Planted;
use crate::rows::ROWS;
use crate::spend::{SpendAmount, SpendKey, SpendLabels, SpendQuery};
use crate::usage_report::{self, UsagePage, UsageQuery};
use crate::{days, warnings};

/// Rows scanned for one page. Bounds the time on the leader's thread, and keeps a page below 1 MiB.
const PAGE_ROWS: usize = 500;

/// A read that a node sends to the leader.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LedgerQuery {
    /// Whether any batch has been applied. Only the previous release asks, and the variants are encoded by position.
    IsInUse,
    /// The page of a report that follows the cursor.
    Spend(SpendQuery, Option<Box<SpendKey>>),
    /// A pin.
    Pin(PinId),
    /// A page of a limit's usage.
    Usage(Box<UsageQuery>),
    /// The oldest queued warnings. Unless it `is_confirmed`, a deposed leader may respond.
    Warnings {
        /// Whether the leader confirms its leadership first.
        is_confirmed: bool,
    },
}

impl LedgerQuery {
    /// Returns whether the leader must confirm its leadership first. Later pages rely on [`SpendPage::version`].
    pub fn needs_quorum(&self) -> bool {
        match self {
            Self::IsInUse | Self::Spend(_, Some(_)) => false,
            Self::Spend(_, None) | Self::Pin(_) => !Planted::StaleSpendReport.is_made(),
            Self::Usage(query) => query.version == 0,
            Self::Warnings { is_confirmed } => *is_confirmed,
        }
    }
}

/// The result of a [`LedgerQuery`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LedgerFound {
    /// Whether any batch has been applied.
    IsInUse(bool),
    /// A page of a report.
    Spend(SpendPage),
    /// The pin, if it exists.
    Pin(Option<ResponsePin>),
    /// A page of a limit's usage.
    Usage(UsagePage),
    /// Warnings with their numbers.
    Warnings(Vec<(u64, QuotaWarning)>),
}

/// The subtotals of a range of rows.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SpendPage {
    /// The number of applied batches. A page with a lower version than its predecessor comes from a deposed leader.
    pub version: u64,
    /// Subtotals by day and labels. A group can recur in other pages.
    pub groups: BTreeMap<(Option<i32>, SpendLabels), SpendAmount>,
    /// The cursor of the next page; `None` on the last page.
    pub next: Option<Box<SpendKey>>,
}

/// Runs a query.
///
/// # Errors
/// See [`StoreError`].
pub fn answer(store: &dyn Read, query: &LedgerQuery) -> Result<LedgerFound, StoreError> {
    Ok(match query {
        LedgerQuery::IsInUse => LedgerFound::IsInUse(version(store)? > 0),
        LedgerQuery::Spend(query, after) => LedgerFound::Spend(page(store, query, after.as_deref())?),
        LedgerQuery::Pin(id) => LedgerFound::Pin(pins::get(store, *id)?),
        LedgerQuery::Usage(query) => LedgerFound::Usage(usage_report::page(store, query)?),
        LedgerQuery::Warnings { .. } => LedgerFound::Warnings(warnings::page(store)?),
    })
}

pub(crate) fn page(store: &dyn Read, query: &SpendQuery, after: Option<&SpendKey>) -> Result<SpendPage, StoreError> {
    let mut rows = Vec::new();
    for day in days::retained(store)? {
        if query.days.contains(&day) && after.is_none_or(|after| after.day <= day) {
            let after = after.filter(|after| after.day == day);
            rows.extend(ROWS.page(store, &i64::from(day), after, PAGE_ROWS - rows.len())?);
        }
    }

    let next = rows.get(PAGE_ROWS - 1).map(|(key, _)| Box::new(key.clone()));
    let mut page = SpendPage { version: version(store)?, groups: BTreeMap::new(), next };
    for (key, amount) in rows.into_iter().filter(|(key, _)| query.matches(key)) {
        *page.groups.entry(query.group_of(key)).or_default() += amount;
    }
    Ok(page)
}
