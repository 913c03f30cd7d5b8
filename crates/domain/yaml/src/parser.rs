//! Parses YAML into a tree.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::{Error, Location, MessageFormatter, NonFiniteFloatPolicy, Options, Spanned, UserMessageFormatter};

use crate::error::{Place, SourceError};
use crate::node::{Node, Value};
use crate::quoting;

/// Maximum nesting depth, which bounds stack use. The configuration needs six levels, and Envoy's rules need two for
/// each descriptor.
const MAX_DEPTH: usize = 32;
/// Maximum number of values after alias expansion: three times as many as the largest configuration has without aliases.
const MAX_NODES: usize = 1_000_000;
/// Maximum number of values that aliases may repeat, so that a small file cannot expand to a huge tree.
const MAX_REPEATED: usize = 500_000;

/// An `f64` represents every integer up to 2⁵³ exactly.
const TWO_POW_53: f64 = 9_007_199_254_740_992.0;

/// A YAML parse error.
pub(crate) struct SyntaxError {
    /// Line and column, counted from 1, if they are known.
    position: Option<(u64, u64)>,
    /// A one-line description that includes no input values.
    pub(crate) problem: String,
}

impl SyntaxError {
    fn in_file(self, file: &Arc<PathBuf>) -> SourceError {
        SourceError::new(Place::of_file(file, self.position), self.problem)
    }
}

/// Parses the text of a file. An empty document becomes an empty map.
///
/// # Errors
/// Fails on invalid YAML, custom tags, duplicate keys and excessive alias expansion.
pub fn read_file(file: &Arc<PathBuf>, text: &str) -> Result<Node, SourceError> {
    let builder = Builder { place: &|position| Place::of_file(file, Some(position)), source: None };
    let root = parse(text, |text| serde_saphyr::from_str_with_options(text, options()));
    Ok(match builder.element(root.map_err(|error| error.in_file(file))?) {
        Node { place, value: Value::Null } => Node::empty(place),
        node => node,
    })
}

/// Parses the documents of a file in another program's format, and omits the empty ones.
///
/// That program decides what a scalar means. An unquoted number or boolean, including `yes` and `off`, therefore becomes
/// [`Value::Unparsed`] with its text as written, so that `007` differs from `7`.
///
/// # Errors
/// Fails like [`read_file`].
pub fn read_documents(file: &Arc<PathBuf>, text: &str) -> Result<Vec<Node>, SourceError> {
    // The parser's offsets start after a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let mut options = options();
    options.strict_booleans = false;
    options.non_finite_float_policy = NonFiniteFloatPolicy::PassThrough;

    let builder = Builder { place: &|position| Place::of_file(file, Some(position)), source: Some(text) };
    let roots = parse(text, |text| serde_saphyr::from_multiple_with_options(text, options));
    Ok(roots.map_err(|error| error.in_file(file))?.into_iter().map(|root| builder.element(root)).collect())
}

/// Parses the YAML value of a variable or flag. Every node gets the location `place`.
///
/// # Errors
/// Fails like [`read_file`].
pub(crate) fn read_value(place: &Place, text: &str) -> Result<Node, SyntaxError> {
    let root = parse(text, |text| serde_saphyr::from_str_with_options(text, options()))?;
    Ok(Builder { place: &|_| place.clone(), source: None }.element(root))
}

fn parse<T>(text: &str, deserialize: impl FnOnce(&str) -> Result<T, Error>) -> Result<T, SyntaxError> {
    if let Some(position) = quoting::find_tag(text) {
        return Err(SyntaxError { position: Some(position), problem: quoting::TAG.to_owned() });
    }
    deserialize(text).map_err(|error| {
        let position = error.location().map(position_of);
        let advice = position.and_then(|(line, _)| quoting::advice(text, line));
        SyntaxError { position, problem: problem_of(&error, advice) }
    })
}

/// Describes an error. The advice applies only to a syntax error.
fn problem_of(error: &Error, advice: Option<&str>) -> String {
    match error.without_snippet() {
        Error::DuplicateMappingKey { .. } => "duplicate key".to_owned(),
        Error::Budget { .. } => "is too large or nested too deeply".to_owned(),
        Error::AliasError { error, .. } => problem_of(error, advice),
        Error::AliasReplayLimitExceeded { .. } => "exceeds the alias expansion limit".to_owned(),
        other => {
            let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
            format!("is not valid YAML: {}{advice}", UserMessageFormatter.format_message(other))
        }
    }
}

fn options() -> Options {
    serde_saphyr::options! {
        // The bounds on nodes and repetitions suffice, and the others would reject a file that reuses one anchor often.
        budget: serde_saphyr::budget! {
            max_depth: MAX_DEPTH,
            max_nodes: MAX_NODES,
            max_events: 2 * MAX_NODES,
            max_documents: MAX_NODES,
            max_aliases: MAX_REPEATED,
            max_merge_keys: MAX_REPEATED,
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_REPEATED },
        strict_booleans: true,
        with_snippet: false,
    }
}

fn position_of(location: Location) -> (u64, u64) {
    (location.line().max(1), location.column().max(1))
}

/// A value as the parser sees it.
enum Raw {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(String),
    List(Vec<Spanned<Raw>>),
    Map(Vec<(Spanned<String>, Spanned<Raw>)>),
}

/// Converts the parser's values to nodes.
struct Builder<'a> {
    /// Returns the place of a line and column.
    place: &'a dyn Fn((u64, u64)) -> Place,
    /// The parsed text, if numbers and booleans keep their spelling.
    source: Option<&'a str>,
}

impl Builder<'_> {
    /// Converts a value that has no key. An alias is located at its use, not at its anchor, because that is the line to
    /// fix.
    fn element(&self, raw: Spanned<Raw>) -> Node {
        self.node(raw.referenced, raw)
    }

    fn node(&self, location: Location, raw: Spanned<Raw>) -> Node {
        let value = match raw.value {
            Raw::Null => Value::Null,
            Raw::Bool(value) => self.scalar(raw.defined, Value::Bool(value)),
            Raw::Unsigned(number) => self.scalar(raw.defined, Value::Unsigned(number)),
            Raw::Signed(number) => self.scalar(raw.defined, Value::Signed(number)),
            Raw::Float(number) => self.scalar(raw.defined, Value::Float(number)),
            Raw::Text(text) => Value::Text(text),
            Raw::List(elements) => Value::List(elements.into_iter().map(|raw| self.element(raw)).collect()),
            Raw::Map(entries) => {
                Value::Map(entries.into_iter().map(|(key, raw)| (key.value, self.node(key.referenced, raw))).collect())
            }
        };
        Node { place: (self.place)(position_of(location)), value }
    }

    fn scalar(&self, defined: Location, typed: Value) -> Value {
        let written = || {
            let rest = self.source?.get(usize::try_from(defined.span().byte_offset()?).ok()?..)?;
            rest.get(..usize::try_from(defined.span().byte_len()?).ok()?)
        };
        written().map_or(typed, |text| Value::Unparsed(text.to_owned()))
    }
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Raw, E> {
        Ok(Raw::Bool(value))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Raw, E> {
        Ok(Raw::Unsigned(number))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Raw, E> {
        Ok(u64::try_from(number).map_or(Raw::Signed(number), Raw::Unsigned))
    }

    fn visit_u128<E: de::Error>(self, number: u128) -> Result<Raw, E> {
        Ok(Raw::Float(number as f64))
    }

    fn visit_i128<E: de::Error>(self, number: i128) -> Result<Raw, E> {
        Ok(Raw::Float(number as f64))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Raw, E> {
        // Accept notation such as 1e6 for integers.
        let is_whole = (0.0..TWO_POW_53).contains(&number) && number.fract() == 0.0;
        Ok(if is_whole { Raw::Unsigned(number as u64) } else { Raw::Float(number) })
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Raw, E> {
        Ok(Raw::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Raw, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element()? {
            list.push(element);
        }
        Ok(Raw::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Raw, A::Error> {
        let mut map = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            map.push(entry);
        }
        Ok(Raw::Map(map))
    }
}
