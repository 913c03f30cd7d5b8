//! Import of what older limiters have counted.

use futures::future::BoxFuture;
use tollgate_api::{FieldError, RedisImportAnswer, RedisImportRequest};

use crate::Gateway;

/// Charges what older limiters have counted in Redis.
pub trait RedisImport: Send + Sync + 'static {
    /// Charges it to the buckets of the same requests, so that each lacks as much at least.
    fn import<'a>(&'a self, request: &'a RedisImportRequest) -> BoxFuture<'a, Result<RedisImportAnswer, ImportError>>;
}

/// Why nothing, or not everything, was imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The request is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// No Redis is configured.
    #[error("this node has no Redis: `redis.url` names one")]
    Absent,
    /// Redis cannot be reached.
    #[error("Redis does not answer")]
    Unavailable,
    /// It took too long.
    #[error("Redis has too many keys to import them in time")]
    Late,
    /// One at a time, so that nothing is charged twice.
    #[error("another import is under way, or was cut off within the last minute")]
    Busy,
    /// Redis refused something.
    #[error("Redis: {0}")]
    Failed(String),
}

impl Gateway {
    /// Charges what older limiters have counted in the node's Redis.
    ///
    /// # Errors
    /// An invalid request, and a Redis that is absent or fails. A part may be charged then, of which the next import repeats the last 50 keys at most.
    pub async fn import(&self, request: &RedisImportRequest) -> Result<RedisImportAnswer, ImportError> {
        match &self.importer {
            Some(importer) => importer.import(request).await,
            None => Err(ImportError::Absent),
        }
    }
}
