//! The retry stage, with failover and hedging: tries a call's providers until one responds.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use tokio::time::{Instant, sleep_until};
use tollgate_llm::{Backoff, Candidate, Failure, OnLimit};

use crate::call_error::CallError;
use crate::caller::Caller;
use crate::client_response::ClientResponse;
use crate::plan::Plan;
use crate::rejection::Failed;

/// A response and the ID of its provider, or why there is none.
type Outcome = Result<(ClientResponse, String), CallError>;

/// No provider responds in less time.
const SHORTEST_RETRY: Duration = Duration::from_millis(100);

impl Caller {
    /// Retries until an attempt succeeds or no retry is allowed. Returns the response and the provider's ID.
    pub(crate) async fn retry(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        mut candidates: Vec<Candidate>,
        mut backoff: Backoff,
    ) -> Outcome {
        let (mut place, mut made, mut is_retryable) = (0, 0_u32, false);
        // Prefer a provider's response to a later limit denial, because the call was actually sent.
        // The failure of a batch message at a broken account only takes precedence over an unfit fallback.
        let (mut answered, mut of_account) = (None, None);
        // The error of the skipped provider that becomes available first.
        let mut soonest: Option<CallError> = None;
        let first = candidates[0].id.clone();
        self.retry_budgets.begin(&plan.call.entitled(), &first);
        loop {
            made += 1;
            let (of, attempted) = self.attempt_next(plan, &candidates, place, made, &first).await;
            place = of;
            let id = candidates[place].id.clone();
            let Failed { failure, retry_after, is_final, result } = match attempted {
                Ok(response) => {
                    plan.trace.provider(&id);
                    return Ok((with_origin(response, &id, made), id));
                }
                Err(failed) => failed,
            };
            let result = result.map(|response| (with_origin(response, &id, made), id));
            let earlier = || answered.take().or_else(|| soonest.take().map(Err)).or_else(|| of_account.take());
            let result = unless_unfit(plan, result, failure, &first, earlier);

            // Account trouble pauses a batch, so another provider's failure takes precedence.
            let is_unpriced = matches!(result, Err(CallError::Unpriced { .. } | CallError::UnpricedMaxCost(..)));
            if plan.call.is_single() && (failure == Failure::Account || is_unpriced) {
                candidates.remove(place);
                if place < candidates.len() {
                    of_account = Some(result);
                    continue;
                }
                return answered.or(soonest.map(Err)).unwrap_or(result);
            }

            // Any wait for a Tollgate limit has already happened.
            let is_denied = matches!(&result, Err(error) if error.verdict().is_some());
            let result = result.map_err(|error| sooner(error, soonest.take()));
            let stays = failure == Failure::Limited && plan.on_limit != OnLimit::Fallback && !is_final;
            let ends = stays && (is_denied || plan.on_limit == OnLimit::Fail);
            let was_sent = !matches!(&result, Err(error) if error.is_before_call());
            if ends || !backoff.may_retry(failure, retry_after) {
                return if was_sent { result } else { answered.unwrap_or(result) };
            }

            // Fall back immediately. Do not retry a provider that would fail in the same way.
            if is_final || matches!(failure, Failure::Account | Failure::LeftAlone | Failure::Unfit) {
                candidates.remove(place);
            } else if !stays {
                place += 1;
            }
            let has_next = !stays && place < candidates.len();
            is_retryable |= !is_denied && !is_final && matches!(failure, Failure::Passing | Failure::Limited);
            if !has_next && (candidates.is_empty() || is_denied || !is_retryable || plan.call.is_single()) {
                return if was_sent { result } else { answered.unwrap_or(result) };
            }
            if has_next {
                match result {
                    Err(error) if !was_sent => soonest = Some(error),
                    result => answered = Some(result),
                }
                continue;
            }

            // No fallback remains, so retry after a backoff, within the retry budget. An undecided call was never sent
            // and uses no budget.
            place %= candidates.len();
            let uses_budget = failure != Failure::Limited && !matches!(result, Err(CallError::NotDecided(_)));
            let left = plan.deadline.saturating_duration_since(Instant::now());
            let pause = backoff.pause(failure, retry_after, left, self.entropy.chance());
            match pause
                .filter(|_| !uses_budget || self.retry_budgets.retry(&plan.call.entitled(), &candidates[place].id))
            {
                Some(pause) if has_time_after(pause, plan.deadline).await => {}
                _ => return if was_sent { result } else { answered.unwrap_or(result) },
            }
            if was_sent {
                answered = Some(result);
            }
        }
    }

    /// Makes attempt `number` at the candidate in `place`, which is a fallback unless it is the provider `first`. Returns
    /// the index of the candidate that responded.
    async fn attempt_next(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidates: &[Candidate],
        place: usize,
        number: u32,
        first: &str,
    ) -> (usize, Result<ClientResponse, Failed>) {
        // Do not wait for a limit if another provider may have capacity.
        let has_another = plan.on_limit == OnLimit::Fallback && place + 1 < candidates.len();
        let limit_wait = if has_another { Duration::ZERO } else { plan.limit_wait };
        let plan = &Plan { limit_wait, is_fallback: candidates[place].id != first, ..*plan };
        let (place, attempted) = match plan.hedge_after.filter(|_| number == 1) {
            Some(patience) => Box::pin(self.attempt_twice(plan, candidates, patience)).await,
            None => (place, self.attempt(plan, &candidates[place]).await),
        };
        if let Some(failed) = attempted.as_ref().err().filter(|_| candidates[place].id != first) {
            self.note_failed_fallback(plan, &candidates[place].id, failed);
        }
        (place, attempted)
    }

    /// Makes the first attempt, and sends a hedged request if no response starts within `patience` of sending. The
    /// first response wins. The other call is abandoned. Returns the winning candidate's index.
    async fn attempt_twice(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidates: &[Candidate],
        patience: Duration,
    ) -> (usize, Result<ClientResponse, Failed>) {
        let mut first = pin!(self.attempt(plan, &candidates[0]));
        let is_slow = async {
            // Measure from sending: until then the call may be waiting for units, and a hedge would need more.
            while plan.trace.sent().is_none_or(|sent| sent.elapsed() < patience) {
                sleep_until(plan.trace.sent().unwrap_or_else(Instant::now) + patience).await;
            }
        };
        if let Either::Left((attempted, _)) = select(first.as_mut(), pin!(is_slow)).await {
            return (0, attempted);
        }
        if !self.retry_budgets.hedge(&plan.call.entitled(), &candidates[0].id) {
            return (0, first.await);
        }
        let other = usize::from(candidates.len() > 1);
        let without_waiting = Plan { limit_wait: Duration::ZERO, is_fallback: other > 0, ..*plan };
        let second = pin!(self.attempt(&without_waiting, &candidates[other]));

        // An invalid request fails at every provider.
        let may_help = |failed: &Failed| failed.failure != Failure::Request;
        match select(first, second).await {
            Either::Left((Err(failed), second)) if may_help(&failed) => match second.await {
                Err(Failed { failure: Failure::Unfit, .. }) => (0, Err(failed)),
                answered => (other, answered),
            },
            Either::Right((Err(failed), first)) if may_help(&failed) => (0, first.await),
            Either::Left((answered, _)) => (0, answered),
            Either::Right((answered, _)) => (other, answered),
        }
    }
}

/// Sleeps, and returns whether a retry still has time. Otherwise its timeout would replace the provider's failure.
async fn has_time_after(pause: Duration, deadline: Instant) -> bool {
    tokio::time::sleep(pause).await;
    Instant::now() + SHORTEST_RETRY <= deadline
}

/// Prefers an `earlier` failure to that of a fallback that cannot serve the call, which would hide an outage. A full
/// context is the exception for a live call, because a larger model or a shorter conversation can help.
fn unless_unfit(
    plan: &Plan<'_>,
    result: Outcome,
    failure: Failure,
    first: &str,
    earlier: impl FnOnce() -> Option<Outcome>,
) -> Outcome {
    let is_full = |response: &ClientResponse| {
        !plan.call.is_single() && response.error.as_ref().is_some_and(|error| error.exceeds_context())
    };
    let is_unfit =
        failure == Failure::Unfit && matches!(&result, Ok((response, id)) if id != first && !is_full(response));
    is_unfit.then(earlier).flatten().unwrap_or(result)
}

/// Picks the error to return. If both providers were skipped, prefers the one that becomes available first.
fn sooner(later: CallError, earlier: Option<CallError>) -> CallError {
    let wait = later.retry_after().unwrap_or(Duration::MAX);
    let is_sooner = |earlier: &CallError| later.is_before_call() && earlier.retry_after().is_some_and(|own| own < wait);
    match earlier {
        Some(earlier) if is_sooner(&earlier) => earlier,
        _ => later,
    }
}

/// Adds the response headers for cache status, provider and attempt count.
fn with_origin(mut response: ClientResponse, provider: &str, attempts: u32) -> ClientResponse {
    response.headers.push(("x-tollgate-cache", "miss".to_owned()));
    response.headers.push(("x-tollgate-provider", provider.to_owned()));
    response.headers.push(("x-tollgate-attempts", attempts.to_string()));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_provider_that_can_be_asked_first_is_told_unless_another_was_asked() {
        let paused = |provider: &str, seconds| CallError::Paused(provider.to_owned(), Duration::from_secs(seconds));
        let timeout = || CallError::Timeout("b".to_owned());
        for (earlier, later, expected) in [
            (Some(paused("a", 1)), paused("b", 2), "`a`"),
            (Some(paused("a", 2)), paused("b", 1), "`b`"),
            (Some(paused("a", 1)), timeout(), "`b`"),
            (None, timeout(), "`b`"),
        ] {
            let result = sooner(later, earlier).to_string();
            assert!(result.contains(expected), "{result}");
        }
    }
}
