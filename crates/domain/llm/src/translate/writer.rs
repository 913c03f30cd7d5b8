//! Writes JSON that embeds parts of the input verbatim. `serde_json::Value` would sort a schema's keys, which changes
//! the order in which a model generates them, and would round its numbers.

use std::fmt;

use serde_json::Value;

use super::reader::Field;

/// A comment that keeps a client's connection open while the provider sends nothing that it can use.
pub(super) const KEEPALIVE: &[u8] = b": keepalive\n\n";

/// Builds a [`Json`] object, omitting the fields whose value is `None`.
macro_rules! object {
    ($($name:literal: $value:expr),* $(,)?) => {
        Json::object(&[$(($name, Json::from($value))),*])
    };
}
pub(super) use object;

/// A serialized value. It is empty for a field to omit.
pub(super) struct Json(String);

impl Json {
    /// Wraps text that is valid JSON.
    pub(super) fn verbatim(json: &str) -> Self {
        Self(json.to_owned())
    }

    pub(super) fn null() -> Self {
        Self::verbatim("null")
    }

    /// A string, or null if it is empty.
    pub(super) fn or_null(text: &str) -> Self {
        if text.is_empty() { Self::null() } else { text.into() }
    }

    pub(super) fn object(fields: &[(&'static str, Self)]) -> Self {
        let mut json = String::from("{");
        for (name, value) in fields.iter().filter(|(_, value)| !value.0.is_empty()) {
            json.extend([if json.len() > 1 { ",\"" } else { "\"" }, name, "\":", &value.0]);
        }
        Self(json + "}")
    }

    /// Like [`Json::object`], for names that need escaping.
    pub(super) fn members(fields: Vec<(String, Self)>) -> Self {
        let fields: Vec<_> = fields.into_iter().map(|(name, value)| format!("{}:{value}", Self::from(name))).collect();
        Self(format!("{{{}}}", fields.join(",")))
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_bytes()
    }
}

/// Returns `None` for an empty list, which providers often reject.
pub(super) fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

macro_rules! from_scalars {
    ($($scalar:ty),+) => {$(
        impl From<$scalar> for Json {
            fn from(value: $scalar) -> Self {
                Self(Value::from(value).to_string())
            }
        }
    )+};
}

from_scalars!(&str, String, bool, i64, u64, usize);

impl From<Field<'_>> for Json {
    fn from(field: Field<'_>) -> Self {
        Self::verbatim(field.json())
    }
}

impl<T: Into<Self>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self(String::new()), Into::into)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Json {
    fn from(list: Vec<T>) -> Self {
        Self(format!("[{}]", list.into_iter().map(|item| item.into().0).collect::<Vec<_>>().join(",")))
    }
}
