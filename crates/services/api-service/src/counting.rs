//! Runs commands and scripts on counters.
//!
//! An untagged counter has the same key as the `INCREX` window of its name, so their shard's leader sees both. A tagged
//! counter is in the shard of its tag instead. Its window stays in the shard of the whole name, and is read first.

use futures::future::try_join_all;
use tokio::time::Instant;
use tollgate_api::FieldError;
use tollgate_counters::{Call, CounterStep, NEEDS_UPGRADE, Operation, Reply, StepKey, Window};
use tollgate_limiter::Key;
use tollgate_node::{AcquireError, IsAbandoned, Wait, encoded_bytes, turns};

use crate::{ApiService, KeySpace, KeyedKind, NotDecided, Permissions};

/// The namespace of counters and `INCREX`. It is part of stored keys, so it must never change.
pub(crate) const NAMESPACE: &str = "increx";

/// Maximum size of a step with its scripts. It must fit into a frame between nodes, beside other requests.
const MAX_STEP_BYTES: usize = 4 << 20;

/// Returns the part of a name that selects its counter's shard. As in Redis Cluster, that is the text between the first
/// `{` and the next `}` unless it is empty, and otherwise the whole name.
pub fn hash_tag(name: &[u8]) -> &[u8] {
    let tag = || {
        let rest = &name[name.iter().position(|byte| *byte == b'{')? + 1..];
        Some(&rest[..rest.iter().position(|byte| *byte == b'}')?])
    };
    tag().filter(|tag| !tag.is_empty()).unwrap_or(name)
}

/// Returns whether only a part of the name selects its counter's shard.
pub fn has_hash_tag(name: &[u8]) -> bool {
    hash_tag(name).len() < name.len()
}

impl KeySpace {
    /// Creates the caller's key space for counters and `INCREX`.
    pub fn of_counters(permissions: &Permissions) -> Self {
        Self::new(permissions, NAMESPACE)
    }

    /// Returns the key of a counter. Names with the same [`hash_tag`] are in one shard.
    pub fn counter_key(&self, name: &[u8]) -> Key {
        let key = |name| self.bucket(KeyedKind::Counter.probe(), name, 0).id();
        if has_hash_tag(name) { key(name).in_shard_of(key(hash_tag(name))) } else { key(name) }
    }
}

impl ApiService {
    /// Checks that the node has time for a client's next `steps`. Call it first, so that a rejection costs little.
    ///
    /// # Errors
    /// Fails if the node is overloaded.
    pub fn admit_steps(&self, steps: usize) -> Result<(), NotDecided> {
        let Err(error) = turns::check_delay().map_err(AcquireError::from) else { return Ok(()) };
        (0..steps).for_each(|_| self.telemetry.step_failed(&error));
        Err(error.into())
    }

    /// Runs `calls` in one step, and returns a reply for each once the step has committed. A call refers to a key by
    /// its position in `names`, which must be distinct and have the same [`hash_tag`].
    ///
    /// The step waits through an election or a handover. Steps that are in flight together can run in any order.
    ///
    /// # Errors
    /// After [`AcquireError::OutcomeUnknown`], the step may have been applied. After any other error, it was not.
    pub async fn count(&self, space: &KeySpace, names: &[&[u8]], calls: Vec<Call>) -> Result<Vec<Reply>, NotDecided> {
        self.count_unless(&|_| false, space, names, calls).await
    }

    /// Like [`ApiService::count`], for a caller that must await the outcome of an attempt even after its client has left.
    ///
    /// # Errors
    /// Also fails, with [`AcquireError::Unavailable`], if the step is abandoned before a leader has run it.
    pub async fn count_unless(
        &self,
        is_abandoned: IsAbandoned<'_>,
        space: &KeySpace,
        names: &[&[u8]],
        calls: Vec<Call>,
    ) -> Result<Vec<Reply>, NotDecided> {
        let step = self.checked_step(space, names, calls)?;
        self.record_commands(space, names, &step);
        self.await_step(is_abandoned, space, names, step).await
    }

    /// Like [`ApiService::count_unless`], for calls of a failed step. The busiest counters already include them.
    ///
    /// # Errors
    /// Fails like [`ApiService::count_unless`].
    pub async fn count_again(
        &self,
        is_abandoned: IsAbandoned<'_>,
        space: &KeySpace,
        names: &[&[u8]],
        calls: Vec<Call>,
    ) -> Result<Vec<Reply>, NotDecided> {
        self.await_step(is_abandoned, space, names, self.checked_step(space, names, calls)?).await
    }

    /// Returns whether a tagged name holds a counter, which the shard of its `INCREX` window cannot see. Only a name
    /// without an open window costs a commit. Nothing is retried after `until`. The result is `false` if a shard does
    /// not respond.
    pub async fn holds_tagged_counter(&self, space: &KeySpace, name: &[u8], until: Instant) -> bool {
        if !has_hash_tag(name) {
            return false;
        }
        if !matches!(self.read_usage(space, KeyedKind::Counter, name, until.into()).await, Ok(None)) {
            return false;
        }
        let Ok(step) = step(space, &[name], vec![Call::Command(Operation::exists(0))]) else { return false };
        let replies = self.node.router().count(step, until.into()).await;
        matches!(replies.as_deref(), Ok([Reply::Integer(1)]))
    }

    fn checked_step(&self, space: &KeySpace, names: &[&[u8]], calls: Vec<Call>) -> Result<CounterStep, NotDecided> {
        if calls.iter().any(Call::is_new) && !self.node.is_finalized() {
            return Err(FieldError::new("command", NEEDS_UPGRADE).into());
        }
        Ok(self.check(step(space, names, calls))?)
    }

    /// Runs a step, and records its outcome in the metrics.
    async fn await_step(
        &self,
        is_abandoned: IsAbandoned<'_>,
        space: &KeySpace,
        names: &[&[u8]],
        step: CounterStep,
    ) -> Result<Vec<Reply>, NotDecided> {
        let started = Instant::now();
        let wait = Wait { until: started + self.node.router().max_count_wait(), is_abandoned };
        let replies = self.run_step(space, names, step, wait).await;
        match &replies {
            Ok(_) => self.telemetry.step_completed(started.elapsed()),
            Err(error) => self.telemetry.step_failed(error),
        }
        Ok(replies?)
    }

    async fn run_step(
        &self,
        space: &KeySpace,
        names: &[&[u8]],
        mut step: CounterStep,
        wait: Wait<'_>,
    ) -> Result<Vec<Reply>, AcquireError> {
        let router = self.node.router();
        if names.iter().any(|name| has_hash_tag(name)) {
            let windows = names.iter().map(|name| self.distant_window(space, name, wait));
            for (key, window) in step.keys.iter_mut().zip(Box::pin(try_join_all(windows)).await?) {
                key.distant_window = window;
            }
        }
        router.count(step, wait).await
    }

    /// Returns a name's window if it is open and the name is tagged. This takes no commit.
    async fn distant_window(
        &self,
        space: &KeySpace,
        name: &[u8],
        wait: Wait<'_>,
    ) -> Result<Option<Window>, AcquireError> {
        if !has_hash_tag(name) {
            return Ok(None);
        }
        self.open_window(space.name_hash(name), wait).await
    }
}

/// Builds a step without distant windows.
fn step(space: &KeySpace, names: &[&[u8]], calls: Vec<Call>) -> Result<CounterStep, FieldError> {
    let (first, others) = names.split_first().ok_or_else(|| FieldError::new("keys", "must not be empty"))?;
    if others.iter().any(|name| hash_tag(name) != hash_tag(first)) {
        return Err(FieldError::new("keys", "must have the same hash tag"));
    }

    let keys = names.iter().map(|name| StepKey { key: space.counter_key(name), distant_window: None }).collect();
    let step = CounterStep { keys, tenant: space.tenant, database: space.database, calls };
    if encoded_bytes(&step) > MAX_STEP_BYTES {
        return Err(FieldError::new("commands", format!("must not exceed {MAX_STEP_BYTES} bytes with their scripts")));
    }
    Ok(step)
}

#[cfg(test)]
mod tests {
    use tollgate_counters::{Script, ScriptCall};
    use tollgate_limiter::{Algorithm, Expiry, Limit, LimitName, MAX_SHARDS, Quota};

    use super::*;

    fn space() -> KeySpace {
        KeySpace::of_counters(&Permissions::default())
    }

    #[test]
    fn the_tag_is_the_text_in_the_first_braces_unless_it_is_empty() {
        let tagged = [("{user}:a", "user"), ("a{b}{c}", "b"), ("a{{b}}c", "{b"), ("}{a}", "a")];
        let untagged = ["", "user", "{", "a{b", "a}b{", "{}", "a{}{b}"].map(|name| (name, name));
        for (name, tag) in tagged.into_iter().chain(untagged) {
            assert_eq!((hash_tag(name.as_bytes()), has_hash_tag(name.as_bytes())), (tag.as_bytes(), name != tag));
        }
    }

    #[test]
    fn an_untagged_counter_has_the_key_of_every_increx_window_of_its_name() {
        for (period_ns, expiry) in [(1_000_000, Expiry::FromFirstHit), (60_000_000_000, Expiry::FromLastHit)] {
            let algorithm = Algorithm::counter(Quota::new(5, period_ns).expect("a valid quota"), expiry);
            let limit = Limit::new(LimitName::inline(), algorithm).into();
            assert_eq!(space().counter_key(b"k"), space().bucket(&limit, b"k", 1).id());
        }
    }

    #[test]
    fn names_with_one_tag_are_different_counters_in_one_shard() {
        for user in 0..100 {
            let names = [format!("{user}"), format!("{{{user}}}"), format!("a:{{{user}}}")];
            let [first, second, third] = names.map(|name| space().counter_key(name.as_bytes()));
            assert!(first != second && second != third && first != third);
            for shards in [3, 16, MAX_SHARDS] {
                assert_eq!([second.shard(shards), third.shard(shards)], [first.shard(shards); 2]);
            }
        }
    }

    #[test]
    fn a_step_needs_keys_of_one_tag_and_must_fit_into_a_frame() {
        let check = |names: &[&[u8]], source_bytes| {
            let script = Script { source: vec![b' '; source_bytes].into() };
            let call = ScriptCall { script, keys: Vec::new(), arguments: Vec::new(), is_read_only: false };
            step(&space(), names, vec![Call::Script(call)]).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(check(&[b"{a}1", b"a"], 1 << 20), Ok(()));
        assert!(check(&[], 0).unwrap_err().contains("must not be empty"));
        assert!(check(&[b"a", b"b"], 0).unwrap_err().contains("same hash tag"));
        assert!(check(&[b"a"], MAX_STEP_BYTES).unwrap_err().contains("must not exceed"));
    }
}
