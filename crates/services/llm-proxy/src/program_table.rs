//! The latest statistics that programs reported to this node.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tollgate_api::{LlmProgram, LlmProgramReport};
use tollgate_limiter::TenantId;

use crate::program_epochs::ProgramTenant;

/// Capacity in rows, which keeps the whole table within one peer message. Beyond it, the tenant with the most rows
/// loses its oldest report.
const MAX_ROWS: usize = 32_768;

/// Rows charged for a report's names and labels.
const OVERHEAD_ROWS: usize = 32;

/// How long a report is listed.
const RETENTION: Duration = Duration::from_secs(86_400);

/// The programs that a caller may read.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum ProgramFilter {
    /// Those of one tenant.
    Tenant(ProgramTenant),
    /// Those of every tenant with this prefix.
    Prefix(String),
}

/// Reports by tenant and program ID.
#[derive(Default)]
pub(crate) struct ProgramTable {
    entries: BTreeMap<(ProgramTenant, String), Entry>,
    rows: usize,
}

struct Entry {
    report: LlmProgramReport,
    /// The token binding whose share of the table the report uses.
    share: Option<TenantId>,
    received: Instant,
}

impl Entry {
    fn rows(&self) -> usize {
        OVERHEAD_ROWS + self.report.rows.len()
    }
}

impl ProgramTable {
    /// Stores a report, unless the program has already sent a later one.
    pub(crate) fn put(
        &mut self,
        tenant: ProgramTenant,
        share: Option<TenantId>,
        report: LlmProgramReport,
        now: Instant,
    ) {
        let key = (tenant, report.program.clone());
        if self.entries.get(&key).is_some_and(|entry| entry.report.sequence > report.sequence) {
            return;
        }

        let entry = Entry { report, share, received: now };
        self.rows += entry.rows();
        self.rows -= self.entries.insert(key, entry).map_or(0, |replaced| replaced.rows());
        while self.rows > MAX_ROWS {
            self.evict(now);
        }
    }

    /// Removes an expired report, or else the oldest report of the largest share.
    fn evict(&mut self, now: Instant) {
        let mut shares = BTreeMap::<_, usize>::new();
        for entry in self.entries.values() {
            *shares.entry(entry.share).or_default() += entry.rows();
        }
        let rank = |entry: &Entry| (now - entry.received >= RETENTION, shares[&entry.share], now - entry.received);
        let key = self.entries.iter().max_by_key(|(_, entry)| rank(entry)).map(|(key, _)| key.clone());
        self.rows -= key.and_then(|key| self.entries.remove(&key)).expect("a full table has an entry").rows();
    }

    /// Returns the unexpired reports that match `filter`.
    pub(crate) fn list(&self, filter: &ProgramFilter, now: Instant) -> Vec<LlmProgram> {
        let matches = |tenant: &ProgramTenant| match filter {
            ProgramFilter::Tenant(wanted) => tenant == wanted,
            ProgramFilter::Prefix(prefix) => tenant.prefix == *prefix,
        };
        self.entries
            .iter()
            .filter(|((tenant, _), entry)| matches(tenant) && now - entry.received < RETENTION)
            .map(|((tenant, _), entry)| LlmProgram {
                labels: tenant.labels.clone(),
                age_ms: (now - entry.received).as_millis() as u64,
                report: entry.report.clone(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(table: &mut ProgramTable, prefix: &str, (program, sequence): (usize, u64), now: Instant) {
        let tenant = ProgramTenant { prefix: prefix.to_owned(), labels: BTreeMap::new() };
        let report = LlmProgramReport { program: program.to_string(), sequence, ..LlmProgramReport::default() };
        table.put(tenant, Some(TenantId::of(prefix)), report, now);
    }

    fn sequences(table: &ProgramTable, prefix: &str, now: Instant) -> Vec<u64> {
        table.list(&ProgramFilter::Prefix(prefix.to_owned()), now).iter().map(|each| each.report.sequence).collect()
    }

    #[test]
    fn the_latest_report_is_listed_until_it_expires() {
        let (mut table, now) = (ProgramTable::default(), Instant::now());
        for sequence in [1, 3, 2] {
            put(&mut table, "a", (0, sequence), now);
        }
        assert_eq!(sequences(&table, "a", now), [3]);
        assert!(sequences(&table, "a", now + RETENTION).is_empty());
    }

    #[test]
    fn a_tenant_that_fills_the_table_evicts_only_its_own_reports() {
        let (mut table, start) = (ProgramTable::default(), Instant::now());
        let (capacity, now) = (MAX_ROWS / OVERHEAD_ROWS, start + Duration::from_secs(1));
        put(&mut table, "quiet", (0, 1), start);
        for program in 0..capacity + 10 {
            put(&mut table, "busy", (program, 1), now);
        }
        assert_eq!(["quiet", "busy"].map(|prefix| sequences(&table, prefix, now).len()), [1, capacity - 1]);
    }
}
