//! Imports usage from legacy Redis rate limiters.

use futures::future::BoxFuture;
use tollgate_api::{FieldError, RedisImportAnswer, RedisImportRequest};

use crate::ApiService;

/// A backend that imports the usage that legacy rate limiters recorded in Redis.
pub trait RedisImport: Send + Sync + 'static {
    /// Charges the matching buckets until each has at least the usage recorded in Redis.
    fn import<'a>(&'a self, request: &'a RedisImportRequest) -> BoxFuture<'a, Result<RedisImportAnswer, ImportError>>;
}

/// The reason why an import failed or is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The request is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// No Redis is configured.
    #[error("Redis is not configured on this node; set `redis.url`")]
    Absent,
    /// Redis cannot be reached.
    #[error("Redis is unreachable")]
    Unavailable,
    /// The import timed out.
    #[error("the import timed out: Redis has too many keys")]
    Late,
    /// Another import is running. Concurrent imports could charge usage twice.
    #[error("another import is in progress or was interrupted within the last minute")]
    Busy,
    /// Redis returned an error.
    #[error("Redis: {0}")]
    Failed(String),
}

impl ApiService {
    /// Imports legacy usage from the configured Redis.
    ///
    /// # Errors
    /// Fails if the request is invalid, or Redis is not configured or fails. After a partial import, a retry repeats at
    /// most the last 50 keys.
    pub async fn import(&self, request: &RedisImportRequest) -> Result<RedisImportAnswer, ImportError> {
        match &self.importer {
            Some(importer) => importer.import(request).await,
            None => Err(ImportError::Absent),
        }
    }
}
