//! Charges the requests that legacy limiters admit to the buckets that this node leads, and tracks its progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tollgate_limiter::{BucketId, Matched};
use tollgate_node::Node;

use crate::charges::Charges;
use crate::schema::{Subject, WINDOW_US, is_own, time_of};
use crate::seconds::Seconds;
use crate::shared;

/// Overlap between reads, in microseconds, which catches requests from lagging clocks and slow commands. The longer
/// overlap applies once a second.
pub(crate) const READ_AGAIN_US: i64 = 300_000;
pub(crate) const READ_BACK_US: i64 = 2_000_000;
pub(crate) const READ_BACK_EVERY: Duration = Duration::from_secs(1);

/// Tolerated clock skew, in microseconds. Requests further in the future are ignored.
pub(crate) const AHEAD_US: i64 = 2_000_000;

/// Interval at which a checkpoint advances without legacy requests, in microseconds. It bounds what a new leader reads.
const CHECKPOINT_EVERY_US: i64 = 5_000_000;

/// Timeout for charging a bucket.
const CHARGE_DEADLINE: Duration = Duration::from_secs(1);

/// Charges legacy requests to the shared buckets that this node leads.
pub(crate) struct Reader {
    subjects: BTreeMap<Subject, Known>,
    pub(crate) read: Instant,
    /// Time of the last read with the longer overlap.
    read_back: Instant,
    /// Time up to which everything was read, in Unix microseconds.
    read_until_us: i64,
    /// Time since which this cluster mirrors its requests, in Unix microseconds.
    pub(crate) mirrored_since_us: i64,
    /// Checkpoints that Redis does not have yet: at most one for each followed endpoint and bucket.
    pub(crate) unsaved: BTreeMap<(Subject, BucketId), i64>,
}

/// The charging state of one endpoint.
#[derive(Default)]
struct Known {
    charges: Charges,
    /// All buckets that the endpoint's requests match.
    met: Vec<BucketId>,
    /// Request counts up to `counted_until_us`, taken when this node became the leader of one of the buckets.
    seconds: Seconds,
    counted_until_us: i64,
    /// Buckets that this node led at the last read, each with its uncharged units.
    led: BTreeMap<BucketId, u64>,
    /// For each bucket, the time up to which legacy requests are charged, in Unix microseconds.
    checkpoints: BTreeMap<BucketId, i64>,
    /// Time of the newest legacy request read so far, in Unix microseconds. A later read may start after it.
    newest_us: i64,
}

/// An endpoint to read, and the buckets to charge.
pub(crate) struct Led {
    pub(crate) subject: Subject,
    pub(crate) buckets: Vec<Matched>,
    /// True if this node has just become a bucket's leader, and must catch up on earlier requests.
    pub(crate) is_new: bool,
    /// Start of the range to read, in Unix microseconds.
    pub(crate) from_us: i64,
    /// Start of the part of that range that [`Charges`] deduplicates.
    recent_us: i64,
}

/// Units to be charged to a bucket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Charge {
    /// Adds this many units to the bucket's usage.
    More(u64),
    /// Raises the bucket's usage to this many units.
    UpTo(u64),
    /// Like `UpTo(missing)`, but no more than the `unknown` units that this cluster did not admit itself.
    Restore { missing: u64, unknown: u64 },
}

/// A charge for requests to an endpoint.
pub(crate) struct Due {
    subject: Subject,
    matched: Matched,
    charge: Charge,
    /// Units left to charge after this charge succeeds.
    owes: u64,
    /// The bucket's checkpoint after the charge.
    checkpoint_us: i64,
}

impl Charge {
    /// Number of units.
    pub(crate) fn units(self) -> u64 {
        match self {
            Self::More(units) | Self::UpTo(units) => units,
            Self::Restore { missing, unknown } => missing.min(unknown),
        }
    }
}

impl Reader {
    pub(crate) fn new(now_us: i64) -> Self {
        let now = Instant::now();
        Self {
            subjects: BTreeMap::new(),
            read: now,
            read_back: now,
            read_until_us: now_us,
            mirrored_since_us: now_us,
            unsaved: BTreeMap::new(),
        }
    }

    /// Sets the endpoints to read.
    pub(crate) fn follow(&mut self, shared: &BTreeSet<Subject>) {
        self.unsaved.retain(|(subject, _), _| shared.contains(subject));
        let mut known = std::mem::take(&mut self.subjects);
        self.subjects =
            shared.iter().map(|subject| (subject.clone(), known.remove(subject).unwrap_or_default())).collect();
    }

    /// Returns the endpoints that have a bucket led by this node.
    pub(crate) fn led(&mut self, node: &Node, now_us: i64) -> Vec<Led> {
        let (limits, me) = (node.limits(), Some(node.number()));
        let reads_back = self.read_back.elapsed() >= READ_BACK_EVERY;
        self.read_back = if reads_back { Instant::now() } else { self.read_back };
        let since = |again_us| self.read_until_us.saturating_sub(again_us).max(now_us - WINDOW_US);
        let (again_us, back_us) = (since(READ_AGAIN_US), since(READ_BACK_US));
        let led = self.subjects.iter_mut().map(|(subject, known)| {
            let matched: Vec<Matched> = shared::limits_of(&limits, subject).collect();
            known.met = matched.iter().map(|matched| matched.bucket).collect();
            let is_led = |matched: &Matched| node.leader_of(matched.bucket.key) == me;
            let buckets: Vec<Matched> = matched.into_iter().filter(is_led).collect();

            // Forget buckets led elsewhere: their leader may charge them before this node leads them again.
            known.led.retain(|bucket, _| buckets.iter().any(|matched| matched.bucket == *bucket));
            known.checkpoints.retain(|bucket, _| known.met.contains(bucket));
            let is_new = known.led.len() < buckets.len();

            // The first read uses the longer overlap, so that later reads can be deduplicated.
            let from_us = if is_new || reads_back { back_us } else { again_us };
            Led { subject: subject.clone(), buckets, is_new, from_us, recent_us: from_us }
        });
        led.filter(|led| !led.buckets.is_empty()).collect()
    }

    /// Records a finished read. The read position advances only if all endpoints were read.
    pub(crate) fn record_read(&mut self, now_us: i64, are_all: bool) {
        self.read = Instant::now();
        self.read_until_us = if are_all { now_us } else { self.read_until_us };
    }

    /// Stores an endpoint's request counts for the minute before `until_us`. Call it before charging the buckets.
    pub(crate) fn counted(&mut self, subject: &Subject, seconds: Seconds, until_us: i64) {
        if let Some(known) = self.subjects.get_mut(subject) {
            (known.seconds, known.counted_until_us) = (seconds, until_us);
        }
    }

    /// Takes the `stored` checkpoint of each bucket, and extends the range to read back to those of newly led buckets.
    pub(crate) fn resume(&mut self, led: &mut Led, stored: impl Iterator<Item = Option<i64>>, now_us: i64) {
        let Some(known) = self.subjects.get_mut(&led.subject) else { return };
        let buckets = led.buckets.iter().map(|matched| matched.bucket).zip(stored);
        for (bucket, stored) in buckets.filter(|(bucket, _)| !known.led.contains_key(bucket)) {
            let checkpoint_us = stored.max(known.checkpoints.get(&bucket).copied());
            known.checkpoints.extend(checkpoint_us.map(|at_us| (bucket, at_us)));
            let from_us = checkpoint_us.unwrap_or(self.mirrored_since_us).max(now_us - WINDOW_US);
            led.from_us = led.from_us.min(from_us);
        }
    }

    /// Returns the charges for an endpoint's uncharged requests.
    ///
    /// A newly led bucket resumes at its checkpoint. Without one, it takes over the last minute from the legacy limiters,
    /// or from a cluster that has lost its data.
    pub(crate) fn due(&mut self, led: Led, members: &[(Vec<u8>, f64)], now_us: i64) -> Vec<Due> {
        if led.is_new {
            self.count_predecessor(&led.subject, members);
        }
        let oldest_us = self.read_until_us.saturating_sub(READ_BACK_US);
        let spent = |matched: &Matched| self.seconds_of(matched.bucket).spent(&matched.limit.algorithm, now_us);
        let spent: Vec<u64> = led.buckets.iter().map(|matched| if led.is_new { spent(matched) } else { 0 }).collect();
        let Some(known) = self.subjects.get_mut(&led.subject) else { return Vec::new() };

        // A bucket without a checkpoint is charged the counted requests first, and newer ones on the next read.
        let others = members.iter().filter(|(member, _)| !is_own(member)).map(|(_, score)| time_of(*score));
        let later = others.clone().filter(|at_us| *at_us >= known.counted_until_us).count() as u64;
        let newly = known.charges.next(others.clone().filter(|at_us| *at_us >= led.recent_us), oldest_us);
        let newest_us = others.clone().fold(known.newest_us.max(now_us - READ_BACK_US), i64::max);
        known.newest_us = newest_us;
        let due = |(matched, missing): (Matched, u64)| {
            let (charge, owes) = match (known.led.get(&matched.bucket), known.checkpoints.get(&matched.bucket)) {
                (Some(owed), _) => (Charge::More(owed.saturating_add(newly)), 0),
                (None, Some(checkpoint_us)) => {
                    let missed = Seconds::of_times(others.clone().filter(|at_us| at_us > checkpoint_us));
                    (Charge::More(missed.spent(&matched.limit.algorithm, now_us)), 0)
                }
                (None, None) => {
                    let mirrored = self.mirrored_since_us..known.counted_until_us;
                    let own =
                        members.iter().filter(|(member, score)| is_own(member) && mirrored.contains(&time_of(*score)));
                    let unknown = known.seconds.total().saturating_sub(own.count() as u64);
                    (Charge::Restore { missing, unknown }, later)
                }
            };
            let checkpoint_us = if owes == 0 { newest_us } else { known.counted_until_us - 1 };
            Due { subject: led.subject.clone(), matched, charge, owes, checkpoint_us }
        };
        led.buckets.into_iter().zip(spent).map(due).collect()
    }

    /// Counts the last requests of a cluster that has only just stopped. They are too new for [`Self::counted`], and
    /// the regular read takes them for this cluster's own.
    fn count_predecessor(&mut self, subject: &Subject, members: &[(Vec<u8>, f64)]) {
        let Some(known) = self.subjects.get_mut(subject) else { return };
        let uncounted = known.counted_until_us..self.mirrored_since_us;
        let times_us = members.iter().filter(|(member, _)| is_own(member)).map(|(_, score)| time_of(*score));
        known.seconds.merge(&Seconds::of_times(times_us.filter(|at_us| uncounted.contains(at_us))));
    }

    /// Records a charge's result. A failed charge is retried on the next read.
    pub(crate) fn charged(&mut self, due: &Due, is_charged: bool) {
        let Some(known) = self.subjects.get_mut(&due.subject) else { return };
        let owed = match (is_charged, due.charge) {
            (true, _) => due.owes,
            (false, Charge::More(units)) => units,
            // The next read treats the bucket as newly led again.
            (false, Charge::UpTo(_) | Charge::Restore { .. }) => return,
        };
        let bucket = due.matched.bucket;
        known.led.insert(bucket, owed);

        let before_us = known.checkpoints.get(&bucket).copied().unwrap_or(0);
        let is_old = due.checkpoint_us.saturating_sub(before_us) >= CHECKPOINT_EVERY_US;
        if is_charged && (is_old || due.charge.units() > 0) {
            let checkpoint_us = due.checkpoint_us.max(before_us);
            known.checkpoints.insert(bucket, checkpoint_us);
            self.unsaved.insert((due.subject.clone(), bucket), checkpoint_us);
        }
    }

    /// Sums the request counts of all endpoints that share a bucket.
    fn seconds_of(&self, bucket: BucketId) -> Seconds {
        let mut seconds = Seconds::default();
        let known = self.subjects.values().filter(|known| known.met.contains(&bucket));
        known.for_each(|known| seconds.merge(&known.seconds));
        seconds
    }
}

/// Applies charges concurrently across buckets, and sequentially within each. Returns whether each succeeded.
pub(crate) async fn charge_all(node: &Node, due: Vec<Due>) -> Vec<(Due, bool)> {
    let mut buckets = BTreeMap::<BucketId, Vec<Due>>::new();
    due.into_iter().for_each(|due| buckets.entry(due.matched.bucket).or_default().push(due));
    let charged = buckets.into_values().map(|due| async move {
        let mut charged = Vec::with_capacity(due.len());
        for due in due {
            let is_charged = charge_bucket(node, due.matched.clone(), due.charge).await.is_ok();
            charged.push((due, is_charged));
        }
        charged
    });
    join_all(charged).await.into_iter().flatten().collect()
}

/// Charges a bucket. Returns the reason on failure.
pub(crate) async fn charge_bucket(node: &Node, matched: Matched, charge: Charge) -> Result<(), String> {
    let limit = matched.limit.name.clone();
    let charging = async {
        match charge {
            _ if charge.units() == 0 => Ok(()),
            Charge::More(units) => node.buckets().charge(matched, units).await,
            Charge::UpTo(missing) => node.buckets().charge_up_to(matched, missing).await,
            Charge::Restore { missing, unknown } => {
                let usage = node.buckets().usage(matched.clone()).await?;
                node.buckets().charge_up_to(matched, missing.min(usage.saturating_add(unknown))).await
            }
        }
    };
    let charged = match timeout(node.extend_timeout(CHARGE_DEADLINE, 5), charging).await {
        Ok(charged) => charged.map_err(|error| error.to_string()),
        Err(_) => Err("timed out charging the bucket".to_owned()),
    };
    charged.inspect_err(|error| tracing::debug!(%limit, error, "failed to charge legacy usage"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_predecessors_requests_after_the_count_are_taken_over() {
        let (subject, mut reader) = (Subject::new("app", "search"), Reader::new(10_500_000));
        reader.follow(&BTreeSet::from([subject.clone()]));
        reader.counted(&subject, Seconds::default(), 10_000_000);

        // Only the second is neither counted, nor this cluster's, nor left to the regular read.
        let members = [("tg:1:1", 9.75), ("tg:1:2", 10.25), ("tg:1:3", 10.75), ("legacy", 10.25)];
        let led = Led { subject: subject.clone(), buckets: Vec::new(), is_new: true, from_us: 0, recent_us: 0 };
        reader.due(led, &members.map(|(member, score)| (member.into(), score)), 11_000_000);
        assert_eq!(reader.subjects[&subject].seconds.total(), 1);
    }
}
