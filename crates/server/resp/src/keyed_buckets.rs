//! Maps the keys and limits in a connection's commands to buckets.

use tokio::time::Instant;
use tollgate_api_service::{ApiService, KEYED_LIMIT_LIFETIME, KeySpace, KeyedBucket, Permissions};
use tollgate_limiter::{Limit, LimitError, LimitName};
use tollgate_node::InlineLimit;

use crate::error::CommandError;
use crate::keyed::{Dialect, KeyedCall, Shape};

/// Maximum limits that stay cached between batches. Within a batch, each command can add one.
const MAX_CACHED_LIMITS: usize = 32;

/// The key spaces of one caller in one database, and a cache of its limits.
pub(crate) struct KeyedBuckets {
    redis_cell: KeySpace,
    throttlecrab: KeySpace,
    counters: KeySpace,
    limits: Vec<(Shape, InlineLimit)>,
    expires: Instant,
}

/// The position of a cached limit. It is valid until the next call to [`KeyedBuckets::evict`].
#[derive(Clone, Copy)]
pub(crate) struct LimitIndex(usize);

impl KeyedBuckets {
    pub(crate) fn new(permissions: &Permissions, database: u8, now: Instant) -> Self {
        // The namespaces are part of stored keys, so they must never change.
        let space = |namespace| KeySpace::new(permissions, namespace).partition(database);
        Self {
            redis_cell: space("cl.throttle"),
            throttlecrab: space("throttle"),
            counters: KeySpace::of_counters(permissions).partition(database),
            limits: Vec::new(),
            expires: now,
        }
    }

    /// Empties the cache if it is stale or too large.
    pub(crate) fn evict(&mut self, now: Instant) {
        if now >= self.expires || self.limits.len() > MAX_CACHED_LIMITS {
            (self.limits, self.expires) = (Vec::new(), now + KEYED_LIMIT_LIFETIME);
        }
    }

    /// Finds or creates the limit of a shape.
    #[inline]
    pub(crate) fn limit(
        &mut self,
        api_service: &ApiService,
        permissions: &Permissions,
        shape: Shape,
    ) -> Result<LimitIndex, CommandError> {
        match self.limits.iter().position(|(cached, _)| *cached == shape) {
            Some(index) => Ok(LimitIndex(index)),
            None => self.insert(api_service, permissions, shape),
        }
    }

    #[cold]
    fn insert(
        &mut self,
        api_service: &ApiService,
        permissions: &Permissions,
        shape: Shape,
    ) -> Result<LimitIndex, CommandError> {
        let limit = Limit::new(LimitName::inline(), shape.algorithm().map_err(out_of_range)?);
        self.limits.push((shape, api_service.keyed_limit(permissions, limit)?));
        Ok(LimitIndex(self.limits.len() - 1))
    }

    /// The key space of counters and of `INCREX`.
    pub(crate) fn counters(&self) -> &KeySpace {
        &self.counters
    }

    /// The key spaces of `CL.THROTTLE` and `THROTTLE`.
    pub(crate) fn token_buckets(&self) -> [&KeySpace; 2] {
        [&self.redis_cell, &self.throttlecrab]
    }

    pub(crate) fn space(&self, call: &KeyedCall<'_>) -> &KeySpace {
        match call.shape.dialect {
            Dialect::RedisCell => &self.redis_cell,
            Dialect::Throttlecrab => &self.throttlecrab,
            Dialect::Counter(_) => &self.counters,
        }
    }

    #[inline]
    pub(crate) fn bucket(&self, call: &KeyedCall<'_>, limit: LimitIndex) -> KeyedBucket<'_> {
        self.space(call).bucket(&self.limits[limit.0].1, call.key, call.cost())
    }
}

/// Rewords an error that refers to a field of a limit document.
fn out_of_range(LimitError { field, problem }: LimitError) -> CommandError {
    let argument = match field {
        "burst_limit" => "max_burst",
        "per" => "the period",
        _ => "the rate",
    };
    CommandError::invalid(format!("{argument} {problem}"))
}
