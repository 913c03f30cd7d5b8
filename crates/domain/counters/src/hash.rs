//! The commands on hashes of a few numbers, such as the tokens and the time of a token bucket.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_limiter::{Counter, CounterValue, Field, FieldName, MAX_FIELD_NAME_BYTES, MAX_FIELDS, Number};

use crate::command::{error, integer};
use crate::float::NOT_A_FLOAT;
use crate::operation::{WRONG_TYPE, checked_sum};
use crate::{CounterCommand, Float, ParseError, Reply, Slot};

/// The arguments and the effect of a command on a hash.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HashSyntax {
    /// `HGET key field`.
    Get,
    /// `HMGET key field…`.
    GetEach,
    /// `HGETALL key`.
    GetAll,
    /// `HEXISTS key field`.
    Exists,
    /// `HLEN key`.
    Length,
    /// `HSET key field value…`.
    Set,
    /// `HMSET key field value…`.
    SetWithStatus,
    /// `HSETNX key field value`.
    SetIfAbsent,
    /// `HINCRBY key field amount`.
    Increment,
    /// `HINCRBYFLOAT key field amount`.
    IncrementByFloat,
    /// `HDEL key field…`.
    Delete,
}

/// A parsed command on a hash, without its key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum HashOperation {
    /// `HGET`.
    Get(FieldName),
    /// `HMGET`.
    GetEach(Vec<FieldName>),
    /// `HGETALL`.
    GetAll,
    /// `HEXISTS`.
    Exists(FieldName),
    /// `HLEN`.
    Length,
    /// `HSET`.
    Set(Vec<Field>),
    /// `HMSET`, which replies `OK`.
    SetWithStatus(Vec<Field>),
    /// `HSETNX`.
    SetIfAbsent(Box<Field>),
    /// `HINCRBY`.
    Increment(FieldName, i64),
    /// `HINCRBYFLOAT`.
    IncrementByFloat(FieldName, Float),
    /// `HDEL`.
    Delete(Vec<FieldName>),
}

impl HashSyntax {
    pub(crate) fn is_read_only(self) -> bool {
        matches!(self, Self::Get | Self::GetEach | Self::GetAll | Self::Exists | Self::Length)
    }

    /// Parses the words after the key, whose number matches the command's arity.
    pub(crate) fn parse(self, command: &CounterCommand, words: &[&[u8]]) -> Result<HashOperation, ParseError> {
        let first = || FieldName::from(words[0]);
        let names = || words.iter().copied().map(FieldName::from).collect();
        let field = |[name, value]: &[&[u8]; 2]| Ok((FieldName::from(*name), command.number(value)?));
        let fields = || match words.as_chunks() {
            (pairs, []) => pairs.iter().map(field).collect(),
            _ => Err(command.wrong_arity()),
        };

        Ok(match self {
            Self::Get => HashOperation::Get(first()),
            Self::GetEach => HashOperation::GetEach(names()),
            Self::GetAll => HashOperation::GetAll,
            Self::Exists => HashOperation::Exists(first()),
            Self::Length => HashOperation::Length,
            Self::Set => HashOperation::Set(fields()?),
            Self::SetWithStatus => HashOperation::SetWithStatus(fields()?),
            Self::SetIfAbsent => HashOperation::SetIfAbsent(Box::new(field(&[words[0], words[1]])?)),
            Self::Increment => HashOperation::Increment(first(), integer(words[1])?),
            Self::IncrementByFloat => match Float::parse(words[1]) {
                Some(amount) if amount.is_finite() => HashOperation::IncrementByFloat(first(), amount),
                Some(_) => return Err(error("ERR value is NaN or Infinity")),
                None => return Err(error(NOT_A_FLOAT)),
            },
            Self::Delete => HashOperation::Delete(names()),
        })
    }
}

impl HashOperation {
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self, Self::Get(_) | Self::GetEach(_) | Self::GetAll | Self::Exists(_) | Self::Length)
    }

    /// Runs the command on the value of its key. A command that fails changes nothing.
    pub(crate) fn apply(&self, slot: &mut Slot) -> Result<Reply, Reply> {
        let fields: &[Field] = match slot {
            Slot::Absent => &[],
            Slot::Counter(Counter { value: CounterValue::Hash(fields), .. }) => fields,
            Slot::Counter(_) | Slot::Window(_) => return Err(Reply::error(WRONG_TYPE)),
        };
        let find = |name: &FieldName| fields.iter().find(|field| field.0 == *name).map(|field| field.1);
        let get = |name: &FieldName| find(name).map_or(Reply::Null, Reply::number);
        let current = |name: &FieldName| find(name).unwrap_or(Number::Integer(0));
        let difference = |after: &[Field]| Reply::Integer(after.len().abs_diff(fields.len()) as i64);

        let (reply, after) = match self {
            Self::Get(name) => return Ok(get(name)),
            Self::GetEach(names) => return Ok(Reply::Array(names.iter().map(get).collect())),
            Self::GetAll => {
                let pair = |(name, number): &Field| [Reply::Bulk(Bytes::copy_from_slice(name)), Reply::number(*number)];
                return Ok(Reply::Map(fields.iter().flat_map(pair).collect()));
            }
            Self::Exists(name) => return Ok(Reply::Integer(find(name).is_some().into())),
            Self::Length => return Ok(Reply::Integer(fields.len() as i64)),
            Self::SetIfAbsent(field) if find(&field.0).is_some() => return Ok(Reply::Integer(0)),
            Self::SetIfAbsent(field) => (Reply::Integer(1), with(fields, std::slice::from_ref(field), "hsetnx")?),
            Self::Set(changes) => with(fields, changes, "hset").map(|after| (difference(&after), after))?,
            Self::SetWithStatus(changes) => (Reply::ok(), with(fields, changes, "hmset")?),
            Self::Increment(name, amount) => {
                let sum = checked_sum(current(name), *amount, "ERR hash value is not an integer")?;
                (Reply::Integer(sum), with(fields, &[(name.clone(), Number::Integer(sum))], "hincrby")?)
            }
            Self::IncrementByFloat(name, amount) => {
                let sum = amount.add_to(current(name), "hincrbyfloat", "ERR hash value is not a float")?;
                (Reply::number(sum), with(fields, &[(name.clone(), sum)], "hincrbyfloat")?)
            }
            Self::Delete(names) => {
                let after: Vec<_> = fields.iter().filter(|field| !names.contains(&field.0)).cloned().collect();
                (difference(&after), after)
            }
        };

        if after.is_empty() {
            *slot = Slot::Absent;
        } else {
            slot.update(CounterValue::Hash(after.into()));
        }
        Ok(reply)
    }
}

/// Returns the fields after `command` has set some. A field keeps its place, and a new one goes last.
fn with(fields: &[Field], changes: &[Field], command: &str) -> Result<Vec<Field>, Reply> {
    let mut after = fields.to_vec();
    for (name, number) in changes {
        if let Some(field) = after.iter_mut().find(|field| field.0 == *name) {
            field.1 = *number;
        } else if after.len() < MAX_FIELDS && name.len() <= MAX_FIELD_NAME_BYTES {
            after.push((name.clone(), *number));
        } else {
            let bounds = format!(
                "a hash holds up to {MAX_FIELDS} numbers, under names of up to {MAX_FIELD_NAME_BYTES} bytes; give each \
                 further number a key of its own"
            );
            return Err(Reply::unsupported(command, &bounds));
        }
    }
    Ok(after)
}
