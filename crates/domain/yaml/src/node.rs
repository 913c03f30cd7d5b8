//! An untyped tree that records the source location of each value.

use std::mem::discriminant;

use tollgate_api::FieldError;

use crate::error::{Place, SourceError};
use crate::parser;

/// The ending of a key whose value names the file that holds the setting.
pub const FILE_SUFFIX: &str = "_file";

/// A value and its source location.
#[derive(Clone, Debug)]
pub struct Node {
    /// The location of the key, or of the value if it has no key.
    pub place: Place,
    /// The value.
    pub value: Value,
}

/// An untyped value.
#[derive(Clone, Debug)]
pub enum Value {
    /// An empty value: `key:` or `key: null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An integer that is not negative.
    Unsigned(u64),
    /// A negative integer.
    Signed(i64),
    /// Any other number.
    Float(f64),
    /// A string.
    Text(String),
    /// The raw value of a variable or flag, or a scalar from [`read_documents`](crate::read_documents). The target type
    /// determines whether it is parsed as YAML.
    Unparsed(String),
    /// Elements in source order.
    List(Vec<Node>),
    /// Entries in source order, with unique keys.
    Map(Vec<(String, Node)>),
}

impl Node {
    /// Creates an empty map.
    pub fn empty(place: Place) -> Self {
        Self { place, value: Value::Map(Vec::new()) }
    }

    /// Wraps the raw value of a variable or flag.
    pub fn unparsed(place: Place, text: impl Into<String>) -> Self {
        Self { place, value: Value::Unparsed(text.into()) }
    }

    /// The value of `key`, if this is a map that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(entries) = &self.value else { return None };
        entries.iter().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    /// The value at `path`, if there is one.
    pub fn at(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |node, key| node.get(key))
    }

    /// Sets the value at `path`, creating missing parent maps.
    ///
    /// A key and its `_file` variant are one setting, so either overrides the other from a lower layer.
    ///
    /// # Errors
    /// Fails if a parent is not a map, because replacing it would silently discard a value.
    pub fn set(&mut self, path: &[&str], node: Self) -> Result<(), FieldError> {
        let Some((key, rest)) = path.split_first() else {
            *self = node;
            return Ok(());
        };

        self.parse();
        let Value::Map(entries) = &mut self.value else {
            return Err(FieldError::new("", format!("must be a map, because {} sets one of its keys", node.place)));
        };

        // An option can be written in two ways, as `url` and `url_file`: the later source replaces both.
        if rest.is_empty() {
            entries.retain(|(name, other)| !(are_alternatives(name, key) && other.yields_to(&node)));
        }

        let index = entries.iter().position(|(name, _)| name == key).unwrap_or_else(|| {
            entries.push(((*key).to_owned(), Self::empty(node.place.clone())));
            entries.len() - 1
        });

        entries[index].1.set(rest, node).map_err(|error| error.within(key))
    }

    /// Expands the shorthand `section: VALUE` to `section: {key: VALUE}`, so that later layers can set other keys.
    ///
    /// # Errors
    /// Fails like [`Node::set`].
    pub fn expand(&mut self, section: &str, key: &str) -> Result<(), FieldError> {
        if self.get(section).is_none_or(|node| matches!(node.value, Value::Map(_) | Value::Null)) {
            return Ok(());
        }
        let value = self.take(&[section]).expect("the section exists");
        self.set(&[section, key], value)
    }

    /// Removes and returns the value at `path`.
    pub fn take(&mut self, path: &[&str]) -> Option<Self> {
        let (key, rest) = path.split_first()?;
        self.parse();
        let Value::Map(entries) = &mut self.value else { return None };
        let index = entries.iter().position(|(name, _)| name == key)?;
        if rest.is_empty() { Some(entries.remove(index).1) } else { entries[index].1.take(rest) }
    }

    /// The elements of the list at `key`; none if there is no list.
    pub fn elements_of(&mut self, key: &str) -> &mut [Self] {
        let Value::Map(entries) = &mut self.value else { return &mut [] };
        let Some((_, node)) = entries.iter_mut().find(|(name, _)| name == key) else { return &mut [] };
        if let Value::Unparsed(text) = &node.value
            && let Ok(parsed) = parser::read_value(&node.place, text)
        {
            *node = parsed;
        }
        if let Value::List(elements) = &mut node.value { elements } else { &mut [] }
    }

    /// Parses a raw value in place if it is a YAML map, so that its keys can be accessed.
    fn parse(&mut self) {
        if let Value::Unparsed(text) = &self.value
            && let Ok(parsed) = parser::read_value(&self.place, text)
            && let Value::Map(_) = parsed.value
        {
            *self = parsed;
        }
    }

    /// True if this value comes from a lower layer than `node`.
    fn yields_to(&self, node: &Self) -> bool {
        discriminant(&self.place) != discriminant(&node.place)
    }

    /// Adds the location of its field to an error.
    pub fn locate(&self, error: FieldError) -> SourceError {
        SourceError::of_key(self.place_of(&error.field).clone(), error)
    }

    /// Returns the location of the value at `path`, such as `limits[2].rate`, or of its nearest existing ancestor.
    pub fn place_of(&self, path: &str) -> &Place {
        let below = match &self.value {
            Value::Map(entries) => {
                let fitting = entries.iter().filter_map(|(key, node)| Some((node, below_key(path, key)?)));

                // Keys can contain dots, so prefer the longest match: `a.b` over `a`.
                fitting.min_by_key(|(_, rest)| rest.len())
            }
            Value::List(elements) => below_index(path).and_then(|(index, rest)| Some((elements.get(index)?, rest))),
            _ => None,
        };
        below.map_or(&self.place, |(node, rest)| node.place_of(rest))
    }
}

/// True if one key is the `_file` variant of the other.
fn are_alternatives(left: &str, right: &str) -> bool {
    left.strip_suffix(FILE_SUFFIX) == Some(right) || right.strip_suffix(FILE_SUFFIX) == Some(left)
}

/// The rest of `path` after `key`, if the path begins with that whole key.
fn below_key<'a>(path: &'a str, key: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(key)?;
    rest.strip_prefix('.').or((rest.is_empty() || rest.starts_with('[')).then_some(rest))
}

/// Splits `path` into its leading list index and the rest.
fn below_index(path: &str) -> Option<(usize, &str)> {
    let (index, rest) = path.strip_prefix('[')?.split_once(']')?;
    Some((index.parse().ok()?, rest.strip_prefix('.').unwrap_or(rest)))
}
