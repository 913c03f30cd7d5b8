//! Parses the body of `POST /v1/acquire_batch`.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tollgate_api::{AcquireBatchRequest, LimitDocument};

/// Adds inline limits to [`AcquireBatchRequest`], which cannot gain a field without breaking code that constructs it.
/// `serde(flatten)` cannot do this, because it supports neither raw items nor the rejection of unknown fields.
pub(super) struct BatchBody<'a> {
    pub(super) request: AcquireBatchRequest<'a>,
    pub(super) limit: Option<Box<LimitDocument>>,
    pub(super) limits: Vec<LimitDocument>,
}

impl<'de> Deserialize<'de> for BatchBody<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(BodyVisitor)
    }
}

struct BodyVisitor;

impl<'de> Visitor<'de> for BodyVisitor {
    type Value = BatchBody<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Fields { map, limit: None, limits: None };
        let request = AcquireBatchRequest::deserialize(MapAccessDeserializer::new(&mut fields))?;
        Ok(BatchBody { request, limit: fields.limit, limits: fields.limits.unwrap_or_default() })
    }
}

/// Extracts the inline limits from an object, and passes the other fields through.
struct Fields<A> {
    map: A,
    limit: Option<Box<LimitDocument>>,
    limits: Option<Vec<LimitDocument>>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, mut seed: K) -> Result<Option<K::Value>, A::Error> {
        loop {
            let (name, was_set) = match self.map.next_key_seed(KeySeed(seed))? {
                None => return Ok(None),
                Some(Key::Other(key)) => return Ok(Some(key)),
                Some(Key::Limit(unused)) => {
                    seed = unused;
                    ("limit", self.limit.replace(self.map.next_value()?).is_some())
                }
                Some(Key::Limits(unused)) => {
                    seed = unused;
                    ("limits", self.limits.replace(self.map.next_value()?).is_some())
                }
            };
            if was_set {
                return Err(A::Error::duplicate_field(name));
            }
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

/// Checks a key while it is being read, so that the error for an unknown key has its path.
struct KeySeed<K>(K);

enum Key<K, V> {
    Limit(K),
    Limits(K),
    Other(V),
}

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for KeySeed<K> {
    type Value = Key<K, K::Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        match String::deserialize(deserializer)?.as_str() {
            "limit" => Ok(Key::Limit(self.0)),
            "limits" => Ok(Key::Limits(self.0)),
            other => self.0.deserialize(other.into_deserializer()).map(Key::Other),
        }
    }
}
