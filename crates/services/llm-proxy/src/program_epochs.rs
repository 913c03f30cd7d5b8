//! Maps a tenant's invalidations to the replicated epochs of the response cache.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tollgate_llm::{CacheEpochs, CacheScope};

/// Number of counters for a tenant's contexts and tags, a tenth of the replicated table. Two that share a counter are
/// invalidated together.
const COUNTERS: u16 = 1_024;

/// The programs that share invalidations and can read each other's statistics.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ProgramTenant {
    /// Prefix of their calls.
    pub prefix: String,
    /// The labels that their tokens are bound to.
    pub labels: BTreeMap<String, String>,
}

impl ProgramTenant {
    /// Returns the scope of this tenant's responses with `context` and `tag`. `None` matches everything.
    pub(crate) fn scope(&self, context: Option<&str>, tag: Option<&str>) -> CacheScope {
        CacheScope::Tag(counter(&digest(self), context.map(digest), tag))
    }

    /// Returns the epoch of a call. It follows both this tenant's invalidations and those of an administrator.
    pub(crate) fn epoch(&self, epochs: &CacheEpochs, context: &str, tags: &[String]) -> u64 {
        // A counter that was added twice could repeat an earlier epoch after a full invalidation.
        let mut counters: BTreeSet<String> = tags.iter().cloned().collect();
        let (tenant, contexts) = (digest(self), [None, Some(digest(context))]);
        for tag in tags.iter().map(|tag| Some(tag.as_str())).chain([None]) {
            counters.extend(contexts.map(|context| counter(&tenant, context, tag)));
        }
        epochs.of(context, &Vec::from_iter(counters))
    }
}

/// Returns the reserved tag that counts a tenant's invalidations of a context and tag.
fn counter(tenant: &blake3::Hash, context: Option<blake3::Hash>, tag: Option<&str>) -> String {
    let number = if context.is_none() && tag.is_none() {
        COUNTERS
    } else {
        let [low, high, ..] = *digest((context.as_ref().map(blake3::Hash::as_bytes), tag)).as_bytes();
        u16::from_le_bytes([low, high]) % COUNTERS
    };
    format!("programs/{}/{number}", &tenant.to_hex()[..32])
}

/// Hashes a value identically in every build.
pub(crate) fn digest(value: impl Serialize) -> blake3::Hash {
    blake3::hash(&serde_json::to_vec(&value).expect("strings and numbers serialize to JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalidation_advances_only_the_matching_epochs() {
        let tenant = |org: &str| ProgramTenant { prefix: "llm".into(), labels: [("org".into(), org.into())].into() };
        let (ours, theirs, tags) = (tenant("a"), tenant("b"), ["beta".to_owned(), "beta".to_owned()]);
        let calls =
            [(&ours, "mail", &tags[..]), (&ours, "mail", &[]), (&ours, "code", &tags), (&theirs, "mail", &tags)];
        let mut epochs = CacheEpochs::default();
        for (scope, expected) in [
            (ours.scope(None, None), [true, true, true, false]),
            (ours.scope(Some("mail"), None), [true, true, false, false]),
            (ours.scope(None, Some("beta")), [true, false, true, false]),
            (ours.scope(Some("mail"), Some("beta")), [true, false, false, false]),
            (CacheScope::Tag("beta".into()), [true, false, true, true]),
            (CacheScope::All, [true; 4]),
        ] {
            let before = epochs.clone();
            epochs.invalidate(&scope);
            let advanced =
                calls.map(|(of, context, tags)| of.epoch(&epochs, context, tags) > of.epoch(&before, context, tags));
            assert_eq!(advanced, expected, "{scope:?}");
        }
    }

    #[test]
    fn a_tenant_uses_a_bounded_number_of_counters() {
        let tenant = ProgramTenant { prefix: "llm".into(), labels: BTreeMap::new() };
        let scopes: BTreeSet<_> = (0..3_000).map(|tag| tenant.scope(None, Some(&tag.to_string()))).collect();
        assert!(scopes.len() <= usize::from(COUNTERS));
    }
}
