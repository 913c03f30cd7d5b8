//! The commands on counters, and what each does to the values of a step.

use std::convert::identity;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tollgate_limiter::{Counter, CounterValue, Number};

use crate::float::NOT_A_FLOAT;
use crate::{Float, HashOperation, Reply, Slot, StepClock};

/// Redis's replies to `TTL` and `PTTL` for a key that does not exist, and for one that never expires.
const NO_SUCH_KEY: i64 = -2;
const NO_EXPIRY: i64 = -1;

/// Redis's error for an argument or a value that must be an integer.
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// Redis's error for a command on a number that meets a hash, and the reverse.
pub(crate) const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The error for a write to a [`Slot::Window`].
pub const WINDOW_IS_READ_ONLY: &str =
    "WRONGTYPE the key holds a window of INCREX; use another key, or send DEL outside a script first";

const MILLISECOND_NS: i64 = 1_000_000;

/// The keys of a command that takes several.
pub type Positions = SmallVec<u16, 4>;

/// A parsed command. A key is a position among the keys of its step.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Operation {
    /// `GET`.
    Get(u16),
    /// `MGET`.
    GetEach(Positions),
    /// `EXISTS`.
    Exists(Positions),
    /// `TTL`.
    TtlSeconds(u16),
    /// `PTTL`.
    TtlMilliseconds(u16),
    /// `INCR`, `INCRBY`, `DECR` and `DECRBY`, with the signed amount.
    Increment(u16, i64),
    /// `SET`, `SETEX`, `PSETEX` and `SETNX`.
    Set(u16, Number, SetOptions),
    /// `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`.
    Expire(u16, Deadline, ExpireOptions),
    /// `PERSIST`.
    Persist(u16),
    /// `DEL` and `UNLINK`.
    Delete(Positions),
    /// `RENAME`, from the first key to the second.
    Rename(u16, u16),
    /// `TIME`, by the shard's clock.
    Time,
    /// `INCRBYFLOAT`. The amount is `None` if it is invalid, which Redis reports only after a wrong type.
    IncrementByFloat(u16, Option<Float>),
    /// A command on a hash.
    Hash(u16, HashOperation),
}

/// The time at which a counter expires.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Deadline {
    /// Milliseconds after the step.
    AfterMs(i64),
    /// Unix milliseconds.
    UnixMs(i64),
}

/// The options of `SET`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SetOptions {
    /// Whether the key must exist (`XX`) or must not (`NX`); `None` if either will do.
    pub must_exist: Option<bool>,
    /// The expiry of the new value.
    pub lifetime: Lifetime,
    /// The form of the reply.
    pub reply: SetReply,
}

/// The expiry that `SET` gives a key.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Lifetime {
    /// No expiry.
    #[default]
    Unlimited,
    /// The key's current expiry: `KEEPTTL`.
    Unchanged,
    /// `EX`, `PX`, `EXAT` or `PXAT`.
    Until(Deadline),
}

/// The form of the reply to `SET`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum SetReply {
    /// `OK` if the value was written, and otherwise null.
    #[default]
    Status,
    /// 1 if the value was written, and otherwise 0, as for `SETNX`.
    Flag,
    /// The previous value: `GET`.
    Previous,
}

/// The conditions of `EXPIRE`. All that are set must hold.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ExpireOptions {
    /// `NX`: the key has no expiry.
    pub if_unset: bool,
    /// `XX`: the key has an expiry.
    pub if_set: bool,
    /// `GT`: the key would expire later.
    pub if_later: bool,
    /// `LT`: the key would expire sooner.
    pub if_sooner: bool,
}

impl Operation {
    /// `GET key`.
    pub fn get(key: u16) -> Self {
        Self::Get(key)
    }

    /// `INCRBY key amount`.
    pub fn increment(key: u16, amount: i64) -> Self {
        Self::Increment(key, amount)
    }

    /// `SET key value [PX ttl_ms]`.
    pub fn set(key: u16, value: i64, ttl_ms: Option<i64>) -> Self {
        Self::Set(key, Number::Integer(value), SetOptions::expiring(ttl_ms))
    }

    /// `SET key value NX [PX ttl_ms]`.
    pub fn set_if_absent(key: u16, value: i64, ttl_ms: Option<i64>) -> Self {
        Self::Set(key, Number::Integer(value), SetOptions { must_exist: Some(false), ..SetOptions::expiring(ttl_ms) })
    }

    /// `PEXPIRE key ttl_ms`.
    pub fn expire(key: u16, ttl_ms: i64) -> Self {
        Self::Expire(key, Deadline::AfterMs(ttl_ms), ExpireOptions::default())
    }

    /// `PEXPIRE key ttl_ms NX`.
    pub fn expire_if_unset(key: u16, ttl_ms: i64) -> Self {
        Self::Expire(key, Deadline::AfterMs(ttl_ms), ExpireOptions { if_unset: true, ..ExpireOptions::default() })
    }

    /// `PTTL key`.
    pub fn ttl_ms(key: u16) -> Self {
        Self::TtlMilliseconds(key)
    }

    /// `EXISTS key`.
    pub fn exists(key: u16) -> Self {
        Self::Exists([key].into())
    }

    /// `DEL key`.
    pub fn delete(key: u16) -> Self {
        Self::Delete([key].into())
    }

    /// Runs the command on the values of the step's keys. A command that fails changes nothing.
    pub fn apply(&self, slots: &mut [Slot], clock: StepClock) -> Reply {
        // The operation may come from another node, so its positions are not trusted.
        if self.any_key(|key| usize::from(key) >= slots.len()) {
            return Reply::error("ERR the command names a key outside its step");
        }
        let slot = |key: &u16| &slots[usize::from(*key)];
        if self.writes_window(slots) {
            return Reply::error(WINDOW_IS_READ_ONLY);
        }
        if self.needs_number().is_some_and(|key| slot(key).is_hash()) {
            return Reply::error(WRONG_TYPE);
        }

        match self {
            Self::Get(key) => value(slot(key)),
            Self::GetEach(keys) => Reply::Array(keys.iter().map(slot).map(value).collect()),
            Self::Exists(keys) => Reply::Integer(keys.iter().map(|key| i64::from(*slot(key) != Slot::Absent)).sum()),
            Self::TtlSeconds(key) => Reply::Integer(nearest_second(ttl_ms(slot(key), clock))),
            Self::TtlMilliseconds(key) => Reply::Integer(ttl_ms(slot(key), clock)),
            Self::Increment(key, amount) => increment(&mut slots[usize::from(*key)], *amount).unwrap_or_else(identity),
            Self::IncrementByFloat(key, amount) => {
                increment_by_float(&mut slots[usize::from(*key)], *amount).unwrap_or_else(identity)
            }
            Self::Hash(key, operation) => operation.apply(&mut slots[usize::from(*key)]).unwrap_or_else(identity),
            Self::Set(key, number, options) => set(&mut slots[usize::from(*key)], *number, *options, clock),
            Self::Expire(key, deadline, options) => expire(&mut slots[usize::from(*key)], *deadline, *options, clock),
            Self::Persist(key) => persist(&mut slots[usize::from(*key)]),
            Self::Delete(keys) => {
                Reply::Integer(keys.iter().map(|key| i64::from(take(slots, *key) != Slot::Absent)).sum())
            }
            Self::Rename(from, to) => rename(slots, *from, *to),
            Self::Time => Reply::time(clock.now_ns),
        }
    }

    /// Returns whether the command changes nothing.
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Get(_)
            | Self::GetEach(_)
            | Self::Exists(_)
            | Self::TtlSeconds(_)
            | Self::TtlMilliseconds(_)
            | Self::Time => true,
            Self::Hash(_, operation) => operation.is_read_only(),
            Self::Increment(..)
            | Self::IncrementByFloat(..)
            | Self::Set(..)
            | Self::Expire(..)
            | Self::Persist(_)
            | Self::Delete(_)
            | Self::Rename(..) => false,
        }
    }

    /// Returns whether `is_wanted` holds for a key of the command.
    pub fn any_key(&self, is_wanted: impl Fn(u16) -> bool) -> bool {
        match self {
            Self::Get(key)
            | Self::TtlSeconds(key)
            | Self::TtlMilliseconds(key)
            | Self::Increment(key, _)
            | Self::IncrementByFloat(key, _)
            | Self::Hash(key, _)
            | Self::Set(key, ..)
            | Self::Expire(key, ..)
            | Self::Persist(key) => is_wanted(*key),
            Self::GetEach(keys) | Self::Exists(keys) | Self::Delete(keys) => keys.iter().copied().any(is_wanted),
            Self::Rename(from, to) => is_wanted(*from) || is_wanted(*to),
            Self::Time => false,
        }
    }

    /// Calls `change` with each key of the command.
    pub(crate) fn change_keys(&mut self, mut change: impl FnMut(&mut u16)) {
        match self {
            Self::Get(key)
            | Self::TtlSeconds(key)
            | Self::TtlMilliseconds(key)
            | Self::Increment(key, _)
            | Self::IncrementByFloat(key, _)
            | Self::Hash(key, _)
            | Self::Set(key, ..)
            | Self::Expire(key, ..)
            | Self::Persist(key) => change(key),
            Self::GetEach(keys) | Self::Exists(keys) | Self::Delete(keys) => keys.iter_mut().for_each(change),
            Self::Rename(from, to) => [from, to].into_iter().for_each(change),
            Self::Time => {}
        }
    }

    /// Returns the key whose number the command reads, so that a hash is an error.
    fn needs_number(&self) -> Option<&u16> {
        match self {
            Self::Get(key)
            | Self::Increment(key, _)
            | Self::IncrementByFloat(key, _)
            | Self::Set(key, _, SetOptions { reply: SetReply::Previous, .. }) => Some(key),
            _ => None,
        }
    }

    /// `SET NX` is exempt, because it only observes that the key exists.
    fn writes_window(&self, slots: &[Slot]) -> bool {
        let is_exempt =
            self.is_read_only() || matches!(self, Self::Set(.., options) if options.must_exist == Some(false));
        !is_exempt && self.any_key(|key| matches!(slots[usize::from(key)], Slot::Window(_)))
    }
}

impl SetOptions {
    fn expiring(ttl_ms: Option<i64>) -> Self {
        let lifetime = ttl_ms.map_or(Lifetime::Unlimited, |ttl_ms| Lifetime::Until(Deadline::AfterMs(ttl_ms)));
        Self { lifetime, ..Self::default() }
    }
}

impl Deadline {
    /// Converts the deadline to a millisecond of the shard's clock.
    fn expires_ms(self, clock: StepClock) -> i64 {
        match self {
            Self::AfterMs(ttl_ms) => now_ms(clock).saturating_add(ttl_ms),
            Self::UnixMs(unix_ms) => {
                // Rounding the difference, and not each clock, maps a time to the same millisecond in every step.
                let lead_ns = clock.now_ns.saturating_sub(clock.wall_ns);
                unix_ms.saturating_add(lead_ns.saturating_add(MILLISECOND_NS / 2).div_euclid(MILLISECOND_NS))
            }
        }
    }
}

fn now_ms(clock: StepClock) -> i64 {
    clock.now_ns.div_euclid(MILLISECOND_NS)
}

/// As in `MGET`, a hash has no value.
fn value(slot: &Slot) -> Reply {
    match slot {
        Slot::Absent | Slot::Counter(Counter { value: CounterValue::Hash(_), .. }) => Reply::Null,
        Slot::Counter(Counter { value: CounterValue::Number(number), .. }) => Reply::number(*number),
        Slot::Window(window) => Reply::number(Number::Integer(window.count.cast_signed())),
    }
}

fn ttl_ms(slot: &Slot, clock: StepClock) -> i64 {
    match slot {
        Slot::Absent => NO_SUCH_KEY,
        Slot::Counter(counter) => counter.expires_ms.map_or(NO_EXPIRY, |end| end.saturating_sub(now_ms(clock)).max(0)),
        Slot::Window(window) => window.ttl_ms,
    }
}

/// Converts a reply to `PTTL` to that to `TTL`.
fn nearest_second(ttl_ms: i64) -> i64 {
    if ttl_ms < 0 { ttl_ms } else { ttl_ms / 1_000 + i64::from(ttl_ms % 1_000 >= 500) }
}

/// Returns the number that an increment starts from.
fn current(slot: &Slot) -> Number {
    match slot {
        Slot::Counter(Counter { value: CounterValue::Number(number), .. }) => *number,
        Slot::Counter(_) | Slot::Absent | Slot::Window(_) => Number::Integer(0),
    }
}

pub(crate) fn checked_sum(number: Number, amount: i64, not_an_integer: &str) -> Result<i64, Reply> {
    let Number::Integer(integer) = number else { return Err(Reply::error(not_an_integer)) };
    integer.checked_add(amount).ok_or_else(|| Reply::error("ERR increment or decrement would overflow"))
}

fn increment(slot: &mut Slot, amount: i64) -> Result<Reply, Reply> {
    let sum = checked_sum(current(slot), amount, NOT_AN_INTEGER)?;
    slot.update(CounterValue::Number(Number::Integer(sum)));
    Ok(Reply::Integer(sum))
}

fn increment_by_float(slot: &mut Slot, amount: Option<Float>) -> Result<Reply, Reply> {
    let sum = amount.ok_or_else(|| Reply::error(NOT_A_FLOAT))?.add_to(current(slot), "incrbyfloat", NOT_A_FLOAT)?;
    slot.update(CounterValue::Number(sum));
    Ok(Reply::number(sum))
}

fn set(slot: &mut Slot, number: Number, options: SetOptions, clock: StepClock) -> Reply {
    let previous = slot.clone();
    let is_written = options.must_exist.is_none_or(|must_exist| must_exist == (previous != Slot::Absent));
    if is_written {
        let value = CounterValue::Number(number);
        match options.lifetime {
            Lifetime::Until(deadline) => *slot = expiring(value, deadline.expires_ms(clock), clock),
            Lifetime::Unchanged => slot.update(value),
            Lifetime::Unlimited => *slot = Slot::Counter(Counter { value, expires_ms: None }),
        }
    }

    match options.reply {
        SetReply::Status if is_written => Reply::ok(),
        SetReply::Status => Reply::Null,
        SetReply::Flag => Reply::Integer(is_written.into()),
        SetReply::Previous => value(&previous),
    }
}

fn expire(slot: &mut Slot, deadline: Deadline, options: ExpireOptions, clock: StepClock) -> Reply {
    let Slot::Counter(counter) = slot else { return Reply::Integer(0) };
    let expires_ms = deadline.expires_ms(clock);
    let is_skipped = match counter.expires_ms {
        None => options.if_set || options.if_later,
        Some(current_ms) => {
            options.if_unset
                || options.if_later && expires_ms <= current_ms
                || options.if_sooner && expires_ms >= current_ms
        }
    };
    if !is_skipped {
        *slot = expiring(counter.value.clone(), expires_ms, clock);
    }
    Reply::Integer((!is_skipped).into())
}

/// As in Redis, an expiry that is not in the future deletes the key.
fn expiring(value: CounterValue, expires_ms: i64, clock: StepClock) -> Slot {
    if expires_ms <= now_ms(clock) {
        return Slot::Absent;
    }
    Slot::Counter(Counter { value, expires_ms: Some(expires_ms) })
}

fn persist(slot: &mut Slot) -> Reply {
    let Slot::Counter(counter) = slot else { return Reply::Integer(0) };
    Reply::Integer(counter.expires_ms.take().is_some().into())
}

fn rename(slots: &mut [Slot], from: u16, to: u16) -> Reply {
    let moved = take(slots, from);
    if moved == Slot::Absent {
        return Reply::error("ERR no such key");
    }
    slots[usize::from(to)] = moved;
    Reply::ok()
}

fn take(slots: &mut [Slot], key: u16) -> Slot {
    std::mem::take(&mut slots[usize::from(key)])
}
