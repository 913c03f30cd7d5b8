//! Circuit breakers of the lanes, each change of which is written down.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_adaptive::{BreakerState, CallKind, Permission};
use tollgate_limiter::Planted;
use tollgate_node::{BreakerRecord, GuardEntry};

use crate::request::LaneName;
use crate::table::LaneTable;

/// Pause before a breaker may half open again whose change could not be written down.
const UNWRITTEN: Duration = Duration::from_secs(1);

/// Asks breakers, and writes their changes down.
pub(crate) struct Breakers {
    table: Arc<LaneTable>,
    /// Held while a change is written down, so that they are in their order.
    writing: tokio::sync::Mutex<()>,
    /// Until then nothing can be written down, as far as is known.
    unwritable_until: Mutex<Duration>,
}

impl Breakers {
    pub(crate) fn new(table: Arc<LaneTable>) -> Self {
        Self { table, writing: tokio::sync::Mutex::default(), unwritable_until: Mutex::default() }
    }

    /// Asks the lane's breaker for a call, or says when to ask again.
    pub(crate) async fn permission(&self, lane: &LaneName) -> Result<CallKind, Duration> {
        match self.ask(lane) {
            Permission::Granted(kind) => return Ok(kind),
            Permission::Refused(wait) => return Err(wait),
            Permission::AfterHalfOpening => self.check_writable()?,
        }

        // Somebody else may have half opened it meanwhile, or have found that nothing can be written down.
        let _writing = self.writing.lock().await;
        match self.ask(lane) {
            Permission::Granted(kind) => return Ok(kind),
            Permission::Refused(wait) => return Err(wait),
            Permission::AfterHalfOpening => self.check_writable()?,
        }

        // Written down before the first probe: the probes of each entry are bounded, whichever node decides next.
        if !Planted::ProbesPerNode.is_made()
            && !self.write(lane, Some((BreakerState::HalfOpen, self.table.options.breaker.timeout))).await
        {
            return Err(UNWRITTEN);
        }

        self.table.with(lane, |lane, now| lane.breaker.probe(now));
        match self.ask(lane) {
            Permission::Granted(kind) => Ok(kind),
            Permission::Refused(wait) => Err(wait),
            Permission::AfterHalfOpening => Err(UNWRITTEN),
        }
    }

    /// Writes down that a report has changed the lane's breaker.
    pub(crate) async fn changed(&self, lane: &LaneName) {
        let _writing = self.writing.lock().await;
        self.write(lane, None).await;
    }

    fn ask(&self, lane: &LaneName) -> Permission {
        let chance = self.table.chance();
        self.table.with(lane, |lane, now| lane.breaker.ask(now, chance))
    }

    fn check_writable(&self) -> Result<(), Duration> {
        let left = self.unwritable_until.lock().saturating_sub(self.table.now());
        if left.is_zero() { Ok(()) } else { Err(left) }
    }

    /// Writes a breaker down as it is, or as it is `about` to be for some time; `false` if that is not known to be done.
    async fn write(&self, name: &LaneName, about: Option<(BreakerState, Duration)>) -> bool {
        let table = &self.table;
        let (state, left, openings, calls) = table.with(name, |lane, now| {
            lane.is_unwritten = true;
            let (state, left) = about.unwrap_or((lane.breaker.state(), lane.breaker.left(now)));
            (state, left, lane.breaker.openings(), lane.breaker.recent_calls(now))
        });

        tracing::info!(lane = %name, ?state, failed = calls.failed, calls = calls.made, "circuit breaker changes");
        let left_ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
        let to = BreakerRecord { state, openings, until_ms: table.wall_ms().saturating_add(left_ms) };
        let entry = GuardEntry::Breaker { lane: name.to_string(), to, calls, at_ms: table.wall_ms() };
        let written = table.node.change_guard(entry).await;
        if let Err(error) = &written {
            tracing::warn!(lane = %name, %error, "cannot write down a circuit breaker: only this node knows of it");
            *self.unwritable_until.lock() = table.now().saturating_add(UNWRITTEN);
        }

        // Without an entry this node goes on by what it knows, until another one writes.
        let of_entry = Some(to).filter(|to| to.state != BreakerState::Closed);
        let known = if written.is_ok() { of_entry } else { table.node.breaker(&name.to_string()) };
        table.with(name, |lane, _| (lane.is_unwritten, lane.written) = (false, known));
        written.is_ok()
    }
}
