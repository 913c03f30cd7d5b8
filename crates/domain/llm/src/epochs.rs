//! Invalidates cached responses by advancing an epoch that is part of the cache key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum number of tracked contexts and tags. Exceeding it invalidates the entire cache.
const MAX_SCOPES: usize = 10_000;

/// The cached responses to invalidate.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum CacheScope {
    /// All responses.
    All,
    /// Responses to calls with this context.
    Context(String),
    /// Responses to calls with this tag.
    Tag(String),
}

/// Invalidation counters. A cached response is visible only to calls in the same epoch.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CacheEpochs {
    all: u64,
    scopes: BTreeMap<CacheScope, u64>,
}

impl CacheEpochs {
    /// Starts a new epoch for the responses in `scope`.
    pub fn invalidate(&mut self, scope: &CacheScope) {
        if *scope == CacheScope::All || self.scopes.len() >= MAX_SCOPES {
            // The new epoch must exceed every earlier sum, for any combination of context and tags.
            self.all += 1 + self.scopes.values().sum::<u64>();
            self.scopes.clear();
        } else {
            *self.scopes.entry(scope.clone()).or_default() += 1;
        }
    }

    /// Returns the current epoch for a call with this context and these tags.
    pub fn of(&self, context: &str, tags: &[String]) -> u64 {
        let count = |scope: CacheScope| self.scopes.get(&scope).copied().unwrap_or(0);
        let tags: u64 = tags.iter().map(|tag| count(CacheScope::Tag(tag.clone()))).sum();
        self.all + count(CacheScope::Context(context.to_owned())) + tags
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalidation_begins_an_epoch_for_the_calls_that_it_concerns() {
        let (context, tag) = (CacheScope::Context("summarise".to_owned()), CacheScope::Tag("beta".to_owned()));
        let mut epochs = CacheEpochs::default();
        let calls = [("summarise", &[][..]), ("translate", &["beta".to_owned()][..]), ("translate", &[])];
        let mut before = calls.map(|(context, tags)| epochs.of(context, tags));
        for (scope, concerned) in [
            (context.clone(), [true, false, false]),
            (tag, [false, true, false]),
            (context, [true, false, false]),
            (CacheScope::All, [true, true, true]),
        ] {
            epochs.invalidate(&scope);
            let now = calls.map(|(context, tags)| epochs.of(context, tags));
            let has_changed = [0, 1, 2].map(|call| now[call] > before[call]);
            assert_eq!(has_changed, concerned, "{scope:?}");
            before = now;
        }
    }
}
