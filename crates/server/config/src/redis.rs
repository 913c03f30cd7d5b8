//! The Redis to keep in step with.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use tollgate_api::{FieldError, Secret};

use super::checks::{in_range, secret_url};
use super::duration;

/// Schemes of a server, a primary that sentinels name, and a cluster; each without and with TLS.
const SCHEMES: [&str; 6] =
    ["redis://", "rediss://", "redis+sentinel://", "rediss+sentinel://", "redis+cluster://", "rediss+cluster://"];

/// `redis`: the Redis to keep in step with. Its URLs are secrets, for they may hold a password.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map of the settings of Redis")]
pub struct Redis {
    /// The first to try.
    pub url: Secret,
    /// The next ones, in order.
    #[serde(default)]
    pub failover_urls: Vec<Secret>,
    /// Certificates for those that speak TLS.
    #[serde(default)]
    pub tls: RedisTls,
    /// True if counters of older limiters are to be charged at the start, too, beside their sorted sets.
    #[serde(default)]
    pub import: bool,
    /// Extent of what is written there.
    #[serde(default)]
    pub mirror: RedisMirror,
}

/// `redis.tls`: files in PEM format.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, expecting = "a map of the certificates for Redis")]
pub struct RedisTls {
    /// Certificates of the authorities that are trusted, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// Certificate of the node, for a Redis that asks for one.
    pub cert_file: Option<PathBuf>,
    /// Its key.
    pub key_file: Option<PathBuf>,
}

/// `redis.mirror`: extent of what is written there.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, expecting = "a map of what is written to Redis")]
pub struct RedisMirror {
    /// True if each bucket is to have a key that holds its remaining units, for limiters that count those.
    pub token_strings: bool,
    /// Least time for which such a key lives, up to a year; a number without a unit is seconds.
    #[serde(deserialize_with = "duration::deserialize")]
    pub expiry: Duration,
}

impl Default for RedisMirror {
    fn default() -> Self {
        Self { token_strings: false, expiry: Duration::from_secs(60) }
    }
}

impl Redis {
    /// All URLs, in the order in which they are to be tried.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        [&self.url].into_iter().chain(&self.failover_urls).map(Secret::expose)
    }

    pub(super) fn check(&self) -> Result<(), FieldError> {
        secret_url("url", &self.url, &SCHEMES)?;
        let mut failover_urls = self.failover_urls.iter().enumerate();
        failover_urls.try_for_each(|(index, url)| secret_url(&format!("failover_urls[{index}]"), url, &SCHEMES))?;
        let expiries = Duration::from_secs(1)..=Duration::from_secs(366 * 86_400);
        in_range("mirror.expiry", &self.mirror.expiry, &expiries)?;
        self.check_tls().map_err(|error| error.within("tls"))
    }

    fn check_tls(&self) -> Result<(), FieldError> {
        match (&self.tls.cert_file, &self.tls.key_file) {
            (Some(_), None) => return Err(FieldError::new("key_file", "is missing: a certificate needs its key")),
            (None, Some(_)) => return Err(FieldError::new("cert_file", "is missing: a key needs its certificate")),
            _ => {}
        }
        if self.tls != RedisTls::default() && !self.urls().any(|url| url.starts_with("rediss")) {
            return Err(FieldError::new("", "is for URLs that begin with `rediss`, and there is none"));
        }
        Ok(())
    }
}
