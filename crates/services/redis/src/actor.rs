//! The Redis actor: writes this node's usage to Redis, and charges the legacy limiters' usage to Tollgate's buckets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, RedisError, RedisResult, Value};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tollgate_api::{RedisImportAnswer, RedisImportRequest};
use tollgate_api_service::RedisImport;
use tollgate_node::{Clock, Node};
use tollgate_telemetry::Telemetry;

use crate::batches::{self, Counts};
use crate::charges::SLOT_US;
use crate::checkpoints;
use crate::commands::{self, Batch};
use crate::connection::{has_moved, is_of_server};
use crate::history::{self, Texts};
use crate::import::Importer;
use crate::link::Link;
use crate::mirror::Update;
use crate::reader::{AHEAD_US, Due, Led, Reader, charge_all};
use crate::schema::{Subject, now_us};
use crate::seconds::Seconds;
use crate::server::eviction;
use crate::shared;
use crate::strict::StrictLimits;
use crate::tally::{COUNT_EVERY, Tally};

/// Interval between reads of legacy requests.
pub(crate) const READ_EVERY: Duration = Duration::from_millis(100);

/// Interval between limit refreshes, and the idle time after which Redis is pinged.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Interval between rewrites of the mirroring start time, well within its TTL.
const START_EVERY: Duration = Duration::from_secs(60);

/// Maximum number of endpoints per read pipeline.
pub(crate) const READ_AT_ONCE: usize = 50;

/// Minimum age of the requests that a bucket's new leader counts in bulk, in microseconds.
const COUNTED_AFTER_US: i64 = 500_000;

/// Maximum number of keys whose errors are logged, once each.
const MOST_REPORTED: usize = 100;

/// Consecutive checks with redirected keys after which a Redis Cluster counts as partly unavailable.
const MOST_MOVED: u32 = 5;

pub(crate) struct RedisActor {
    pub(crate) node: Arc<Node>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) strict: Arc<StrictLimits>,
    pub(crate) link: Link,
    /// Minimum TTL of the keys that hold each bucket's remaining units.
    pub(crate) token_expiry: Duration,
    /// The pending startup import; `None` if it is done or disabled.
    pub(crate) importer: Option<Importer>,
    pub(crate) tally: Tally,
    pub(crate) reader: Reader,
    pub(crate) told: Told,
    /// When the limits were last refreshed and the mirror swept.
    pub(crate) looked: Option<Instant>,
    /// When Redis last responded.
    pub(crate) answered: Instant,
}

/// The state last written to Redis, and the keys whose errors have been logged.
#[derive(Default)]
pub(crate) struct Told {
    states: Texts,
    alerts: Texts,
    batches: Counts,
    errors: BTreeSet<String>,
    /// When the start of mirroring was last stored.
    start: Option<Instant>,
    /// Endpoints whose commands were rejected because their keys moved to another server.
    moved: BTreeSet<Subject>,
    /// Number of consecutive checks that found moved keys.
    looks_moved: u32,
}

impl RedisActor {
    /// Runs until stopped, then flushes the last decisions.
    pub(crate) async fn run(mut self, mut stopped: oneshot::Receiver<()>) {
        let mut ticks = interval(COUNT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_last = tokio::select! {
                biased;
                _ = &mut stopped => true,
                _ = ticks.tick() => false,
            };
            self.tally.count();
            let is_look_due = self.looked.is_none_or(|looked| looked.elapsed() >= LOOK_EVERY);
            if is_look_due {
                self.look();
            } else if !self.tally.intake.takeover.follows(&self.node.limits()) {
                self.follow_limits();
            }

            if self.link.may_try()
                && let Err(error) = self.exchange(is_look_due).await
            {
                self.failed(&error);
            }
            if is_last {
                return;
            }
        }
    }

    /// Refreshes the set of shared endpoints, and drops expired units.
    fn look(&mut self) {
        self.looked = Some(Instant::now());
        self.tally.mirror.sweep(now_us(&*self.clock));
        self.telemetry.redis_dropped(std::mem::take(&mut self.tally.mirror.dropped));
        self.tally.bound_prefixes = self.node.tokens().iter().flat_map(|(_, token)| token.prefixes.clone()).collect();
        self.follow_limits();
    }

    /// Derives the shared endpoints from the current limits.
    fn follow_limits(&mut self) {
        let limits = self.node.limits();
        self.tally.intake.takeover.follow(&limits, Instant::now());
        self.tally.shared = shared::subjects(&limits, self.tally.prefixes());
        self.reader.follow(&self.tally.shared);
        self.tally.shared.extend(self.tally.intake.inline.all().into_iter().map(|bucket| bucket.subject));
    }

    /// Writes pending updates and reads the legacy limiters' usage.
    async fn exchange(&mut self, is_look_due: bool) -> RedisResult<()> {
        if is_look_due {
            self.link.look();
            self.tell_moved();
        }

        // A restored cluster may run beside its original. Until it is resumed, it writes only its own checkpoints.
        let is_paused = self.node.is_paused();
        self.strict.set_paused(is_paused);
        let is_new = self.tally.during(self.link.connect()).await?;
        if is_new {
            self.tally.intake.inline.redis_responded();
            self.tally.intake.takeover.set_redis_down(false);
            self.tally.mirror.tell_again();
            (self.told.states, self.told.alerts, self.told.batches, self.told.start) = Default::default();

            // These values are stale: legacy limiters may have spent units during the outage.
            drop(self.tally.intake.take_tokens());
        }

        if self.told.start.is_none_or(|stored| stored.elapsed() >= START_EVERY) {
            self.store_start().await?;
        }

        let now_us = now_us(&*self.clock);
        if !is_paused {
            self.mirror_usage(now_us).await?;
        }
        if is_new {
            self.greet().await;
        }
        if self.reader.read.elapsed() >= READ_EVERY {
            self.read_others(now_us).await?;
            self.release_charged().await?;
        }
        if is_look_due && !is_paused {
            self.import_once();
            self.tell_history().await?;
            self.tell_batches().await?;
        }
        if self.answered.elapsed() >= LOOK_EVERY {
            // A server that denies the command has still responded.
            self.ask(Pipeline::new().ignore_errors().cmd("PING")).await?;
        }
        Ok(())
    }

    /// Writes this node's requests, refunds and remaining units.
    async fn mirror_usage(&mut self, now_us: i64) -> RedisResult<()> {
        let updates = self.tally.mirror.updates(now_us);
        if let Err(error) = self.tell(now_us, &updates).await {
            self.tally.mirror.failed(&updates);
            return Err(error);
        }
        self.remove_returned().await?;
        self.tell_tokens().await
    }

    /// Starts the import if this node is the first metadata group leader that it observes.
    fn import_once(&mut self) {
        // A new cluster has no limits until its founders have applied their files.
        // A restored copy shares its original's import records, so it must not advance them during a drill.
        let is_due = || self.importer.is_some() && self.node.is_ready() && !self.node.is_paused();
        let Some(leader) = self.node.leader().filter(|_| is_due()) else {
            return;
        };
        let Some(importer) = self.importer.take().filter(|_| leader == self.node.number()) else { return };
        tokio::spawn(async move {
            match importer.import(&RedisImportRequest::default()).await {
                Ok(imported) => {
                    let RedisImportAnswer { total, charged, problems, .. } = imported;
                    tracing::info!(total, charged, problems, "imported legacy usage from Redis");
                }
                Err(error) => tracing::warn!(%error, "failed to import legacy usage from Redis"),
            }
        });
    }

    /// Resends the endpoints whose keys moved to another server.
    fn tell_moved(&mut self) {
        let moved = std::mem::take(&mut self.told.moved);
        self.told.looks_moved = if moved.is_empty() { 0 } else { self.told.looks_moved.saturating_add(1) };
        if self.told.looks_moved == MOST_MOVED {
            tracing::warn!(endpoints = moved.len(), "failed to reach a Redis Cluster server");
            self.telemetry.redis_available(false);
        }
        for subject in moved {
            self.told.states.remove(&subject);
            self.told.alerts.remove(&subject);
            self.tally.mirror.tell_again_of(&subject);
        }
    }

    /// Writes the buckets' remaining units.
    async fn tell_tokens(&mut self) -> RedisResult<()> {
        for (keys, commands) in self.tally.intake.take_tokens().write(self.token_expiry) {
            let answers = self.ask(&commands).await?;
            for (key, answer) in keys.iter().zip(answers) {
                answer.err().iter().for_each(|error| self.report(key, error));
            }
        }
        Ok(())
    }

    /// Logs a new connection and checks the server's eviction policy.
    async fn greet(&mut self) {
        let address = self.link.address();
        tracing::info!(address, "connected to Redis; mirroring usage");
        let Some(connection) = self.link.connection() else { return };
        if let Some(policy) = self.tally.during(eviction(connection)).await {
            tracing::warn!(
                address,
                policy,
                "Redis may evict keys, which lets legacy limiters over-admit; set maxmemory-policy to noeviction"
            );
        }
    }

    /// Sends a pipeline and returns each command's response.
    async fn ask(&mut self, commands: &Pipeline) -> RedisResult<Vec<RedisResult<Value>>> {
        let Some(connection) = self.link.connection().filter(|_| !commands.is_empty()) else { return Ok(Vec::new()) };
        let begun = Instant::now();
        let answers = self.tally.during(connection.send(commands)).await?;
        if let Some(error) = answers.iter().filter_map(|answer| answer.as_ref().err()).find(|error| is_of_server(error))
        {
            return Err(error.clone());
        }

        self.answered = Instant::now();
        self.link.succeeded();
        if self.told.looks_moved < MOST_MOVED {
            self.telemetry.redis_answered(begun.elapsed());
        }
        Ok(answers)
    }

    async fn tell(&mut self, now_us: i64, updates: &[Update]) -> RedisResult<()> {
        let mut batch = Batch::default();
        for (index, update) in updates.iter().enumerate() {
            for command in commands::tell(self.node.number(), now_us, update) {
                batch.push(command, index);
                if batch.is_full() {
                    self.send(std::mem::take(&mut batch), updates).await?;
                }
            }
        }
        self.send(batch, updates).await
    }

    /// Removes the refunded units of `shared_strict` limits from Redis.
    async fn remove_returned(&mut self) -> RedisResult<()> {
        let (returned, removals) = self.strict.take_returned();
        let removed = self.ask(&removals).await;
        self.strict.put_back(returned, removed.is_err());
        removed.map(drop)
    }

    async fn send(&mut self, batch: Batch, updates: &[Update]) -> RedisResult<()> {
        let answers = self.ask(&batch.commands).await?;
        for (answer, index) in answers.into_iter().zip(batch.updates) {
            if let Err(error) = answer {
                self.report_of(&updates[index].subject, &error);
            }
        }
        Ok(())
    }

    /// Charges legacy requests to the shared buckets that this node leads.
    async fn read_others(&mut self, now_us: i64) -> RedisResult<()> {
        let mut led = self.reader.led(&self.node, now_us);
        self.load_checkpoints(&mut led, now_us).await?;
        self.count_before(&led, now_us).await?;
        let mut due = Vec::new();
        let are_all_read = self.read(led, &mut due, now_us).await;

        // Charge even after a partial read, because these requests are now marked as seen. Charge concurrently, so that
        // a leaderless shard does not delay the others.
        let charged = self.tally.during(charge_all(&self.node, due)).await;
        charged.iter().for_each(|(due, is_charged)| self.reader.charged(due, *is_charged));
        self.reader.record_read(now_us, are_all_read?);
        self.store_checkpoints().await
    }

    /// Releases the requests that wait for limits whose buckets all have a checkpoint.
    async fn release_charged(&mut self) -> RedisResult<()> {
        let intake = Arc::clone(&self.tally.intake);
        if !intake.takeover.is_pending() {
            return Ok(());
        }
        let (cluster, awaited) =
            (self.node.public_id(), intake.takeover.awaited(&self.node.limits(), &self.tally.shared));
        let commands =
            checkpoints::read(awaited.iter().map(|(subject, bucket)| checkpoints::key(cluster, subject, *bucket)));
        let limits: Vec<_> = awaited.into_iter().map(|(_, bucket)| bucket.limit).collect();
        let responses = limits.into_iter().zip(self.ask(&commands).await?);
        let uncharged = responses.filter(|(_, response)| matches!(response, Ok(Value::Nil))).map(|(limit, _)| limit);
        intake.takeover.release(&uncharged.collect(), Instant::now());
        Ok(())
    }

    /// Stores the earliest time at which a node of this cluster began to mirror requests.
    async fn store_start(&mut self) -> RedisResult<()> {
        let key = checkpoints::start_key(self.node.public_id());
        let stored = self.ask(&checkpoints::read([key.clone()])).await?;
        let since_us = stored.iter().filter_map(checkpoints::time_us).fold(self.reader.mirrored_since_us, i64::min);
        self.reader.mirrored_since_us = since_us;
        self.ask(&checkpoints::write([(key, since_us)])).await?;
        self.told.start = Some(Instant::now());
        Ok(())
    }

    /// Loads the checkpoints of the endpoints that have a newly led bucket.
    async fn load_checkpoints(&mut self, led: &mut [Led], now_us: i64) -> RedisResult<()> {
        let (cluster, mut keys) = (self.node.public_id(), Vec::new());
        for led in led.iter().filter(|led| led.is_new) {
            keys.extend(led.buckets.iter().map(|matched| checkpoints::key(cluster, &led.subject, matched.bucket)));
        }
        let responses = self.ask(&checkpoints::read(keys)).await?;
        let mut stored = responses.iter().map(checkpoints::time_us);
        led.iter_mut().filter(|led| led.is_new).for_each(|led| self.reader.resume(led, &mut stored, now_us));
        Ok(())
    }

    async fn store_checkpoints(&mut self) -> RedisResult<()> {
        let (cluster, unsaved) = (self.node.public_id(), self.reader.unsaved.iter());
        let commands = checkpoints::write(
            unsaved.map(|((subject, bucket), at_us)| (checkpoints::key(cluster, subject, *bucket), *at_us)),
        );
        let responses = self.ask(&commands).await?;
        responses.into_iter().filter_map(Result::err).for_each(|error| self.report("tg:<cluster>:charged", &error));
        self.reader.unsaved.clear();
        Ok(())
    }

    /// Reads the endpoints' requests and appends their charges to `due`. Returns false if any key has moved.
    async fn read(&mut self, led: Vec<Led>, due: &mut Vec<Due>, now_us: i64) -> RedisResult<bool> {
        let (mut led, mut are_all_read) = (led.into_iter(), true);
        loop {
            let some: Vec<_> = led.by_ref().take(READ_AT_ONCE).collect();
            if some.is_empty() {
                return Ok(are_all_read);
            }

            let ranges = some.iter().map(|led| (&led.subject, led.from_us));
            let answers = self.ask(&commands::read(ranges, now_us + AHEAD_US)).await?;
            for (led, answer) in some.into_iter().zip(answers) {
                match answer.and_then(|answer| Ok(redis::from_redis_value::<Vec<(Vec<u8>, f64)>>(answer)?)) {
                    Ok(members) => due.extend(self.reader.due(led, &members, now_us)),
                    Err(error) => {
                        are_all_read &= !has_moved(&error);
                        self.report_of(&led.subject, &error);
                    }
                }
            }
        }
    }

    /// Counts recent requests to the endpoints with a newly led bucket. Counts them all before charging, because
    /// endpoints can share a bucket.
    async fn count_before(&mut self, led: &[Led], now_us: i64) -> RedisResult<()> {
        // Limiters write a request shortly after admitting it. Leave the newest ones to the regular read.
        let until_us = (now_us - COUNTED_AFTER_US).div_euclid(SLOT_US) * SLOT_US;
        let new: Vec<&Subject> = led.iter().filter(|led| led.is_new).map(|led| &led.subject).collect();
        for some in new.chunks(READ_AT_ONCE) {
            let mut commands = Pipeline::new();
            commands.ignore_errors();
            some.iter().for_each(|subject| commands::count(&mut commands, subject, until_us));
            let answers = self.ask(&commands).await?;
            for (subject, counts) in some.iter().zip(answers.chunks(commands::counts(until_us))) {
                self.reader.counted(subject, Seconds::of_counts(counts, until_us), until_us);
            }
        }
        Ok(())
    }

    /// Writes the batch progress of the job groups that this node leads.
    async fn tell_batches(&mut self) -> RedisResult<()> {
        let counts = self.tally.during(batches::counts(&self.node, &self.told.batches)).await;
        let answers = self.ask(&batches::write(&self.told.batches, &counts)).await?;
        answers.into_iter().filter_map(Result::err).for_each(|error| self.report("batch:<id>", &error));
        self.told.batches = counts;
        Ok(())
    }

    /// Writes changed breaker states and alerts, if this node leads the metadata group.
    async fn tell_history(&mut self) -> RedisResult<()> {
        if self.node.leader() != Some(self.node.number()) || !self.node.has_lease() {
            (self.told.states, self.told.alerts) = Default::default();
            return Ok(());
        }

        let states = history::states(&self.node.guards().state(), &self.tally.shared, self.node.number());
        let alerts = self.node.alerts().read(|ledger| history::alerts(ledger, &self.tally.shared));
        let changed = changes(&self.told.states, &states);
        let answers = self.ask(&history::write_states(&changed)).await?;
        for (subject, answer) in changed.keys().zip(answers) {
            answer.err().iter().for_each(|error| self.report_of(subject, error));
        }

        for (subject, list) in &changes(&self.told.alerts, &alerts) {
            let answers = self.ask(&history::write_alerts(subject, list)).await?;
            answers.into_iter().find_map(Result::err).iter().for_each(|error| self.report_of(subject, error));
        }
        (self.told.states, self.told.alerts) = (states, alerts);
        Ok(())
    }

    /// Reports an error on an endpoint's keys, or schedules a resend if they have moved.
    fn report_of(&mut self, subject: &Subject, error: &RedisError) {
        if has_moved(error) {
            self.told.moved.insert(subject.clone());
        } else {
            self.report(&subject.to_string(), error);
        }
    }

    /// Counts an error on a key, and logs the first one.
    fn report(&mut self, key: &str, error: &RedisError) {
        self.telemetry.redis_failed();
        if self.told.errors.len() < MOST_REPORTED && self.told.errors.insert(key.to_owned()) {
            tracing::warn!(key, %error, "failed to access Redis key; skipping it");
        }
    }

    fn failed(&mut self, error: &RedisError) {
        self.telemetry.redis_failed();
        if self.link.is_first_failure() {
            let address = self.link.address();
            tracing::warn!(address, %error, "Redis is unavailable; continuing without it");
        }
        self.link.failed();
        if !self.link.has_more() {
            self.tally.intake.inline.redis_failed();
            self.telemetry.redis_available(false);
        }
    }
}

/// Returns the values that differ from those last written.
fn changes(told: &Texts, texts: &Texts) -> Texts {
    let is_new = |(subject, text): &(&Subject, &Vec<String>)| told.get(subject) != Some(text);
    texts.iter().filter(is_new).map(|(subject, text)| (subject.clone(), text.clone())).collect()
}
