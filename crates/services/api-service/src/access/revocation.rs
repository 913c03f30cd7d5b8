//! Ends the requests and responses that outlast their authorization.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tollgate_auth::{Scope, Scopes};

use super::{AccessError, Caller, Permissions};
use crate::ApiService;

/// Interval at which work that makes no progress is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl ApiService {
    /// Checks that a caller is still authorized, such as after an upload or during a wait. A failure is not throttled,
    /// because the caller has not guessed its token.
    ///
    /// # Errors
    /// Fails if the token has been revoked or has expired, or anonymous access has ended.
    pub fn confirm(&self, permissions: &Permissions, caller: Caller<'_>, scope: Scope) -> Result<(), AccessError> {
        self.confirm_on_port(None, permissions, caller, scope)
    }

    /// Like [`ApiService::confirm`], for permissions from [`ApiService::authorize_on_port`].
    ///
    /// # Errors
    /// Fails like [`ApiService::confirm`].
    pub fn confirm_on_port(
        &self,
        anonymous: Option<Scopes>,
        permissions: &Permissions,
        caller: Caller<'_>,
        scope: Scope,
    ) -> Result<(), AccessError> {
        let tokens = self.node.tokens();
        let has_expired =
            || permissions.token().and_then(|token| token.expires_ms).is_some_and(|end| end <= self.wall_ms());
        match caller {
            _ if permissions.version == tokens.version() && !has_expired() => Ok(()),
            Caller::Client { credential: Some(text), .. } if permissions.token.is_some() => {
                Ok(tokens.judge(text, self.node.token_key(), self.wall_ms()).map(drop)?)
            }
            _ => self.authorize_on_port(anonymous, caller, scope).map(drop),
        }
    }
}

/// Awaits `work` for as long as `confirm` succeeds. The check precedes every step of the work after the first, so a
/// request that waits is dropped, and thereby refunded, instead of admitted.
///
/// # Errors
/// Returns the first error of `confirm`.
pub async fn unless_revoked<T>(
    confirm: impl Fn() -> Result<(), AccessError>,
    mut work: impl Future<Output = T> + Unpin,
) -> Result<T, AccessError> {
    let mut checks = None;
    poll_fn(|context| {
        if checks.is_some() {
            confirm()?;
        }
        if let Poll::Ready(done) = work.poll_unpin(context) {
            return Poll::Ready(Ok(done));
        }
        let checks = checks.get_or_insert_with(|| {
            let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            checks
        });
        while checks.poll_tick(context).is_ready() {}
        Poll::Pending
    })
    .await
}
