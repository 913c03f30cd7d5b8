//! The stored form of a limit: a string with its fields as a JSON object.
//!
//! The encoding around it is positional, whereas these fields have names. A new field therefore needs only a default,
//! with which stored limits keep their meaning. Renaming a field or a variant changes the format.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::Limit;
use crate::Planted;

impl Serialize for Limit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let planted = Planted::ExceptionsNotStored.is_made().then(|| Self { exceptions: Vec::new(), ..self.clone() });

        // The inherent function is the derived one.
        let mut json = Vec::new();
        Self::serialize(planted.as_ref().unwrap_or(self), &mut serde_json::Serializer::new(&mut json))
            .map_err(ser::Error::custom)?;
        serializer.serialize_str(str::from_utf8(&json).map_err(ser::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Limit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = String::deserialize(deserializer)?;
        Self::deserialize(&mut serde_json::Deserializer::from_str(&json)).map_err(de::Error::custom)
    }
}

/// Returns whether a field can be omitted. Use it only for a type whose default means "not set", and never changes.
pub(super) fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
