//! Adapts JSON schemas to the subsets that each provider enforces.

use std::collections::BTreeSet;

use serde_json::Value;

use super::error::Result;
use super::reader::Field;
use super::writer::Json;

/// Each level parses its text again.
const MAX_DEPTH: usize = 32;

/// Far more than a provider compiles.
const MAX_BYTES: usize = 256 << 10;

/// The string formats that Anthropic enforces.
const FORMATS: [&str; 10] =
    ["date", "date-time", "duration", "email", "hostname", "ipv4", "ipv6", "time", "uri", "uuid"];

/// Rewrites a schema for Anthropic. Constraints that it would reject, such as `minimum`, move into the description.
pub(super) fn for_anthropic(schema: &Field<'_>, description: String) -> Result<Json> {
    adapt(schema, description, 0)
}

fn adapt(schema: &Field<'_>, mut description: String, depth: usize) -> Result<Json> {
    if depth > MAX_DEPTH || schema.json().len() > MAX_BYTES {
        return Err(schema.error("is too large or nested too deeply"));
    }
    let inner = |field: &Field<'_>| adapt(field, String::new(), depth + 1);
    let members = schema.members()?;
    let has_properties = members.iter().any(|(name, _)| name == "properties");
    let is_closed = members.iter().any(|(name, value)| name == "additionalProperties" && value.json() == "false");
    let (mut kept, mut hints, mut is_object) = (Vec::new(), Vec::new(), has_properties);
    for (name, value) in members {
        is_object |= name == "type" && value.json().contains("\"object\"");
        match name.as_str() {
            "$schema" | "additionalProperties" => {}
            "description" => description = [description, value.string()?].join("\n").trim().to_owned(),
            "$defs" | "definitions" | "properties" => {
                let named = value.members()?.into_iter().map(|(name, field)| Ok((name, inner(&field)?)));
                kept.push((name, Json::members(named.collect::<Result<_>>()?)));
            }
            "allOf" | "anyOf" | "oneOf" => {
                let variants = value.list()?.iter().map(inner).collect::<Result<Vec<_>>>()?;
                kept.push((name.replace("oneOf", "anyOf"), variants.into()));
            }
            "items" => kept.push((name, inner(&value)?)),
            "$ref" | "const" | "enum" | "required" | "title" | "type" => kept.push((name, value.into())),
            "format" if FORMATS.contains(&value.string()?.as_str()) => kept.push((name, value.into())),
            "minItems" if matches!(value.json(), "0" | "1") => kept.push((name, value.into())),
            _ => hints.push(format!("{name}: {}", value.json())),
        }
    }

    if is_object && !has_properties && !is_closed {
        return Err(schema.error("must list its `properties` for Anthropic"));
    }
    if !hints.is_empty() {
        description = format!("{description}\n({})", hints.join(", ")).trim().to_owned();
    }
    kept.extend((!description.is_empty()).then(|| ("description".to_owned(), description.into())));
    kept.extend(is_object.then(|| ("additionalProperties".to_owned(), false.into())));
    Ok(Json::members(kept))
}

/// Returns whether OpenAI's strict mode accepts a schema. It needs closed objects without optional properties, a type
/// for every value, and references without siblings.
pub(super) fn is_strict_for_openai(schema: &Field<'_>) -> bool {
    schema.json().len() <= MAX_BYTES
        && schema.json().parse().is_ok_and(|schema: Value| schema["type"] == "object" && is_strict(&schema))
}

fn is_strict(schema: &Value) -> bool {
    let named = |name: &str| schema[name].as_object().into_iter().flatten();
    let required: BTreeSet<_> = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let is_object = schema["type"] == "object" || schema["properties"].is_object();
    let is_closed = schema["additionalProperties"] == false
        && named("properties").all(|(name, _)| required.contains(name.as_str()));
    let is_reference = schema["$ref"].is_string() && schema.as_object().is_some_and(|fields| fields.len() == 1);
    let is_typed = schema["$ref"].is_null() && !(schema["type"].is_null() && schema["anyOf"].is_null());
    let has_format = schema["format"].as_str().is_none_or(|format| format != "uri" && FORMATS.contains(&format));

    let parts = ["$defs", "definitions", "properties"].into_iter().flat_map(named).map(|(_, part)| part);
    let mut parts = parts.chain(schema["anyOf"].as_array().into_iter().flatten()).chain(schema.get("items"));
    (is_closed || !is_object)
        && (is_reference || is_typed)
        && has_format
        && schema["allOf"].is_null()
        && schema["oneOf"].is_null()
        && parts.all(is_strict)
}
