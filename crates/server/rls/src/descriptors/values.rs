//! Interprets YAML values as the reference service does: `value: 007` matches `007`, and `shadow_mode: yes` is true.

use serde_json::Value as Json;
use tollgate_yaml::{Node, Value};

/// Returns the text of a scalar.
pub(super) fn text_of(node: &Node) -> Option<&str> {
    if let Value::Text(text) | Value::Unparsed(text) = &node.value { Some(text) } else { None }
}

/// Describes a value for an error.
pub(super) fn shown(node: &Node) -> &str {
    match &node.value {
        Value::List(_) => "[...]",
        Value::Map(_) => "{...}",
        _ => text_of(node).unwrap_or("null"),
    }
}

/// Resolves the types of scalars by YAML 1.1.
pub(super) fn to_json(node: &Node) -> Json {
    match &node.value {
        Value::Unparsed(text) => match text.as_str() {
            "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => true.into(),
            "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => false.into(),
            text => number(text).unwrap_or_else(|| text.into()),
        },
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => entries.iter().map(|(key, node)| (key.as_str(), to_json(node))).collect(),
        _ => text_of(node).into(),
    }
}

fn number(text: &str) -> Option<Json> {
    let digits = Some(text).filter(|text| !text.starts_with('_'))?.replace('_', "");
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)]
        .into_iter()
        .find_map(|(prefix, radix)| i64::from_str_radix(digits.strip_prefix(prefix)?, radix).ok());
    let integer = prefixed.filter(|_| !digits.get(1..).is_some_and(|rest| rest.contains(['+', '-'])));
    integer.map(Json::from).or_else(|| digits.parse().ok().and_then(serde_json::Number::from_f64).map(Json::Number))
}
