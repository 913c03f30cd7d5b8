//! JSON conventions of the legacy API: `null` means omitted, and responses have `success` and `message` fields.

use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Treats `null`, which Python clients send for `None`, as an omitted field.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Builds a success response.
pub(super) fn done(message: &str, mut fields: Value) -> axum::Json<Value> {
    fields["success"] = true.into();
    fields["message"] = message.into();
    axum::Json(fields)
}
