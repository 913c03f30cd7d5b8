//! The labels of a request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A label's name and value, such as `user` and `42`. Parsed strings borrow from the body unless they contain escapes.
pub type Label<'a> = (Cow<'a, str>, Cow<'a, str>);

/// Labels with unique names, sorted by name. Serialized as an object.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Labels<'a>(Vec<Label<'a>>);

impl<'a> Labels<'a> {
    /// Wraps a list of labels. Returns `None` unless the names are strictly ascending.
    pub(crate) fn from_sorted(labels: Vec<Label<'a>>) -> Option<Self> {
        labels.is_sorted_by(|(left, _), (right, _)| left < right).then_some(Self(labels))
    }

    /// Sets a label, replacing any existing value.
    pub fn set(&mut self, name: &str, value: &str) {
        self.insert((name.to_owned().into(), value.to_owned().into()));
    }

    /// Like [`Labels::set`], without copying borrowed strings.
    pub fn insert(&mut self, label: Label<'a>) {
        match self.0.binary_search_by(|(other, _)| other.cmp(&label.0)) {
            Ok(place) => self.0[place] = label,
            Err(place) => self.0.insert(place, label),
        }
    }

    /// Returns labels that borrow their strings from these.
    pub fn borrowed(&self) -> Labels<'_> {
        Labels(self.0.iter().map(|(name, value)| (Cow::Borrowed(&**name), Cow::Borrowed(&**value))).collect())
    }

    /// Converts the labels into ones that own their strings.
    pub(crate) fn into_owned(self) -> Labels<'static> {
        let owned = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
        Labels(self.0.into_iter().map(|(name, value)| (owned(name), owned(value))).collect())
    }

    /// The value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, value)| &**value)
    }
}

impl<'a> Deref for Labels<'a> {
    type Target = [Label<'a>];

    fn deref(&self) -> &[Label<'a>] {
        &self.0
    }
}

impl From<BTreeMap<String, String>> for Labels<'_> {
    fn from(labels: BTreeMap<String, String>) -> Self {
        Self(labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

impl Serialize for Labels<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Labels<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(LabelsVisitor)
    }
}

/// A string that borrows from the body if possible.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// A label value. Integers and booleans are converted to strings.
struct Value<'a>(Cow<'a, str>);

impl<'de> Deserialize<'de> for Value<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor).map(Self)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Cow<'de, str>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, a 64-bit integer or a boolean")
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(text.into())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(text.to_owned().into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        Ok(value.to_string().into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        Ok(value.to_string().into())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(value.to_string().into())
    }
}

/// Reads labels into a map; for `#[serde(deserialize_with)]`.
pub(crate) fn owned<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    let mut map = BTreeMap::new();
    map.extend(
        Labels::deserialize(deserializer)?.0.into_iter().map(|(name, value)| (name.into_owned(), value.into_owned())),
    );
    Ok(map)
}

struct LabelsVisitor;

impl<'de> Visitor<'de> for LabelsVisitor {
    type Value = Labels<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object of label names and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Labels<'de>, A::Error> {
        let mut labels = Vec::new();
        while let Some(Text(name)) = entries.next_key()? {
            let Value(value) = entries.next_value()?;
            labels.push((name, value));
        }

        // Accept any number of labels here. Validation enforces the maximum.
        labels.sort_by(|(left, _), (right, _)| left.cmp(right));
        match labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(Error::custom(format_args!("duplicate label `{}`", pair[0].0))),
            None => Ok(Labels(labels)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_that_is_set_takes_the_place_of_the_one_there_was() {
        let mut labels: Labels<'_> = serde_json::from_str(r#"{"user":"42","endpoint":"e"}"#).expect("they are labels");
        labels.set("user", "43");
        labels.set("tier", "pro");
        let expected = serde_json::from_str(r#"{"endpoint":"e","tier":"pro","user":"43"}"#).expect("they are labels");
        assert_eq!(labels, expected);
    }
}
