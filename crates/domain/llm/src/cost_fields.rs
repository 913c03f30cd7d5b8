//! Normalizes the request fields that determine a call's cost, so that Tollgate and the provider read the same values.
//!
//! Servers disagree on values such as `"max_tokens": "50"`: some coerce them, and some ignore the field.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::CallBodyError;

/// The raw JSON of each field of a form or of a provider's parameters.
pub(crate) type Fields = BTreeMap<String, Box<RawValue>>;

/// The fields that cap output tokens on some server. `n_predict` is llama.cpp's.
pub(crate) const CAPS: [&str; 4] = ["max_completion_tokens", "max_output_tokens", "max_tokens", "n_predict"];

/// The fields that multiply the output. `n_cmpl` is llama.cpp's.
const COUNTS: [&str; 4] = ["best_of", "n", "n_cmpl", "partial_images"];

const FLAGS: [&str; 3] = ["background", "store", "stream"];

/// Other fields that select the price, the input or the provider.
const SELECTORS: [&str; 11] = [
    "conversation",
    "input",
    "messages",
    "model",
    "previous_response_id",
    "prompt",
    "quality",
    "service_tier",
    "size",
    "stream_options",
    "tools",
];

/// Returns the cost field that a server may take `name` for. Go's JSON decoder ignores case, and form decoders strip
/// `[]`.
pub(crate) fn read_as(name: &str) -> Option<&'static str> {
    let mut name = Cow::Borrowed(name.trim_end_matches("[]"));
    if !name.is_ascii() {
        name = name.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect();
    }
    CAPS.iter().chain(&COUNTS).chain(&FLAGS).chain(&SELECTORS).copied().find(|known| known.eq_ignore_ascii_case(&name))
}

/// Rewrites a cap or count as an integer, and a flag as a boolean. Returns `None` if the field stays as it is.
pub(crate) fn normalized(name: &str, value: &RawValue) -> Result<Option<Box<RawValue>>, CallBodyError> {
    if SELECTORS.contains(&name) {
        return Ok(None);
    }
    let Some(known) = read_as(name) else { return Ok(None) };
    if known != name {
        return Err(CallBodyError::invalid(name, format!("must be spelled `{known}`")));
    }

    let is_flag = FLAGS.contains(&known);
    let is_normal = if is_flag { value.get().parse::<bool>().is_ok() } else { value.get().parse::<u32>().is_ok() };
    if is_normal || value.get() == "null" {
        return Ok(None);
    }

    let text = value.get().trim_matches('"').trim();
    let normal = if CAPS.contains(&known) {
        integer(text).map(Value::from).ok_or("must be an integer")
    } else if !is_flag {
        integer(text).filter(|count| *count >= 0).map(Value::from).ok_or("must be a non-negative integer")
    } else if known == "background" && matches!(text, "auto" | "opaque" | "transparent") {
        // Image requests use the name for the image's background.
        return Ok(None);
    } else {
        flag(text).map(Value::from).ok_or("must be true or false")
    };
    normal.map(|normal| Some(raw(&normal))).map_err(|problem| CallBodyError::invalid(name, problem))
}

/// Serializes a field's value.
pub(crate) fn raw(value: &Value) -> Box<RawValue> {
    to_raw_value(value).expect("a JSON value serializes")
}

fn integer(text: &str) -> Option<i64> {
    let whole = || text.parse::<f64>().ok().filter(|number| number.fract() == 0.0).map(|number| number as i64);
    text.parse().ok().or_else(whole)
}

fn flag(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "1" => Some(true),
        "false" | "False" | "0" => Some(false),
        _ => None,
    }
}
