//! Parses JSON log lines.

use serde_json::{Map, Value};

use super::fields::Fields;
use super::log_line::LineProblem;

/// Fields with longer names are ignored. All recognized names are shorter.
const MAX_NAME_BYTES: usize = 32;

/// Returns the line's JSON object, skipping any log collector prefix. Text lines do not match, because their quoted
/// request precedes any brace.
pub(super) fn object(line: &str) -> Option<&str> {
    let (before, _) = line.split_once('"')?;
    Some(&line[before.trim_end().strip_suffix('{')?.len()..])
}

/// Parses a line into flattened fields.
pub(super) fn fields(line: &str) -> Result<Fields, LineProblem> {
    let object = serde_json::from_str(object(line).unwrap_or(line)).map_err(|_| LineProblem::NoJson)?;
    let mut fields = Fields::default();
    flatten("", &object, &mut fields);
    Ok(fields)
}

fn flatten(parent: &str, object: &Map<String, Value>, fields: &mut Fields) {
    for (name, value) in object.iter().filter(|(name, _)| parent.len() + name.len() <= MAX_NAME_BYTES) {
        let name = format!("{parent}{name}");

        // Caddy has a list for each header.
        match value.get(0).unwrap_or(value) {
            Value::Object(nested) => flatten(&(name + "."), nested, fields),
            Value::String(text) => drop(fields.0.insert(name, text.replace('\\', r"\\"))),
            Value::Number(number) => drop(fields.0.insert(name, number.to_string())),
            Value::Null | Value::Bool(_) | Value::Array(_) => {}
        }
    }
}
