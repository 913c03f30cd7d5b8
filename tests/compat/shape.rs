//! The fields and types of a body, without its values.

use serde_json::Value;

use crate::surface::Surface;

/// The shape of JSON, JSON Lines or server-sent events. Of CSV, it is the columns.
pub(crate) fn of_body(place: &str, body: &str) -> Surface {
    let mut surface = Surface::default();
    for (number, line) in body.lines().enumerate() {
        match serde_json::from_str(line.strip_prefix("data: ").unwrap_or(line)) {
            Ok(value) => add(&mut surface, &format!("{place} $"), &value),
            Err(_) if line.starts_with("event: ") || line.starts_with("data: ") => {
                surface.offer(format!("{place} {line}"))
            }
            Err(_) if number == 0 => line.split(',').for_each(|name| surface.offer(format!("{place} column {name}"))),
            Err(_) => {}
        }
    }
    surface
}

/// The names of the top-level fields of a JSON object.
pub(crate) fn of_top_level(place: &str, body: &str) -> Surface {
    let mut surface = Surface::default();
    let value: Value = serde_json::from_str(body).unwrap_or_default();
    value.as_object().into_iter().flatten().for_each(|(name, _)| surface.offer(format!("{place} $.{name}")));
    surface
}

fn add(surface: &mut Surface, place: &str, value: &Value) {
    surface.offer(place);
    let kind = match value {
        // A field that was null may have any type.
        Value::Null => return,
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(elements) => {
            elements.iter().for_each(|element| add(surface, &format!("{place}[]"), element));
            "an array"
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| add(surface, &format!("{place}.{name}"), field));
            "an object"
        }
    };
    surface.offer(format!("{place} is {kind}"));
}
