//! Reads JSON one field at a time, so that every error has a path and unread fields can be rejected.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::error::{Result, Untranslatable};

/// Maximum length of a name or value that an error quotes, in characters.
const MAX_QUOTED: usize = 64;

/// A path stops growing at this length, because every element of a list has a copy.
const MAX_PATH_BYTES: usize = 200;

/// The unread fields of an object. A null field counts as absent.
#[derive(Default)]
pub(super) struct Object<'a> {
    path: String,
    fields: BTreeMap<String, &'a RawValue>,
}

/// An unparsed value and its path.
pub(super) struct Field<'a> {
    path: String,
    raw: &'a RawValue,
}

impl<'a> Object<'a> {
    pub(super) fn parse(json: &'a [u8]) -> Result<Self> {
        Self::at("", json)
    }

    fn at(path: &str, json: &'a [u8]) -> Result<Self> {
        let mut fields: BTreeMap<String, &RawValue> =
            serde_json::from_slice(json).map_err(|_| Untranslatable::new(path, "must be a JSON object"))?;
        fields.retain(|_, value| value.get() != "null");
        Ok(Self { path: path.to_owned(), fields })
    }

    pub(super) fn take(&mut self, name: &str) -> Option<Field<'a>> {
        self.fields.remove(name).map(|raw| Field { path: self.path_of(name), raw })
    }

    pub(super) fn require(&mut self, name: &str) -> Result<Field<'a>> {
        self.take(name).ok_or_else(|| self.error(name, "is missing"))
    }

    /// Takes a string, which is empty if the field is absent.
    pub(super) fn string(&mut self, name: &str) -> Result<String> {
        self.take(name).map_or(Ok(String::new()), |field| field.string())
    }

    /// Takes a list, which is empty if the field is absent.
    pub(super) fn list(&mut self, name: &str) -> Result<Vec<Field<'a>>> {
        self.take(name).map_or(Ok(Vec::new()), |field| field.list())
    }

    /// Takes an object, which is empty if the field is absent.
    pub(super) fn object(&mut self, name: &str) -> Result<Self> {
        match self.take(name) {
            Some(field) => field.object(),
            None => Ok(Self { path: self.path_of(name), fields: BTreeMap::new() }),
        }
    }

    pub(super) fn boolean(&mut self, name: &str) -> Result<Option<bool>> {
        self.take(name).map(|field| field.parse("must be true or false")).transpose()
    }

    pub(super) fn integer(&mut self, name: &str) -> Result<Option<u64>> {
        self.take(name).map(|field| field.parse("must be a non-negative integer")).transpose()
    }

    /// Discards fields that do not affect the result.
    pub(super) fn skip(&mut self, names: &[&str]) {
        self.fields.retain(|name, _| !names.contains(&name.as_str()));
    }

    /// Discards each named field that equals the JSON beside its name.
    pub(super) fn skip_defaults(&mut self, defaults: &[(&str, &str)]) {
        let equal = |a: &str, b: &str| match (a.parse::<Value>(), b.parse::<Value>()) {
            (Ok(Value::Number(a)), Ok(Value::Number(b))) => a.as_f64() == b.as_f64(),
            (Ok(a), Ok(b)) => a == b,
            _ => false,
        };
        self.fields.retain(|name, value| !defaults.iter().any(|(key, json)| key == name && equal(value.get(), json)));
    }

    /// Rejects the first unread field.
    pub(super) fn finish(self) -> Result<()> {
        self.fields.keys().next().map_or(Ok(()), |name| Err(self.error(name, "has no equivalent")))
    }

    pub(super) fn error(&self, name: &str, problem: &str) -> Untranslatable {
        Untranslatable::new(&self.path_of(name), problem)
    }

    /// Rejects the value of a field such as `type` or `role`.
    pub(super) fn unsupported(&self, name: &str, value: &str) -> Untranslatable {
        match value {
            "" => self.error(name, "is missing"),
            _ => self.error(name, &format!("is `{value:.MAX_QUOTED$}`, which has no equivalent here")),
        }
    }

    fn path_of(&self, name: &str) -> String {
        if self.path.len() > MAX_PATH_BYTES {
            return self.path.clone();
        }
        let separator = if self.path.is_empty() { "" } else { "." };
        format!("{}{separator}{name:.MAX_QUOTED$}", self.path)
    }
}

impl<'a> Field<'a> {
    /// The value as its sender wrote it.
    pub(super) fn json(&self) -> &'a str {
        self.raw.get()
    }

    pub(super) fn is_string(&self) -> bool {
        self.json().starts_with('"')
    }

    pub(super) fn string(&self) -> Result<String> {
        self.parse("must be a string of valid Unicode")
    }

    pub(super) fn number(&self) -> Result<f64> {
        self.parse("must be a number")
    }

    pub(super) fn object(&self) -> Result<Object<'a>> {
        Object::at(&self.path, self.json().as_bytes())
    }

    /// Returns the fields of an object in their order.
    pub(super) fn members(&self) -> Result<Vec<(String, Self)>> {
        let object = Object { path: self.path.clone(), fields: self.parse("must be a JSON object")? };
        let member = |(name, raw): (&String, &&'a RawValue)| (name.clone(), Self { path: object.path_of(name), raw });
        let mut members: Vec<_> = object.fields.iter().map(member).collect();

        // The values are slices of one text.
        members.sort_by_key(|(_, field)| field.json().as_ptr());
        Ok(members)
    }

    pub(super) fn list(&self) -> Result<Vec<Self>> {
        let items = self.parse::<Vec<&RawValue>>("must be a list")?.into_iter().enumerate();
        Ok(items.map(|(index, raw)| Self { path: format!("{}[{index}]", self.path), raw }).collect())
    }

    pub(super) fn error(&self, problem: &str) -> Untranslatable {
        Untranslatable::new(&self.path, problem)
    }

    fn parse<T: Deserialize<'a>>(&self, problem: &str) -> Result<T> {
        serde_json::from_str(self.json()).map_err(|_| self.error(problem))
    }
}
