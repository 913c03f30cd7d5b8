//! Reads and deletes counters for operators. These steps are not a client's traffic, so nothing records them.
//!
//! As for `GET` and `DEL`, the open `INCREX` window of a name counts as its counter.

use tokio::time::Instant;
use tollgate_api::CounterField;
use tollgate_counters::{Call, CounterStep, HashOperation, Operation, Reply, StepKey};
use tollgate_limiter::Database;
use tollgate_node::{AcquireError, KeyedBucket};
use tollgate_telemetry::{CounterAddress, ShownCounter, escape_counter_name};

use crate::{ApiService, KeySpace, KeyedKind, Permissions};

/// The number of databases of the Redis protocol.
pub const DATABASES: u8 = 16;

/// Returns the number of a database, if the Redis protocol has one with that number.
pub fn redis_database(number: impl TryInto<u8>) -> Option<u8> {
    number.try_into().ok().filter(|number| *number < DATABASES)
}

/// The audit log stores a deletion as a reset of the limit `counter/<database>/<name>`, which nodes of the previous
/// release can store too. No limit has such a name.
const AUDITED_START: &str = "counter/";

/// What a counter holds.
#[derive(Debug, Default)]
pub struct CounterContents {
    /// Its number; `None` if it holds fields.
    pub value: Option<String>,
    /// Its fields in order; `None` if it holds one number.
    pub fields: Option<Vec<CounterField>>,
    /// Milliseconds until it expires; `None` if it never does.
    pub ttl_ms: Option<u64>,
}

impl ApiService {
    /// Reads a counter from its shard's leader, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails without a quorum, or if the shard has no leader by `until`.
    pub async fn read_counter(
        &self,
        address: CounterAddress,
        until: Instant,
    ) -> Result<Option<CounterContents>, AcquireError> {
        let read = |operation| self.run_at(address, [operation, Operation::ttl_ms(0)], until);
        let mut replies = read(Operation::get(0)).await?;
        // `GET` fails only on a hash. A leader of the previous release has none, and could not run `HGETALL`.
        if let [Reply::Error(_), _] = replies.as_slice() {
            replies = read(Operation::Hash(0, HashOperation::GetAll)).await?;
        }

        let [value, Reply::Integer(ttl_ms @ -1..)] = replies.as_slice() else { return Ok(None) };
        let text = |reply: &Reply| if let Reply::Bulk(bytes) = reply { Some(escape_counter_name(bytes)) } else { None };
        let field = |[name, value]: &[Reply; 2]| {
            Some(CounterField { name: tollgate_text::hide_credential(&text(name)?).into_owned(), value: text(value)? })
        };
        let fields = if let Reply::Map(pairs) = value { pairs.as_chunks().0.iter().map(field).collect() } else { None };
        Ok(Some(CounterContents { value: text(value), fields, ttl_ms: u64::try_from(*ttl_ms).ok() }))
    }

    /// Deletes a counter, and records that in the audit log. Returns `false` if it did not exist.
    ///
    /// # Errors
    /// Fails without a quorum. After [`AcquireError::OutcomeUnknown`], the counter may have been deleted.
    pub async fn delete_counter(&self, counter: &ShownCounter) -> Result<bool, AcquireError> {
        let until = Instant::now() + self.node.router().max_count_wait();
        match self.run_at(counter.address, [Operation::delete(0)], until).await?.as_slice() {
            [Reply::Integer(1..)] => {}
            // A `DEL` fails only on a window.
            [Reply::Error(_)] => {
                let (space, window) = (KeySpace::of_counters(&Permissions::default()), [window_of(counter.address)]);
                self.node.buckets().reset_inline(&space.request(&window)).await?;
            }
            _ => return Ok(false),
        }

        let database = counter.database.map(|database| database.to_string()).unwrap_or_default();
        let audited = format!("{AUDITED_START}{database}/{}", counter.name);
        self.node.buckets().record_reset(&audited, &counter.prefix, &counter.labels).await;
        Ok(true)
    }

    /// Runs commands on one counter in one step.
    async fn run_at<const N: usize>(
        &self,
        address: CounterAddress,
        operations: [Operation; N],
        until: Instant,
    ) -> Result<Vec<Reply>, AcquireError> {
        let is_tagged = address.key != window_of(address).id();
        let distant_window = if is_tagged { self.open_window(address.name_hash, until.into()).await? } else { None };
        self.run_unrecorded(
            vec![StepKey { key: address.key, distant_window }],
            operations.map(Call::Command).into(),
            until,
        )
        .await
    }

    /// Runs a step that creates no counter, and so needs neither a tenant nor a database.
    pub(crate) async fn run_unrecorded(
        &self,
        keys: Vec<StepKey>,
        calls: Vec<Call>,
        until: Instant,
    ) -> Result<Vec<Reply>, AcquireError> {
        let step = CounterStep { keys, tenant: None, database: Database::default(), calls };
        self.node.router().count(step, until.into()).await
    }
}

fn window_of(address: CounterAddress) -> KeyedBucket<'static> {
    KeyedBucket::new(KeyedKind::Counter.probe(), address.name_hash, 0)
}

/// Returns the database and the name of a deleted counter, if an audited reset of `limit` stands for one.
pub fn deleted_counter(limit: &str) -> Option<(Option<u8>, &str)> {
    let (database, name) = limit.strip_prefix(AUDITED_START)?.split_once('/')?;
    Some((database.parse().ok(), name))
}
