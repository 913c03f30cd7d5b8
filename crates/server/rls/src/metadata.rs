//! Builds the dynamic metadata of a response.

use prost_types::value::Kind;
use prost_types::{ListValue, Struct};
use serde_json::{Map, Value, json};

use crate::descriptors::{Rule, TimeUnit};
use crate::messages::{Descriptor, RateLimitRequest};

/// Describes the request, and merges the metadata of the rules that it `passed`.
pub(crate) fn of<'a>(request: &RateLimitRequest, passed: impl Iterator<Item = &'a Rule>) -> Struct {
    let mut merged = Map::new();
    passed.for_each(|rule| merge(&mut merged, &rule.metadata));

    let mut fields = Map::new();
    fields.insert("domain".to_owned(), String::from_utf8_lossy(&request.domain).into());
    fields.insert("descriptors".to_owned(), request.descriptors.iter().map(describe).collect());
    if request.hits_addend != 0 {
        fields.insert("hitsAddend".to_owned(), request.hits_addend.into());
    }
    if !merged.is_empty() {
        fields.insert("metadata".to_owned(), merged.into());
    }
    from_json(fields)
}

fn describe(descriptor: &Descriptor) -> Value {
    let text = String::from_utf8_lossy;
    let entries = descriptor.entries.iter().map(|entry| format!("{}={}", text(&entry.key), text(&entry.value)));
    let mut fields = json!({"entries": entries.collect::<Value>()});
    if let Some(limit) = &descriptor.limit {
        let unit = TimeUnit::from_number(limit.unit).map_or("UNKNOWN", TimeUnit::name);
        fields["limit"] = format!("requests_per_unit:{} unit:{unit}", limit.requests_per_unit).into();
    }
    if let Some(hits) = descriptor.hits_addend {
        fields["hitsAddend"] = hits.into();
    }
    fields
}

/// Merges maps recursively. In any other conflict the earlier value wins.
fn merge(earlier: &mut Map<String, Value>, later: &Map<String, Value>) {
    for (key, value) in later {
        match (earlier.get_mut(key), value) {
            (Some(Value::Object(earlier)), Value::Object(later)) => merge(earlier, later),
            (Some(_), _) => {}
            (None, _) => drop(earlier.insert(key.clone(), value.clone())),
        }
    }
}

fn from_json(fields: Map<String, Value>) -> Struct {
    let mut object = Struct::default();
    object.fields.extend(fields.into_iter().map(|(key, value)| (key, value_from_json(value))));
    object
}

fn value_from_json(value: Value) -> prost_types::Value {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(flag) => Kind::BoolValue(flag),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => Kind::StringValue(text),
        Value::Array(items) => Kind::ListValue(ListValue { values: items.into_iter().map(value_from_json).collect() }),
        Value::Object(fields) => Kind::StructValue(from_json(fields)),
    };
    kind.into()
}

pub(crate) fn to_json(object: &Struct) -> Value {
    object.fields.iter().map(|(key, value)| (key, value_to_json(value))).collect()
}

fn value_to_json(value: &prost_types::Value) -> Value {
    match &value.kind {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::BoolValue(flag)) => (*flag).into(),
        // The JSON mapping prints whole numbers without a fraction.
        Some(Kind::NumberValue(number)) if *number as i64 as f64 == *number => (*number as i64).into(),
        Some(Kind::NumberValue(number)) => (*number).into(),
        Some(Kind::StringValue(text)) => text.as_str().into(),
        Some(Kind::ListValue(list)) => list.values.iter().map(value_to_json).collect(),
        Some(Kind::StructValue(object)) => to_json(object),
    }
}
