//! Conventions of all bodies: `null` for a field that is not given, and `success` and `message` in answers.

use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Python's `None` stands for a field that is not given.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// An answer that says that all went well.
pub(super) fn done(message: &str, mut fields: Value) -> axum::Json<Value> {
    fields["success"] = true.into();
    fields["message"] = message.into();
    axum::Json(fields)
}
