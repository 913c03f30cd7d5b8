//! Parses the forms of Redis 8.8's `INCREX` that limit a rate, with its error messages.

use tollgate_limiter::{Expiry, MAX_UNITS};

use crate::arguments::{Keyword, integer, shown};
use crate::error::CommandError;
use crate::frames::Words;
use crate::keyed::{Dialect, KeyedCall, MILLISECOND_NS, SECOND_NS, Shape};

const SUPPORTED: &str = "INCREX key [BYINT n] UBOUND max EX seconds|PX milliseconds [ENX]";

/// Parses the arguments of `INCREX`. Options can have any order, and errors have the same precedence as in Redis.
pub(crate) fn parse(mut words: Words<'_>) -> Result<KeyedCall<'_>, CommandError> {
    let key = words.next().unwrap_or_default();
    let (mut quantity, mut bound, mut window, mut expiry) = (None, None, None, Expiry::FromLastHit);
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or_else(|| CommandError::invalid("syntax error"));
        match Keyword::new(option).as_bytes() {
            b"byint" if quantity.is_none() => quantity = Some(number(value()?, "Increment")?),
            b"ubound" if bound.is_none() => bound = Some(value()?),
            b"ex" if window.is_none() => window = Some((value()?, SECOND_NS)),
            b"px" if window.is_none() => window = Some((value()?, MILLISECOND_NS)),
            b"enx" if expiry == Expiry::FromLastHit => expiry = Expiry::FromFirstHit,
            b"byfloat" | b"lbound" | b"saturate" | b"exat" | b"pxat" | b"persist" => {
                return Err(unsupported(&shown(option).to_uppercase()));
            }
            _ => return Err(CommandError::invalid("syntax error")),
        }
    }

    let bound = bound.map(|word| number(word, "UBOUND")).transpose()?;
    let period_ns = match window {
        Some((word, unit_ns)) => number(word, "value")?
            .checked_mul(unit_ns)
            .filter(|period_ns| *period_ns > 0)
            .ok_or_else(|| CommandError::invalid("invalid expire time in 'increx' command"))?,
        None if expiry == Expiry::FromFirstHit => return Err(CommandError::invalid("ENX flag requires an expiration")),
        None => return Err(unsupported("a counter without an expiration")),
    };

    let capacity = bound.ok_or_else(|| unsupported("a counter without UBOUND"))?.max(0);
    if capacity.unsigned_abs() > MAX_UNITS {
        return Err(CommandError::invalid(format!("UBOUND must be at most {MAX_UNITS}")));
    }
    let quantity = quantity.unwrap_or(1);
    if quantity < 0 {
        return Err(unsupported("a negative increment"));
    }
    let shape = Shape { dialect: Dialect::Counter(expiry), capacity, rate: capacity.max(1), period_ns };
    Ok(KeyedCall { key, shape, quantity })
}

#[inline]
fn number(word: &[u8], name: &str) -> Result<i64, CommandError> {
    integer(word).ok_or_else(|| CommandError::invalid(format!("{name} is not an integer or out of range")))
}

fn unsupported(form: &str) -> CommandError {
    CommandError::unsupported(format!("{form} is not supported; the supported form is {SUPPORTED}"))
}
