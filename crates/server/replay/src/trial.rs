//! Runs requests through one configuration and counts the decisions.

use std::path::Path;
use std::time::Duration;

use tollgate_limiter::ShardTime;

use super::error::ReplayError;
use super::logged_request::LoggedRequest;
use super::replayer::{Replayer, ReplayerOptions};
use super::tally::{MOST_KEYS, Tally};
use tollgate_config::{Config, Flags};

/// A configuration under test.
pub(super) struct Trial {
    /// Path of the configuration file.
    pub(super) file: String,
    pub(super) tally: Tally,
    replayer: Replayer,
}

impl Trial {
    /// Loads a configuration. Ignores environment overrides, so that the report depends only on the file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub(super) fn load(file: &Path) -> Result<Self, ReplayError> {
        let flags = Flags { config: Some(file.to_owned()), ..Flags::default() };
        let config = Config::load(&flags, [])?;
        let options = ReplayerOptions {
            limits: config.limits,
            shards: config.cluster.shards,
            horizon_lead_ns: nanos(config.cluster.horizon_lead),
            max_buckets: config.max_buckets,
        };
        Ok(Self::new(file.display().to_string(), options))
    }

    /// Creates a trial that the report labels as `file`.
    pub(super) fn new(file: String, options: ReplayerOptions) -> Self {
        let replayer = Replayer::new(options);
        Self { file, tally: Tally::new(replayer.limits(), MOST_KEYS), replayer }
    }

    /// Decides and counts a request. Returns true if it is allowed.
    pub(super) fn decide(&mut self, at: ShardTime, request: &LoggedRequest) -> bool {
        let ruling = self.replayer.decide(at, request);
        self.tally.count(request, &ruling);
        ruling.is_ok_and(|ruling| ruling.allowed)
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
