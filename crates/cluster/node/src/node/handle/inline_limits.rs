//! Inline limits: those that requests carry themselves.

use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::LimitId;
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::inline_limits::InlineLimitUse;
use tollgate_metadata::state::Change;

use super::Node;

/// Milliseconds of a day.
const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// Longest time that a request waits until its limit is registered.
const REGISTRATION_DEADLINE: Duration = Duration::from_secs(1);

impl Node {
    /// Registers the use of an inline limit, of which the cluster may have up to `most` different ones. Once registered, it costs the requests of
    /// the same day no more than a lookup.
    ///
    /// While group 0 has no leader, nothing is registered: shards count by an inline limit in any case.
    ///
    /// # Errors
    /// [`ChangeError::TooManyInlineLimits`].
    pub async fn register_inline_limit(&self, limit: LimitId, most: u32) -> Result<(), ChangeError> {
        let day = u32::try_from(self.environment.clock.wall_ms() / DAY_MS).unwrap_or_default();
        let used = InlineLimitUse { limit, day, most };
        let (is_registered, is_admitted) = self.meta.state().read(|state| {
            let registered = state.inline_limits();
            (registered.is_used(limit, day), registered.admits(used))
        });
        if !is_admitted {
            return Err(ChangeError::TooManyInlineLimits);
        }
        if is_registered || self.meta.leader().is_none() {
            return Ok(());
        }

        let registration = self.changes.change(Change::UseInlineLimit(used));
        match Box::pin(timeout(REGISTRATION_DEADLINE, registration)).await {
            Ok(Err(ChangeError::TooManyInlineLimits)) => Err(ChangeError::TooManyInlineLimits),
            Ok(Ok(_) | Err(_)) | Err(_) => Ok(()),
        }
    }
}
