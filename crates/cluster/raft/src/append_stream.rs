//! Sends a leader's append requests to one follower, one at a time.
//!
//! Openraft follows each commit with an empty request that announces it. The next request carries the same information,
//! so it can supersede the empty one. Between regions, that halves the latency of the next commit. In a busy group, the
//! empty request also waits for a successor, so that it is rarely sent at all.

use std::pin::pin;
use std::time::Duration;

use futures::stream::{Stream, StreamExt, unfold};
use openraft::entry::RaftEntry;
use openraft::raft::AppendResult;
use tokio::time::{Instant, sleep_until};

use crate::type_config::{AppendEntries, TypeConfig};

/// Sends `requests` and yields their results, up to the first one that is not fully accepted. While the follower accepts
/// entries less than `follower_lag` apart, an empty request is held until that long after the last ones.
///
/// A superseded request yields nothing. Openraft matches results by log position, so it could take that result for a
/// confirmation of the later request, which would extend leases.
pub(crate) fn append_stream<E, F: Future<Output = Result<AppendResult<TypeConfig>, E>>>(
    requests: impl Stream<Item = AppendEntries> + Unpin,
    send: impl Fn(AppendEntries) -> F + Copy,
    follower_lag: Duration,
    spans_regions: impl Fn() -> bool + Copy,
) -> impl Stream<Item = Result<AppendResult<TypeConfig>, E>> {
    unfold(Some((requests.fuse(), Activity::default())), move |stream| async move {
        let (mut requests, mut activity) = stream?;
        let mut request = requests.next().await?;
        loop {
            let (previous, last) = (request.prev_log_id, request.entries.last().map(RaftEntry::log_id));
            let held_until = activity.busy_until.filter(|until| last.is_none() && Instant::now() < *until);
            let may_supersede = last.is_none() && (held_until.is_some() || spans_regions());
            let sending = pin!(async move {
                if let Some(until) = held_until {
                    sleep_until(until).await;
                }
                send(request).await
            });
            tokio::select! {
                biased;
                result = sending => {
                    if last.is_some() {
                        activity.record_entries(Instant::now(), follower_lag);
                    }
                    let last = last.or(previous);
                    let is_accepted = matches!(result, Ok(Ok(matching)) if matching == last);
                    return Some((result, is_accepted.then_some((requests, activity))));
                }
                Some(next) = requests.next(), if may_supersede => request = next,
            }
        }
    })
}

/// Predicts from the last two requests with entries whether a third follows soon.
#[derive(Default)]
struct Activity {
    last_entries: Option<Instant>,
    /// The time by which the next entries are expected; `None` if the group is idle.
    busy_until: Option<Instant>,
}

impl Activity {
    fn record_entries(&mut self, now: Instant, follower_lag: Duration) {
        let is_busy = self.last_entries.replace(now).is_some_and(|last| now - last < follower_lag);
        self.busy_until = is_busy.then(|| now + follower_lag);
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::sleep;

    use super::*;
    use crate::type_config::{Entry, LogId, Vote, leadership};

    const LAG: Duration = Duration::from_millis(20);

    fn id(index: u64) -> LogId {
        LogId::new(leadership(1, 1), index)
    }

    /// A request with the entries in the range `(previous, last]`.
    fn request(previous: u64, last: u64) -> AppendEntries {
        AppendEntries {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: (previous + 1..=last).map(|index| Entry::new_blank(id(index))).collect(),
            leader_commit: None,
        }
    }

    /// Sends each range to a slow follower that accepts entries up to index 5. Returns the acknowledged indexes.
    async fn acknowledged(ranges: &[(u64, u64)], spans_regions: bool) -> Vec<u64> {
        let requests = ranges.iter().map(|(previous, last)| request(*previous, *last));
        let send = |request: AppendEntries| async move {
            sleep(4 * LAG).await;
            let fits = request.entries.iter().all(|entry| entry.index() <= 5);
            Ok::<_, ()>(Ok(if fits { request.last_log_id() } else { Some(id(5)) }))
        };
        let results = append_stream(futures::stream::iter(requests), send, LAG, || spans_regions);
        results.map(|result| result.expect("sent").expect("accepted").expect("a position").index).collect().await
    }

    /// Commits an entry at each of these times in milliseconds, with a round trip of 1 ms. Returns the times at which the
    /// entries and the announcements are sent.
    async fn sent_ms(entries_ms: &[u64], follower_lag: Duration) -> [Vec<u128>; 2] {
        let (start, sent) = (Instant::now(), Mutex::new([Vec::new(), Vec::new()]));
        let requests = futures::stream::iter((0..).zip(entries_ms)).then(|(previous, at_ms)| async move {
            sleep_until(start + Duration::from_millis(*at_ms)).await;
            futures::stream::iter([request(previous, previous + 1), request(previous + 1, previous + 1)])
        });
        let send = |request: AppendEntries| {
            sent.lock()[usize::from(request.entries.is_empty())].push(start.elapsed().as_millis());
            async move {
                sleep(Duration::from_millis(1)).await;
                Ok::<_, ()>(Ok(request.last_log_id()))
            }
        };
        let results = append_stream(Box::pin(requests.flatten()), send, follower_lag, || false).count().await;
        let sent = sent.into_inner();
        assert_eq!(results, sent.concat().len(), "exactly the requests that are sent have a result");
        sent
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_empty_request_is_superseded() {
        let ranges = [(0, 1), (1, 1), (1, 2), (2, 3), (3, 3), (3, 3)];
        assert_eq!(acknowledged(&ranges, true).await, [1, 2, 3, 3]);
        assert_eq!(acknowledged(&ranges, false).await, [1, 1, 2, 3, 3, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_partial_success_ends_the_stream() {
        assert_eq!(acknowledged(&[(0, 4), (4, 6), (6, 7)], true).await, [4, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_group_announces_only_its_last_commit_and_delays_no_entry() {
        assert_eq!(sent_ms(&[0, 5, 10, 29], LAG).await, [vec![0, 5, 10, 29], vec![1, 50]]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_group_announces_each_commit_immediately() {
        assert_eq!(sent_ms(&[0, 20, 40], LAG).await, [vec![0, 20, 40], vec![1, 21, 41]]);
        assert_eq!(sent_ms(&[0, 5, 100], LAG).await, [vec![0, 5, 100], vec![1, 26, 101]]);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_lag_no_announcement_is_held() {
        assert_eq!(sent_ms(&[0, 5, 10], Duration::ZERO).await, [vec![0, 5, 10], vec![1, 6, 11]]);
    }
}
