//! Answers that must not be given any more.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The most contexts and tags that are told apart. Beyond them, all answers are invalidated at once.
const MAX_SCOPES: usize = 10_000;

/// Answers to invalidate.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum CacheScope {
    /// All.
    All,
    /// Those to calls of a context.
    Context(String),
    /// Those to calls with a tag.
    Tag(String),
}

/// Counts invalidations. An answer belongs to the epoch in which its call was made, and is found by no call of a later one.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CacheEpochs {
    all: u64,
    scopes: BTreeMap<CacheScope, u64>,
}

impl CacheEpochs {
    /// Begins a new epoch for some answers.
    pub fn invalidate(&mut self, scope: &CacheScope) {
        if *scope == CacheScope::All || self.scopes.len() >= MAX_SCOPES {
            // Later than any sum of before, whatever contexts and tags a call has.
            self.all += 1 + self.scopes.values().sum::<u64>();
            self.scopes.clear();
        } else {
            *self.scopes.entry(scope.clone()).or_default() += 1;
        }
    }

    /// The epoch of a call of this context with these tags.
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
