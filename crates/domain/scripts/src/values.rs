//! Converts between Lua values and replies, by the rules of Redis.

use bytes::Bytes;
use mlua::{Lua, Table, Value};
use tollgate_counters::Reply;

use crate::bounds::{MAX_REPLY_BYTES, MAX_REPLY_DEPTH, VALUE_BYTES, exceeded};
use crate::numbers;

/// Converts a command's reply for a script. `is_resp3` is true after `redis.setresp(3)`.
pub(crate) fn to_lua(lua: &Lua, reply: Reply, is_resp3: bool) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Null if is_resp3 => Value::Nil,
        Reply::Null => Value::Boolean(false),
        Reply::Integer(integer) => Value::Number(integer as f64),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Status(text) => Value::Table(lua.create_table_from([("ok", text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Map(replies) if is_resp3 => {
            let (map, mut replies) = (lua.create_table()?, replies.into_iter());
            while let Some((name, value)) = replies.next().zip(replies.next()) {
                map.raw_set(to_lua(lua, name, is_resp3)?, to_lua(lua, value, is_resp3)?)?;
            }
            Value::Table(lua.create_table_from([("map", map)])?)
        }
        Reply::Array(replies) | Reply::Map(replies) => {
            let values = replies.into_iter().map(|reply| to_lua(lua, reply, is_resp3));
            Value::Table(lua.create_sequence_from(values.collect::<mlua::Result<Vec<_>>>()?)?)
        }
        Reply::Unsupported { .. } | Reply::ScriptFailed(_) | Reply::Boolean(_) | Reply::Double(_) | Reply::Set(_) => {
            return Err(mlua::Error::runtime("a command returned a reply that only scripts have"));
        }
    })
}

/// Converts a script's result. Fails with the reply that aborts the script.
pub(crate) fn to_reply(value: &Value, is_resp3: bool) -> Result<Reply, Reply> {
    Conversion { is_resp3, bytes: 0 }.reply(value, 0)
}

/// Returns the text of a status or an error. Like Redis, it stops at a zero byte, and replaces line breaks.
pub(crate) fn line(bytes: &[u8]) -> String {
    let text = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(text).replace(['\r', '\n'], " ")
}

struct Conversion {
    is_resp3: bool,
    /// The size of the reply so far.
    bytes: usize,
}

impl Conversion {
    fn reply(&mut self, value: &Value, depth: usize) -> Result<Reply, Reply> {
        self.count(VALUE_BYTES)?;
        Ok(match value {
            Value::Boolean(boolean) if self.is_resp3 => Reply::Boolean(*boolean),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(integer) => Reply::Integer(*integer),
            Value::Number(number) => Reply::Integer(numbers::truncated(*number)),
            Value::String(text) => {
                let bytes = text.as_bytes();
                self.count(bytes.len())?;
                Reply::Bulk(Bytes::copy_from_slice(&bytes))
            }
            Value::Table(_) if depth == MAX_REPLY_DEPTH => {
                return Err(exceeded(&format!("{MAX_REPLY_DEPTH} nested tables in a reply")));
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => Reply::Null,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Reply, Reply> {
        // One pass is faster than looking up each field with a meaning, because most tables have no fields.
        let (mut has_fields, mut entries) = (false, 0);
        let _ = table.for_each(|key: Value, _: Value| {
            (has_fields, entries) = (has_fields || key.is_string(), entries + 1);
            Ok(())
        });
        if has_fields {
            // Ignored fields count too, or many references to one large table would take long.
            self.count(entries * VALUE_BYTES)?;
            if let Some(reply) = self.typed(table, depth)? {
                return Ok(reply);
            }
        }

        let values = table.sequence_values::<Value>().flatten();
        let replies: Vec<_> = values.map(|value| self.reply(&value, depth)).collect::<Result<_, _>>()?;
        if !has_fields {
            self.count(entries.saturating_sub(replies.len()) * VALUE_BYTES)?;
        }
        Ok(Reply::Array(replies))
    }

    /// Converts a table that has a field such as `err` or `ok`.
    fn typed(&mut self, table: &Table, depth: usize) -> Result<Option<Reply>, Reply> {
        let field = |name: &str| table.raw_get::<Value>(name).unwrap_or_default();
        for (name, reply) in [("err", Reply::Error as fn(String) -> Reply), ("ok", Reply::Status)] {
            if let Value::String(text) = field(name) {
                self.count(text.as_bytes().len())?;
                return Ok(Some(reply(line(&text.as_bytes()))));
            }
        }
        if let Some(number) = number(&field("double")) {
            return Ok(Some(Reply::Double(numbers::text(number))));
        }
        if field("big_number").is_string() || field("verbatim_string").is_table() {
            return Err(Reply::ScriptFailed("ERR big_number and verbatim_string replies are not supported".to_owned()));
        }

        let (entries, is_map) = match (field("map"), field("set")) {
            (Value::Table(entries), _) => (entries, true),
            (_, Value::Table(entries)) => (entries, false),
            _ => return Ok(None),
        };
        let mut replies = Vec::new();
        for (key, value) in entries.pairs::<Value, Value>().flatten() {
            replies.push(self.reply(&key, depth)?);
            if is_map {
                replies.push(self.reply(&value, depth)?);
            }
        }
        Ok(Some(if is_map { Reply::Map(replies) } else { Reply::Set(replies) }))
    }

    fn count(&mut self, bytes: usize) -> Result<(), Reply> {
        self.bytes += bytes;
        if self.bytes > MAX_REPLY_BYTES {
            Err(exceeded(&format!("{MAX_REPLY_BYTES} bytes in a reply")))
        } else {
            Ok(())
        }
    }
}

/// Lua 5.1 has one type of number, which mlua reports as an integer if it is whole.
pub(crate) fn number(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|integer| integer as f64))
}
