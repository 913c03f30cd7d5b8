//! Reads YAML into a tree that keeps the text of scalars, so that `value: 007` matches `007`.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use serde_json::Value;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// Maximum nesting, with aliases expanded. It bounds the recursion over the tree.
const MAX_DEPTH: usize = 128;

/// Maximum size of a file with its aliases expanded: its text, and [`NODE_BYTES`] for each node.
const MAX_EXPANDED_BYTES: usize = 128 << 20;
const NODE_BYTES: usize = 64;

/// A YAML node. Aliases share their target.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// An unquoted scalar, whose type depends on its text.
    Plain(Rc<str>),
    /// A scalar that is always a string.
    Quoted(Rc<str>),
    List(Rc<[Node]>),
    /// The pairs in file order, followed by those that `<<` merges.
    Map(Rc<[(Node, Node)]>),
}

impl Node {
    pub(super) fn is_null(&self) -> bool {
        matches!(self, Self::Plain(text) if matches!(&**text, "" | "~" | "null" | "Null" | "NULL"))
    }

    /// Returns the text of a scalar.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Plain(text) | Self::Quoted(text) => Some(text),
            Self::List(_) | Self::Map(_) => None,
        }
    }

    /// Resolves the types of scalars by YAML 1.1, as the reference service does.
    pub(super) fn to_json(&self) -> Value {
        match self {
            Self::Plain(_) if self.is_null() => Value::Null,
            Self::Plain(text) => match &**text {
                "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => true.into(),
                "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => false.into(),
                text => number(text).unwrap_or_else(|| text.into()),
            },
            Self::Quoted(text) => (**text).into(),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(pairs) => pairs.iter().map(|(key, value)| (key.to_string(), value.to_json())).collect(),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain(text) | Self::Quoted(text) => text,
            Self::List(_) => "[...]",
            Self::Map(_) => "{...}",
        })
    }
}

fn number(text: &str) -> Option<Value> {
    let digits = Some(text).filter(|text| !text.starts_with('_'))?.replace('_', "");
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)]
        .into_iter()
        .find_map(|(prefix, radix)| i64::from_str_radix(digits.strip_prefix(prefix)?, radix).ok());
    let integer = prefixed.filter(|_| !digits.get(1..).is_some_and(|rest| rest.contains(['+', '-'])));
    integer.map(Value::from).or_else(|| digits.parse().ok().and_then(serde_json::Number::from_f64).map(Value::Number))
}

/// A complete node, with its size and height after aliases are expanded.
#[derive(Clone)]
struct Subtree {
    node: Node,
    bytes: usize,
    height: usize,
}

/// Parses the documents of a file, without the empty ones.
pub(super) fn documents(text: &str) -> Result<Vec<Node>, String> {
    // The anchor and the children of each unfinished collection.
    let mut open: Vec<(usize, Vec<Subtree>)> = Vec::new();
    let mut anchors: BTreeMap<usize, Subtree> = BTreeMap::new();
    let (mut documents, mut total_bytes) = (Vec::new(), 0);

    for event in Parser::new_from_str(text) {
        let (anchor, subtree) = match event.map_err(|error| error.to_string())?.0 {
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix() != "str");
                let bytes = NODE_BYTES + text.len();
                let node = if is_plain { Node::Plain(text.into()) } else { Node::Quoted(text.into()) };
                total_bytes += bytes;
                (anchor, Subtree { node, bytes, height: 0 })
            }
            Event::Alias(anchor) => {
                let target = anchors.get(&anchor).ok_or("an anchor contains itself")?;
                total_bytes += target.bytes;
                (0, target.clone())
            }
            Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) => {
                total_bytes += NODE_BYTES;
                open.push((anchor, Vec::new()));
                continue;
            }
            end @ (Event::SequenceEnd | Event::MappingEnd) => {
                let (anchor, children) = open.pop().expect("the parser balances its events");
                let bytes = NODE_BYTES + children.iter().map(|child| child.bytes).sum::<usize>();
                let height = 1 + children.iter().map(|child| child.height).max().unwrap_or(0);
                let nodes: Vec<_> = children.into_iter().map(|child| child.node).collect();
                let node = if matches!(end, Event::MappingEnd) { map(&nodes)? } else { Node::List(nodes.into()) };
                (anchor, Subtree { node, bytes, height })
            }
            _ => continue,
        };

        if open.len() + subtree.height > MAX_DEPTH {
            return Err(format!("nested more than {MAX_DEPTH} levels deep"));
        }
        if total_bytes > MAX_EXPANDED_BYTES {
            return Err("too large after aliases are expanded".to_owned());
        }
        if anchor != 0 {
            anchors.insert(anchor, subtree.clone());
        }
        match open.last_mut() {
            Some((_, siblings)) => siblings.push(subtree),
            None if subtree.node.is_null() => {}
            None => documents.push(subtree.node),
        }
    }
    Ok(documents)
}

/// Builds a map from alternating keys and values. Its own keys take precedence over merged ones.
fn map(nodes: &[Node]) -> Result<Node, String> {
    let (mut pairs, mut sources) = (Vec::new(), Vec::new());
    for [key, value] in nodes.as_chunks().0 {
        match (key, value) {
            (Node::Plain(key), Node::List(maps)) if &**key == "<<" => sources.extend(maps.iter()),
            (Node::Plain(key), _) if &**key == "<<" => sources.push(value),
            _ => pairs.push((key.clone(), value.clone())),
        }
    }
    for source in sources {
        let Node::Map(merged) = source else { return Err("`<<` requires a map or a list of maps".to_owned()) };
        for pair in merged.iter() {
            if pairs.iter().all(|(key, _)| key.text() != pair.0.text()) {
                pairs.push(pair.clone());
            }
        }
    }
    Ok(Node::Map(pairs.into()))
}
