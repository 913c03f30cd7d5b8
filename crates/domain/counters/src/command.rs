//! The table of commands on counters, and their parser. Errors have the same precedence as in Redis.

use tollgate_limiter::{MAX_DECIMAL_BYTES, Number};

use crate::operation::NOT_AN_INTEGER;
use crate::{Deadline, ExpireOptions, Float, HashSyntax, Lifetime, Operation, Positions, Reply, SetOptions, SetReply};

/// Maximum bytes of an argument that an error message repeats.
const MAX_SHOWN_BYTES: usize = 128;

/// The longest lifetime. Redis rejects one that overflows when it is added to the Unix time, which is about 2^41 ms.
const MAX_TTL_MS: i64 = i64::MAX - (1 << 41);

/// The result of parsing a command: `None` if no counter command has its name.
pub type ParsedCommand = Option<Result<Operation, ParseError>>;

/// The error reply to an invalid command.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ParseError(pub Reply);

/// A command on counters.
#[derive(Debug, Eq, PartialEq)]
pub struct CounterCommand {
    /// The name, in lowercase.
    pub name: &'static str,
    /// The number of words, including the name. A negative number is a minimum.
    pub arity: i64,
    /// Selects the arguments and the effect.
    pub syntax: Syntax,
    /// A sentence for `COMMAND DOCS`.
    pub summary: &'static str,
}

/// The arguments and the effect of a [`CounterCommand`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Syntax {
    /// `INCR key` and `INCRBY key amount`.
    Increment,
    /// `DECR key` and `DECRBY key amount`.
    Decrement,
    /// `INCRBYFLOAT key amount`.
    IncrementByFloat,
    /// A command on a hash.
    Hash(HashSyntax),
    /// `EXPIRE key time [NX|XX|GT|LT]`, and its forms with another unit.
    Expire(TimeUnit),
    /// `GET key`.
    Get,
    /// `MGET key…`.
    GetEach,
    /// `TTL key`.
    TtlSeconds,
    /// `PTTL key`.
    TtlMilliseconds,
    /// `SET key value [option…]`.
    Set,
    /// `SETEX key time value` and `PSETEX`.
    SetExpiring(TimeUnit),
    /// `SETNX key value`.
    SetIfAbsent,
    /// `EXISTS key…`.
    Exists,
    /// `DEL key…` and `UNLINK`.
    Delete,
    /// `PERSIST key`.
    Persist,
    /// `RENAME key newkey`.
    Rename,
    /// `TIME`.
    Time,
}

/// The meaning of a time in a command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimeUnit {
    /// Seconds from now.
    Seconds,
    /// Milliseconds from now.
    Milliseconds,
    /// Seconds since 1970.
    UnixSeconds,
    /// Milliseconds since 1970.
    UnixMilliseconds,
}

const fn command(name: &'static str, arity: i64, syntax: Syntax, summary: &'static str) -> CounterCommand {
    CounterCommand { name, arity, syntax, summary }
}

/// All commands on counters, the most frequent first.
pub static COUNTER_COMMANDS: [CounterCommand; 34] = [
    command("incr", 2, Syntax::Increment, "Adds 1 to a counter."),
    command("incrby", 3, Syntax::Increment, "Adds an integer to a counter."),
    command("expire", -3, Syntax::Expire(TimeUnit::Seconds), "Sets a counter's lifetime in seconds."),
    command("pexpire", -3, Syntax::Expire(TimeUnit::Milliseconds), "Sets a counter's lifetime in milliseconds."),
    command("get", 2, Syntax::Get, "Returns the value of a counter."),
    command("ttl", 2, Syntax::TtlSeconds, "Returns the seconds until a counter expires."),
    command("pttl", 2, Syntax::TtlMilliseconds, "Returns the milliseconds until a counter expires."),
    command("set", -3, Syntax::Set, "Sets a counter to a number."),
    command("exists", -2, Syntax::Exists, "Counts the keys that exist."),
    command("mget", -2, Syntax::GetEach, "Returns the values of counters."),
    command("del", -2, Syntax::Delete, "Deletes counters, and resets token buckets."),
    command("unlink", -2, Syntax::Delete, "Deletes keys, as DEL does."),
    command("hmget", -3, Syntax::Hash(HashSyntax::GetEach), "Returns fields of a hash."),
    command("hgetall", 2, Syntax::Hash(HashSyntax::GetAll), "Returns all fields of a hash, in their order."),
    command("hset", -4, Syntax::Hash(HashSyntax::Set), "Sets fields of a hash, which holds up to four numbers."),
    command("hmset", -4, Syntax::Hash(HashSyntax::SetWithStatus), "Sets fields, as HSET does."),
    command("hget", 3, Syntax::Hash(HashSyntax::Get), "Returns a field of a hash."),
    command("hincrby", 4, Syntax::Hash(HashSyntax::Increment), "Adds an integer to a field of a hash."),
    command("incrbyfloat", 3, Syntax::IncrementByFloat, "Adds a decimal to a counter."),
    command("decr", 2, Syntax::Decrement, "Subtracts 1 from a counter."),
    command("decrby", 3, Syntax::Decrement, "Subtracts an integer from a counter."),
    command("setex", 4, Syntax::SetExpiring(TimeUnit::Seconds), "Sets a counter and its lifetime in seconds."),
    command("psetex", 4, Syntax::SetExpiring(TimeUnit::Milliseconds), "Sets a counter and its lifetime in ms."),
    command("setnx", 3, Syntax::SetIfAbsent, "Sets a counter unless it exists."),
    command("expireat", -3, Syntax::Expire(TimeUnit::UnixSeconds), "Sets a counter's expiry in Unix seconds."),
    command("pexpireat", -3, Syntax::Expire(TimeUnit::UnixMilliseconds), "Sets a counter's expiry in Unix ms."),
    command("hincrbyfloat", 4, Syntax::Hash(HashSyntax::IncrementByFloat), "Adds a decimal to a field of a hash."),
    command("hsetnx", 4, Syntax::Hash(HashSyntax::SetIfAbsent), "Sets a field of a hash unless it exists."),
    command("hdel", -3, Syntax::Hash(HashSyntax::Delete), "Deletes fields of a hash."),
    command("hexists", 3, Syntax::Hash(HashSyntax::Exists), "Tells whether a hash has a field."),
    command("hlen", 2, Syntax::Hash(HashSyntax::Length), "Counts the fields of a hash."),
    command("persist", 2, Syntax::Persist, "Removes a counter's expiry."),
    command("rename", 3, Syntax::Rename, "Moves a counter to another key with the same hash tag."),
    command("time", 1, Syntax::Time, "Returns the Unix time in seconds and microseconds."),
];

/// Returns advice for the sender of a command that Tollgate lacks, if limiters send it for a known purpose.
pub fn alternative(name: &[u8]) -> Option<&'static str> {
    const LOGS: [&str; 12] = [
        "zadd",
        "zcard",
        "zcount",
        "zrange",
        "zrangebyscore",
        "zrem",
        "zremrangebyscore",
        "zscore",
        "lindex",
        "lpush",
        "ltrim",
        "rpush",
    ];
    LOGS.iter().any(|log| is(name, log)).then_some(
        "Tollgate has no sorted sets or lists; for a log of recent requests, create a limit with `algorithm: \
         sliding_window` and call TG.ACQUIRE; see docs/guides/redis-clients.md#replace-a-sorted-set",
    )
}

impl Operation {
    /// Parses a command, whose first word is its name. `position` returns a key's position in the step, or an error.
    pub fn parse<'a>(
        words: &[&'a [u8]],
        position: &mut dyn FnMut(&'a [u8]) -> Result<u16, ParseError>,
    ) -> ParsedCommand {
        let (name, arguments) = words.split_first()?;
        Some(CounterCommand::find(name)?.parse(arguments, position))
    }
}

impl Syntax {
    /// Returns whether commands of this syntax change nothing.
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::Get | Self::GetEach | Self::TtlSeconds | Self::TtlMilliseconds | Self::Exists | Self::Time)
            || matches!(self, Self::Hash(syntax) if syntax.is_read_only())
    }
}

impl CounterCommand {
    /// Finds a command by its name, in any case.
    #[inline]
    pub fn find(name: &[u8]) -> Option<&'static Self> {
        COUNTER_COMMANDS.iter().find(|command| is(name, command.name))
    }

    /// Returns whether the command takes this many words after its name.
    pub fn takes(&self, arguments: usize) -> bool {
        let words = arguments as i64 + 1;
        if self.arity < 0 { words >= -self.arity } else { words == self.arity }
    }

    /// Parses the words after the name. `position` is called only if the other arguments are valid.
    ///
    /// # Errors
    /// Fails with Redis's error for invalid arguments, and with [`Reply::Unsupported`] for a value that is not a number.
    pub fn parse<'a>(
        &self,
        arguments: &[&'a [u8]],
        position: &mut dyn FnMut(&'a [u8]) -> Result<u16, ParseError>,
    ) -> Result<Operation, ParseError> {
        if !self.takes(arguments.len()) {
            return Err(self.wrong_arity());
        }
        let Some((&key, rest)) = arguments.split_first() else { return Ok(Operation::Time) };
        let mut positions = || arguments.iter().map(|key| position(key)).collect::<Result<Positions, _>>();

        Ok(match self.syntax {
            Syntax::GetEach => Operation::GetEach(positions()?),
            Syntax::Exists => Operation::Exists(positions()?),
            Syntax::Delete => Operation::Delete(positions()?),
            Syntax::Get => Operation::Get(position(key)?),
            Syntax::TtlSeconds => Operation::TtlSeconds(position(key)?),
            Syntax::TtlMilliseconds => Operation::TtlMilliseconds(position(key)?),
            Syntax::Persist => Operation::Persist(position(key)?),
            Syntax::Rename => Operation::Rename(position(key)?, position(rest[0])?),
            Syntax::Time => Operation::Time,
            Syntax::Increment | Syntax::Decrement => {
                let mut amount = rest.first().map_or(Ok(1), |word| integer(word))?;
                if self.syntax == Syntax::Decrement {
                    amount = amount.checked_neg().ok_or_else(|| error("ERR decrement would overflow"))?;
                }
                Operation::Increment(position(key)?, amount)
            }
            Syntax::IncrementByFloat => Operation::IncrementByFloat(position(key)?, Float::parse(rest[0])),
            Syntax::Hash(syntax) => {
                let operation = syntax.parse(self, rest)?;
                Operation::Hash(position(key)?, operation)
            }
            Syntax::Expire(unit) => {
                let options = expire_options(&rest[1..])?;
                let deadline = self.deadline(integer(rest[0])?, unit)?;
                Operation::Expire(position(key)?, deadline, options)
            }
            Syntax::Set => {
                let (options, number) = (self.set_options(&rest[1..])?, self.number(rest[0])?);
                Operation::Set(position(key)?, number, options)
            }
            Syntax::SetExpiring(unit) => {
                let (lifetime, number) = (self.lifetime(rest[0], unit)?, self.number(rest[1])?);
                Operation::Set(position(key)?, number, SetOptions { lifetime, ..SetOptions::default() })
            }
            Syntax::SetIfAbsent => {
                let number = self.number(rest[0])?;
                let options = SetOptions { must_exist: Some(false), reply: SetReply::Flag, ..SetOptions::default() };
                Operation::Set(position(key)?, number, options)
            }
        })
    }

    /// As in Redis, an option may be repeated, and the last time counts.
    fn set_options(&self, words: &[&[u8]]) -> Result<SetOptions, ParseError> {
        const UNITS: [(&str, TimeUnit); 4] = [
            ("ex", TimeUnit::Seconds),
            ("px", TimeUnit::Milliseconds),
            ("exat", TimeUnit::UnixSeconds),
            ("pxat", TimeUnit::UnixMilliseconds),
        ];

        let (mut options, mut time, mut words) = (SetOptions::default(), None, words.iter());
        while let Some(word) = words.next() {
            if let Some(&(_, unit)) = UNITS.iter().find(|(name, _)| is(word, name)) {
                let fits = options.lifetime == Lifetime::Unlimited && time.is_none_or(|(_, earlier)| earlier == unit);
                time = Some((words.next().filter(|_| fits).ok_or_else(syntax_error)?, unit));
            } else if is(word, "nx") && options.must_exist != Some(true) {
                options.must_exist = Some(false);
            } else if is(word, "xx") && options.must_exist != Some(false) {
                options.must_exist = Some(true);
            } else if is(word, "get") {
                options.reply = SetReply::Previous;
            } else if is(word, "keepttl") && time.is_none() {
                options.lifetime = Lifetime::Unchanged;
            } else if ["ifeq", "ifne", "ifdeq", "ifdne"].iter().any(|name| is(word, name)) {
                let supported = "NX, XX, GET, EX, PX, EXAT, PXAT and KEEPTTL";
                return Err(self.unsupported(&format!("{} is not supported; SET takes {supported}", shown(word))));
            } else {
                return Err(syntax_error());
            }
        }

        if let Some((word, unit)) = time {
            options.lifetime = self.lifetime(word, unit)?;
        }
        Ok(options)
    }

    /// Unlike `EXPIRE`, the forms of `SET` require a positive time.
    fn lifetime(&self, word: &[u8], unit: TimeUnit) -> Result<Lifetime, ParseError> {
        match integer(word)? {
            ..=0 => Err(self.invalid_time()),
            time => self.deadline(time, unit).map(Lifetime::Until),
        }
    }

    fn deadline(&self, time: i64, unit: TimeUnit) -> Result<Deadline, ParseError> {
        let after = |ttl_ms| (ttl_ms <= MAX_TTL_MS).then_some(Deadline::AfterMs(ttl_ms));
        let deadline = match unit {
            TimeUnit::Seconds => time.checked_mul(1_000).and_then(after),
            TimeUnit::Milliseconds => after(time),
            TimeUnit::UnixSeconds => time.checked_mul(1_000).map(Deadline::UnixMs),
            TimeUnit::UnixMilliseconds => Some(Deadline::UnixMs(time)),
        };
        deadline.ok_or_else(|| self.invalid_time())
    }

    /// The error omits the value, which may be a secret from an application's cache.
    pub(crate) fn number(&self, word: &[u8]) -> Result<Number, ParseError> {
        Number::parse(word).ok_or_else(|| {
            self.unsupported(&format!(
                "the value is not a number: Tollgate stores only integers and decimals of up to {MAX_DECIMAL_BYTES} \
                 characters, so it cannot serve as a cache"
            ))
        })
    }

    #[cold]
    pub(crate) fn wrong_arity(&self) -> ParseError {
        error(&format!("ERR wrong number of arguments for '{}' command", self.name))
    }

    #[cold]
    fn invalid_time(&self) -> ParseError {
        error(&format!("ERR invalid expire time in '{}' command", self.name))
    }

    #[cold]
    fn unsupported(&self, reason: &str) -> ParseError {
        ParseError(Reply::unsupported(self.name, reason))
    }
}

fn expire_options(words: &[&[u8]]) -> Result<ExpireOptions, ParseError> {
    let mut options = ExpireOptions::default();
    for word in words {
        match word {
            _ if is(word, "nx") => options.if_unset = true,
            _ if is(word, "xx") => options.if_set = true,
            _ if is(word, "gt") => options.if_later = true,
            _ if is(word, "lt") => options.if_sooner = true,
            _ => return Err(error(&format!("ERR Unsupported option {}", shown(word)))),
        }
    }

    if options.if_unset && (options.if_set || options.if_later || options.if_sooner) {
        return Err(error("ERR NX and XX, GT or LT options at the same time are not compatible"));
    }
    if options.if_later && options.if_sooner {
        return Err(error("ERR GT and LT options at the same time are not compatible"));
    }
    Ok(options)
}

/// Parses an integer as Redis does: without a plus sign or leading zeros.
pub(crate) fn integer(word: &[u8]) -> Result<i64, ParseError> {
    let is_shortest = matches!(word, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let integer = str::from_utf8(word).ok().filter(|_| is_shortest).and_then(|text| text.parse().ok());
    integer.ok_or_else(|| error(NOT_AN_INTEGER))
}

#[inline]
fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(MAX_SHOWN_BYTES)]).into_owned()
}

fn syntax_error() -> ParseError {
    error("ERR syntax error")
}

#[cold]
pub(crate) fn error(message: &str) -> ParseError {
    ParseError(Reply::error(message))
}
