//! Sends a leader's append requests to one follower, one at a time, and combines those that no commit waits for.
//!
//! Openraft follows each commit with an empty request that announces it. The next request carries the same information,
//! so it can supersede the empty one. Between regions, that halves the latency of the next commit. In a busy group, the
//! empty request also waits for a successor, so that it is rarely sent at all.
//!
//! A follower is *spare* if a quorum has committed its last entries before it acknowledged them. In a busy group, it gets
//! its entries in batches, which saves most of its syncs.
//!
//! # Invariants
//!
//! - No request is held for longer than the follower's lag.
//! - An uncommitted entry is held only from a spare follower, and only for about two of its round trips. A follower whose
//!   acknowledgement was needed then stops being spare.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{Fuse, Stream, StreamExt, unfold};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::AppendResult;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::type_config::{AppendEntries, Entry, TypeConfig};

/// A batch of this many bytes or entries is sent immediately, so that a follower catches up at full speed.
const FULL_BATCH_BYTES: usize = 256 << 10;
const FULL_BATCH_ENTRIES: usize = 64;

/// The least time that the other followers get to commit an entry.
const MIN_PATIENCE: Duration = Duration::from_millis(2);

/// Sends `requests` and yields their results, up to the first one that is not fully accepted. The group is busy while its
/// entries are less than `follower_lag` apart.
///
/// A superseded request yields nothing. Openraft matches results by log position, so it could take that result for a
/// confirmation of the later request, which would extend leases.
pub(crate) fn append_stream<E, F: Future<Output = Result<AppendResult<TypeConfig>, E>>>(
    requests: impl Stream<Item = AppendEntries> + Unpin,
    send: impl Fn(AppendEntries) -> F + Copy,
    follower_lag: Duration,
    spans_regions: impl Fn() -> bool + Copy,
) -> impl Stream<Item = Result<AppendResult<TypeConfig>, E>> {
    unfold(Some(Outbox::new(requests, follower_lag)), move |outbox| async move {
        let mut outbox = outbox?;
        let mut request = outbox.next_batch().await?;
        loop {
            let (previous, last) = (request.prev_log_id, request.entries.last().map(RaftEntry::log_id));
            let held_until = outbox.busy_until().filter(|_| last.is_none());
            let may_supersede = last.is_none() && (held_until.is_some() || spans_regions());
            let sent = Instant::now();
            let sending = pin!(async move {
                if let Some(until) = held_until {
                    sleep_until(until).await;
                }
                send(request).await
            });
            tokio::select! {
                biased;
                result = sending => {
                    if last.is_some() && !follower_lag.is_zero() {
                        outbox.next = outbox.receive().now_or_never().flatten();
                        let is_spare = outbox.next.as_ref().is_some_and(|next| next.leader_commit >= last);
                        outbox.patience = (is_spare && !spans_regions()).then(|| MIN_PATIENCE.max(2 * sent.elapsed()));
                    }
                    let last = last.or(previous);
                    let is_accepted = matches!(result, Ok(Ok(matching)) if matching == last);
                    return Some((result, is_accepted.then_some(outbox)));
                }
                Some(next) = outbox.receive(), if may_supersede => request = outbox.extend(next).await,
            }
        }
    })
}

/// The requests that a follower has yet to get.
struct Outbox<S> {
    requests: Fuse<S>,
    /// A request that was received and not sent.
    next: Option<AppendEntries>,
    lag: Duration,
    /// When the last two requests with entries were received, the earlier one first.
    entries_at: [Option<Instant>; 2],
    /// How long an uncommitted entry may be held; `None` unless the follower is spare.
    patience: Option<Duration>,
}

impl<S: Stream<Item = AppendEntries> + Unpin> Outbox<S> {
    fn new(requests: S, lag: Duration) -> Self {
        Self { requests: requests.fuse(), next: None, lag, entries_at: [None; 2], patience: None }
    }

    /// The time by which the next entries are expected; `None` if the group is idle.
    fn busy_until(&self) -> Option<Instant> {
        let [Some(earlier), Some(last)] = self.entries_at else { return None };
        Some(last + self.lag).filter(|until| last - earlier < self.lag && Instant::now() < *until)
    }

    async fn receive(&mut self) -> Option<AppendEntries> {
        let request = self.requests.next().await?;
        if !request.entries.is_empty() {
            self.entries_at = [self.entries_at[1], Some(Instant::now())];
        }
        Some(request)
    }

    async fn next_batch(&mut self) -> Option<AppendEntries> {
        let first = if let Some(next) = self.next.take() { next } else { self.receive().await? };
        Some(self.extend(first).await)
    }

    /// Holds the entries of a spare follower, and adds those that follow meanwhile.
    async fn extend(&mut self, mut batch: AppendEntries) -> AppendEntries {
        let is_held = !batch.entries.is_empty() && self.busy_until().is_some();
        let Some(patience) = self.patience.filter(|_| is_held) else { return batch };
        let (latest, mut bytes, mut needed_at) = (Instant::now() + self.lag, payload_bytes(&batch.entries), None);
        while bytes < FULL_BATCH_BYTES && batch.entries.len() < FULL_BATCH_ENTRIES {
            let is_committed = batch.leader_commit >= batch.last_log_id();
            needed_at = (!is_committed).then(|| needed_at.unwrap_or_else(|| Instant::now() + patience));
            let Ok(Some(next)) = timeout_at(needed_at.map_or(latest, |at| at.min(latest)), self.receive()).await else {
                break;
            };
            debug_assert_eq!(next.prev_log_id, batch.last_log_id(), "the requests of a stream are consecutive");
            needed_at = needed_at.filter(|_| next.leader_commit < batch.last_log_id());
            bytes += payload_bytes(&next.entries);
            batch.leader_commit = next.leader_commit;
            batch.entries.extend(next.entries);
        }
        batch
    }
}

fn payload_bytes(entries: &[Entry]) -> usize {
    let bytes = |entry: &Entry| if let EntryPayload::Normal(payload) = &entry.payload { payload.0.len() } else { 0 };
    entries.iter().map(bytes).sum()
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

    /// Proposes an entry every 4 ms. Another follower commits each after 1 ms, until it fails at `failed_ms`. This one takes
    /// 2 ms. Returns the times at which it is sent entries, each with their number.
    async fn batches_beside_a_faster_follower(entries: u64, failed_ms: u64) -> Vec<(u128, usize)> {
        let (start, sent) = (Instant::now(), Mutex::new(Vec::new()));
        let steps = (0..entries).flat_map(|previous| [(4 * previous, previous), (4 * previous + 1, previous + 1)]);
        let steps = steps.filter(|(at_ms, _)| at_ms % 4 == 0 || *at_ms < failed_ms);
        let requests = futures::stream::iter(steps).then(|(at_ms, previous)| async move {
            sleep_until(start + Duration::from_millis(at_ms)).await;
            let leader_commit = Some(id(previous.min(failed_ms / 4)));
            AppendEntries { leader_commit, ..request(previous, at_ms / 4 + 1) }
        });
        let send = |request: AppendEntries| {
            let count = request.entries.len();
            sent.lock().extend((count > 0).then(|| (start.elapsed().as_millis(), count)));
            async move {
                sleep(Duration::from_millis(2)).await;
                Ok::<_, ()>(Ok(request.last_log_id()))
            }
        };
        append_stream(Box::pin(requests), send, Duration::from_millis(18), || false).count().await;
        sent.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_spare_follower_gets_every_entry_in_few_batches() {
        let batches = batches_beside_a_faster_follower(101, u64::MAX).await;
        assert_eq!(batches.iter().map(|(_, count)| count).sum::<usize>(), 101);
        assert!(batches.len() <= 25, "{batches:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_is_needed_again_delays_one_entry_by_two_round_trips() {
        let batches = batches_beside_a_faster_follower(8, 12).await;
        assert_eq!(batches[..2].iter().map(|(at_ms, _)| *at_ms).collect::<Vec<_>>(), [0, 16]);
        assert_eq!(batches[batches.len() - 3..], [(20, 1), (24, 1), (28, 1)]);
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
        assert_eq!(sent_ms(&[0, 5, 10, 29], LAG).await, [vec![0, 5, 10, 29], vec![1, 49]]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_group_announces_each_commit_immediately() {
        assert_eq!(sent_ms(&[0, 20, 40], LAG).await, [vec![0, 20, 40], vec![1, 21, 41]]);
        assert_eq!(sent_ms(&[0, 5, 100], LAG).await, [vec![0, 5, 100], vec![1, 25, 101]]);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_lag_no_announcement_is_held() {
        assert_eq!(sent_ms(&[0, 5, 10], Duration::ZERO).await, [vec![0, 5, 10], vec![1, 6, 11]]);
    }
}
