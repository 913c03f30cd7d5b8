//! Builds keyed requests, for protocols whose clients name buckets by opaque keys.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::FieldError;
use tollgate_auth::Token;
use tollgate_limiter::{Costs, Database, Limit, TenantId};
use tollgate_node::{InlineLimit, KeyedBucket, Request};

use crate::{ApiService, NotDecided, Permissions};

/// How long a tenant may reuse the result of [`ApiService::keyed_limit`]. Its shape stays counted for much longer.
pub const KEYED_LIMIT_LIFETIME: Duration = Duration::from_secs(1);

/// Separates the hashes of keyed buckets from all others. Keys are stored, so this text must never change.
const HASH_CONTEXT: &str = "tollgate keyed bucket 1";

/// Separates the hash keys of partitions from all other hashes. This text must never change either.
const PARTITION_CONTEXT: &str = "tollgate key space partition 1";

/// The buckets that one caller can name in one namespace. Tokens with the same prefix and bound labels share them.
#[derive(Clone, Debug)]
pub struct KeySpace {
    namespace: &'static str,
    pub(crate) prefix: Box<str>,
    /// The caller's token. Reports need it, and `hash_key` does not reveal it.
    pub(crate) token: Option<Arc<Token>>,
    pub(crate) tenant: Option<TenantId>,
    /// The number of the partition, or [`Database::HTTP`].
    pub(crate) database: Database,
    hash_key: [u8; blake3::KEY_LEN],
}

impl KeySpace {
    /// Creates the caller's key space. Metrics report `namespace` as the endpoint.
    pub fn new(permissions: &Permissions, namespace: &'static str) -> Self {
        let labels = permissions.bound_labels().flat_map(|(name, value)| [name.as_str(), value.as_str()]);
        Self::within(permissions, namespace, permissions.prefix(), labels)
    }

    /// Creates the key space of a prefix and labels that the caller is known to cover.
    pub(crate) fn within<'a>(
        permissions: &Permissions,
        namespace: &'static str,
        prefix: &'a str,
        labels: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut hasher = blake3::Hasher::new();
        for part in [HASH_CONTEXT, namespace, prefix].into_iter().chain(labels) {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part.as_bytes());
        }
        let (token, tenant, hash_key) = (permissions.shared_token(), permissions.tenant(), hasher.finalize().into());
        Self { namespace, prefix: prefix.into(), token, tenant, database: Database::default(), hash_key }
    }

    /// Returns the tenant of the caller, if its token is bound.
    pub fn tenant(&self) -> Option<TenantId> {
        self.tenant
    }

    /// Returns a numbered key space of the same caller that shares no bucket with the others. Number 0 is this one.
    #[must_use]
    pub fn partition(self, number: u8) -> Self {
        if number == 0 {
            return self;
        }
        let mut hasher = blake3::Hasher::new_derive_key(PARTITION_CONTEXT);
        let hash_key = hasher.update(&self.hash_key).update(&[number]).finalize().into();
        Self { database: Database(number), hash_key, ..self }
    }

    /// Marks the counters of this key space as those of the HTTP API, which `FLUSHDB` leaves alone.
    pub(crate) fn of_http(self) -> Self {
        Self { database: Database::HTTP, ..self }
    }

    /// Names a bucket. A key has one bucket for each kind of algorithm and length of window. Its usage survives any
    /// other change of the limit, such as its name, rate, burst or shadow mode.
    #[inline]
    pub fn bucket<'a>(&self, limit: &'a InlineLimit, key: &[u8], cost: u64) -> KeyedBucket<'a> {
        KeyedBucket::new(limit, self.name_hash(key), cost)
    }

    /// Returns the hash from which all buckets of a key derive.
    #[inline]
    pub(crate) fn name_hash(&self, key: &[u8]) -> u128 {
        let hash = blake3::keyed_hash(&self.hash_key, key);
        u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    /// Builds a request for [`ApiService::acquire_each`] that charges all of `buckets` or none. Its verdict lists the
    /// limits in the same order. The caller must merge buckets with the same [`KeyedBucket::id`].
    ///
    /// - A cost of 0 reads a bucket. An exhausted bucket denies it, and with it the whole request.
    /// - A cost above the capacity of an enforced limit fails the request with `NeverFits`.
    /// - A shadow limit reports its denial, but does not deny the request.
    /// - A ban (`is_ban`, a rate of 0) denies any cost, with a limit of 0.
    #[inline]
    pub fn request<'a>(&'a self, buckets: &'a [KeyedBucket<'a>]) -> Request<'a> {
        Request {
            prefix: &self.prefix,
            endpoint: self.namespace,
            labels: &[],
            // Configured limits, breakers, penalties and the Redis mirror all skip a request without costs.
            costs: Costs::new(None, &[]),
            inline: &[],
            keyed: buckets,
            alias: None,
            tenant: self.tenant,
            max_wait: Duration::ZERO,
            reserve: None,
        }
    }
}

impl ApiService {
    /// Prepares a limit that a client has sent, and counts its shape against the tenant's share.
    ///
    /// This allocates and takes a lock, so cache the result for [`KEYED_LIMIT_LIFETIME`]. Limits from the operator's
    /// files need no such bound, and can use `InlineLimit::from`.
    ///
    /// # Errors
    /// Fails for a concurrency limit, or if too many different limits are in use.
    pub fn keyed_limit(&self, permissions: &Permissions, mut limit: Limit) -> Result<InlineLimit, NotDecided> {
        if limit.algorithm.is_of_permits() {
            return Err(FieldError::new(
                "algorithm",
                "must not be `concurrency`: this protocol cannot release permits",
            )
            .into());
        }
        if limit.algorithm.is_counter() {
            limit.algorithm =
                self.inline_shapes.lock().counter_shape(permissions.tenant(), limit.algorithm, Instant::now());
        }
        let limit = InlineLimit::from(limit);
        self.admit_shape(permissions, &limit, None)?;
        Ok(limit)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tollgate_limiter::{Algorithm, Key, LimitName, Pace};

    use super::*;
    use crate::access::tests::permissions;

    fn id(permissions: &Permissions, namespace: &'static str, key: &[u8]) -> Key {
        id_in(&KeySpace::new(permissions, namespace), key)
    }

    fn id_in(space: &KeySpace, key: &[u8]) -> Key {
        let pace = Pace::new(5, 60_000_000_000, 5).expect("a valid pace");
        let limit = Limit::new(LimitName::inline(), Algorithm::TokenBucket(pace)).into();
        space.bucket(&limit, key, 1).id()
    }

    #[test]
    fn namespaces_prefixes_and_bound_labels_separate_buckets() {
        let ids = [
            id(&permissions(&[], &[]), "a", b"k"),
            id(&permissions(&[], &[]), "a", b"k\0"),
            id(&permissions(&[], &[]), "ak", b""),
            id(&permissions(&[], &[]), "b", b"k"),
            id(&permissions(&["shop"], &[]), "a", b"k"),
            id(&permissions(&["shop"], &[("org", "1")]), "a", b"k"),
            id(&permissions(&["shop"], &[("org", "2")]), "a", b"k"),
            id(&permissions(&["shop"], &[("or", "g1")]), "a", b"k"),
        ];
        assert_eq!(BTreeSet::from(ids).len(), ids.len());
    }

    #[test]
    fn partitions_separate_buckets_and_their_stored_keys_are_the_same_in_every_version() {
        let id = |prefix, number| id_in(&KeySpace::new(&permissions(&[prefix], &[]), "a").partition(number), b"k");
        let ids = [id("app", 0), id("app", 1), id("app", 2), id("shop", 0), id("shop", 1)];
        assert_eq!(BTreeSet::from(ids).len(), ids.len());
        assert_eq!(
            format!("{:?}", &ids[..2]),
            "[Key(a72f884c50076c68474137bd6129eb4a), Key(a7fe728ea89707e46209e9243480feb0)]"
        );
    }

    #[test]
    fn the_stored_key_is_the_same_with_an_unbound_token_and_in_every_version() {
        for permissions in [Permissions::default(), permissions(&[], &[])] {
            assert_eq!(format!("{:?}", id(&permissions, "a", b"k")), "Key(a72f884c50076c68474137bd6129eb4a)");
        }
    }
}
