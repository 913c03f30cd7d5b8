//! Streams the list in a JSON document that may be too large for memory.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, Read};

use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::MAX_RECORD_BYTES;
use crate::error::{InputError, quoted};
use crate::row::MAX_COLUMNS;

/// Maximum size of the batch settings. Parsing can multiply their memory use.
const MAX_SETTINGS_BYTES: usize = 1 << 20;

/// Size of the parser's buffer, by which the size limits are inexact.
const BUFFER_BYTES: usize = 8 << 10;

/// The members of a JSON object, in order and unchanged. At most 1,024.
#[derive(Debug, Default)]
pub struct Members(pub Vec<(String, Box<RawValue>)>);

impl Members {
    /// Returns the object as JSON text.
    pub fn to_json(&self) -> String {
        let members = self.0.iter().map(|(name, value)| format!("{}:{value}", serde_json::Value::from(name.as_str())));
        format!("{{{}}}", members.collect::<Vec<_>>().join(","))
    }

    fn push<E: de::Error>(&mut self, name: String, value: Box<RawValue>) -> Result<(), E> {
        if self.0.len() == MAX_COLUMNS {
            return Err(E::custom(format!("an object has more than {MAX_COLUMNS} fields")));
        }
        if self.0.iter().any(|(other, _)| *other == name) {
            return Err(E::custom(format!("duplicate field {}", quoted(&name))));
        }
        self.0.push((name, value));
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry()? {
            self.push::<A::Error>(name, value)?;
        }
        Ok(self)
    }
}

/// Passes each element of an array, or of an object's field `list`, to `take`. Returns the object's other fields.
///
/// # Errors
/// Fails if the JSON is invalid, has no such list or has an oversized part, or if `take` fails.
pub fn read_document(
    reader: &mut dyn Read,
    list: &'static str,
    take: &mut dyn FnMut(Box<RawValue>) -> Result<(), InputError>,
) -> Result<Members, InputError> {
    let bytes_left = Cell::new(MAX_SETTINGS_BYTES);
    let reader = BufReader::with_capacity(BUFFER_BYTES, BoundedReader { reader, bytes_left: &bytes_left });
    let mut deserializer = serde_json::Deserializer::from_reader(reader);
    let mut elements = Elements { bytes_left: &bytes_left, take, failure: None };
    let parsed = deserializer.deserialize_any(Root { list, elements: &mut elements });
    let parsed = parsed.and_then(|members| deserializer.end().map(|()| members));
    match (parsed, elements.failure) {
        (_, Some(failure)) => Err(failure),
        (Ok(members), None) => members.ok_or_else(|| InputError::invalid(list, "is missing")),
        (Err(error), None) if error.is_io() => Err(io::Error::from(error).into()),
        (Err(error), None) => Err(InputError::Json(error)),
    }
}

/// A reader that fails when the current part of the document exceeds its size limit.
struct BoundedReader<'a> {
    reader: &'a mut dyn Read,
    bytes_left: &'a Cell<usize>,
}

impl Read for BoundedReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.bytes_left.get() == 0 {
            let (message, settings) = (MAX_RECORD_BYTES >> 20, MAX_SETTINGS_BYTES >> 20);
            let problem = format!("a message exceeds {message} MiB, or the batch settings exceed {settings} MiB");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
        }
        let read = self.reader.read(bytes)?;
        self.bytes_left.set(self.bytes_left.get().saturating_sub(read));
        Ok(read)
    }
}

/// Visits a document. Returns `None` if the list is missing.
struct Root<'a, 'b> {
    list: &'static str,
    elements: &'a mut Elements<'b>,
}

impl<'de> Visitor<'de> for Root<'_, '_> {
    type Value = Option<Members>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an object with `{}`", self.list)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<Self::Value, A::Error> {
        self.elements.visit_seq(elements).map(|()| Some(Members::default()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut members, mut has_list) = (Members::default(), false);
        while let Some(name) = map.next_key::<String>()? {
            if name != self.list {
                members.push::<A::Error>(name, map.next_value()?)?;
            } else if std::mem::replace(&mut has_list, true) {
                return Err(de::Error::duplicate_field(self.list));
            } else {
                map.next_value_seed(&mut *self.elements)?;
            }
        }
        Ok(has_list.then_some(members))
    }
}

/// Visits the list. Each element has its own size limit.
struct Elements<'a> {
    bytes_left: &'a Cell<usize>,
    take: &'a mut dyn FnMut(Box<RawValue>) -> Result<(), InputError>,
    /// The callback's error, which cannot pass through the parser.
    failure: Option<InputError>,
}

impl<'de> DeserializeSeed<'de> for &mut Elements<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for &mut Elements<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of messages")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.bytes_left.set(MAX_RECORD_BYTES);
        while let Some(element) = elements.next_element()? {
            if let Err(failure) = (self.take)(element) {
                return Err(de::Error::custom(self.failure.insert(failure)));
            }
            self.bytes_left.set(MAX_RECORD_BYTES);
        }
        self.bytes_left.set(MAX_SETTINGS_BYTES);
        Ok(())
    }
}
