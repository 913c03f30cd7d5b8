//! Reads from the audit log since when a bucket has counted calls, and how operators have changed its usage.
//!
//! The ledger also has the calls from before a budget began, such as those of an earlier key with the same name.

use std::collections::BTreeSet;

use tollgate_api_service::TOKEN_LABEL;
use tollgate_limiter::{Algorithm, Limit, Region};
use tollgate_node::{AuditEntry, AuditEvent, BucketCorrection, BucketName};

/// The past of one bucket. Times are Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct BucketHistory {
    /// When the limit was created or the bucket was reset. It holds no earlier call.
    pub(super) emptied_ms: Option<i64>,
    /// The ledger's calls before this time may never have been counted; `None` if all were.
    pub(super) complete_since_ms: Option<i64>,
    /// The units that corrections have freed in this window, minus those that they have charged.
    pub(super) freed: i64,
}

impl BucketHistory {
    /// Reads the `entries`, oldest first. Corrections before `window_ms` have expired.
    pub(super) fn read<'a>(
        entries: impl Iterator<Item = &'a AuditEntry>,
        (limit, bucket): (&Limit, &BucketName),
        window_ms: i64,
    ) -> Self {
        let entries = Vec::from_iter(entries);
        let evicted_until_ms = entries.first().filter(|oldest| oldest.number > 1).map(|oldest| oldest.at_ms);
        let (mut history, mut tokens) =
            (Self { complete_since_ms: evicted_until_ms, ..Self::default() }, BTreeSet::new());

        // Each entry is about the name that the limit had before it.
        let names = entries.iter().rev().scan(&limit.name, |name, entry| {
            if let AuditEvent::Limit { name: new, before: Some(before), .. } = &entry.event
                && new == *name
            {
                *name = &before.name;
            }
            Some(*name)
        });
        let (mut names, mut limit) = (Vec::from_iter(names), limit.clone());

        for AuditEntry { at_ms, event, .. } in &entries {
            limit.name.clone_from(names.pop().expect("each entry has a name"));
            let emptied = Self { emptied_ms: Some(*at_ms), complete_since_ms: Some(*at_ms), freed: 0 };
            match event {
                AuditEvent::TokenMade(_, name, _) => drop(tokens.insert(name.as_str())),
                AuditEvent::Limit { name, before: None, after: Some(created) } if *name == limit.name => {
                    let is_first = evicted_until_ms.is_none() && precedes_its_tokens(created, &tokens);
                    history = Self { complete_since_ms: (!is_first).then_some(*at_ms), ..emptied };
                }
                AuditEvent::Limit { before: Some(before), after, .. }
                    if changes_counting(&limit, before, after.as_deref()) =>
                {
                    history.complete_since_ms = history.complete_since_ms.max(Some(*at_ms));
                }
                AuditEvent::Reset(other) if is_same(&limit, bucket, other) => history = emptied,
                AuditEvent::Corrected(noted) if *at_ms >= window_ms && is_same(&limit, bucket, &noted.bucket) => {
                    history.correct(noted);
                }
                _ => {}
            }
        }
        history
    }

    fn correct(&mut self, BucketCorrection { effect, ledger, .. }: &BucketCorrection) {
        let freed = self.freed.saturating_add_unsigned(effect.returned).saturating_sub_unsigned(effect.charged);

        // Beyond what operators have added, a reconciliation frees only reservations that the ledger never had.
        self.freed = if ledger.is_some() { freed.min(self.freed.max(0)) } else { freed };
    }
}

/// Returns whether a limit counts only the calls of tokens that are not among the earlier `tokens`.
fn precedes_its_tokens(limit: &Limit, tokens: &BTreeSet<&str>) -> bool {
    let mut selectors = limit.selectors.iter().filter(|selector| selector.label == TOKEN_LABEL);
    selectors.any(|selector| !tokens.iter().any(|name| selector.takes(name)))
}

/// Returns whether a change of any limit may have emptied the buckets of `limit`, or made them count other calls.
fn changes_counting(limit: &Limit, before: &Limit, after: Option<&Limit>) -> bool {
    if before.name != limit.name {
        return before.lifts(limit);
    }
    let calendar = |limit: &Limit| match limit.algorithm {
        Algorithm::FixedWindow(_, calendar) => calendar,
        _ => None,
    };
    after.is_none_or(|after| {
        (&before.prefix, &before.selectors, &before.exceptions) != (&after.prefix, &after.selectors, &after.exceptions)
            || (&before.unit, &before.by, before.scope) != (&after.unit, &after.by, after.scope)
            || calendar(before) != calendar(after)
    })
}

fn is_same(limit: &Limit, one: &BucketName, other: &BucketName) -> bool {
    let key = |bucket: &BucketName| limit.key(&bucket.prefix, |label| bucket.labels.get(label).map(String::as_str));
    other.limit == limit.name.as_str()
        && key(one) == key(other)
        && one.labels.get(Region::LABEL) == other.labels.get(Region::LABEL)
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::LimitName;
    use tollgate_node::Author;

    use super::*;

    #[test]
    fn a_renamed_limit_keeps_its_history() {
        let named = |name| LimitName::new(name).expect("a valid name");
        let limit = |name| Box::new(Limit::new(named(name), Algorithm::Concurrency { permits: 1, ttl_ns: 1 }));
        let bucket = |name: &str| BucketName { limit: name.to_owned(), prefix: "llm".to_owned(), labels: [].into() };
        let events = [
            AuditEvent::Limit { name: named("old"), before: None, after: Some(limit("old")) },
            AuditEvent::Reset(bucket("old")),
            AuditEvent::Limit { name: named("new"), before: Some(limit("old")), after: Some(limit("new")) },
            AuditEvent::Limit { name: named("old"), before: None, after: Some(limit("old")) },
        ];
        let author = Author { name: "ann".to_owned(), address: None, token: None };
        let entry = |(event, number)| AuditEntry { number, at_ms: number as i64, author: author.clone(), event };
        let entries: Vec<_> = events.into_iter().zip(1..).map(entry).collect();
        let emptied_ms = |name| BucketHistory::read(entries.iter(), (&limit(name), &bucket(name)), 0).emptied_ms;
        assert_eq!(["new", "old"].map(emptied_ms), [Some(2), Some(4)]);
    }
}
