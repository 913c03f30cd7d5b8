//! The models that an API token may call.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use tollgate_limiter::Pattern;

use crate::CallBody;

/// The token label that lists the allowed models, separated by commas. A token without it may call every model.
pub const ALLOWED_MODELS_LABEL: &str = "allowed_models";

/// Returns whether `model` matches one of the comma-separated `patterns`, in which `*` matches any text.
pub fn allows_model(patterns: &str, model: &str) -> bool {
    patterns.split(',').map(str::trim).any(|pattern| !pattern.is_empty() && Pattern::new(pattern).matches(model))
}

/// Returns the models besides `model` that a request lets the provider call, each with its field. Anthropic's own choice of
/// fallbacks is named `default`.
pub fn other_models(body: &CallBody) -> Vec<(&'static str, String)> {
    let text = |json: &RawValue| serde_json::from_str::<String>(json.get()).ok();
    let model_of =
        |json: &RawValue| text(serde_json::from_str::<BTreeMap<String, &RawValue>>(json.get()).ok()?.get("model")?);

    let mut models = Vec::from_iter(body.field("fallbacks").map(|name| ("fallbacks", name)));
    for field in ["fallbacks", "models", "tools"] {
        let entries = body.field::<Vec<&RawValue>>(field).unwrap_or_default();
        let name = |entry| model_of(entry).or_else(|| text(entry).filter(|_| field != "tools"));
        models.extend(entries.into_iter().filter_map(name).map(|name| (field, name)));
    }
    models
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        for (patterns, model, expected) in [
            ("gpt-*", "gpt-4o", true),
            ("gpt-*", "chatgpt-4o", false),
            ("gpt-4o", "gpt-4o-mini", false),
            ("gpt-4o, claude-*", "claude-haiku-4-5", true),
            ("", "gpt-4o", false),
            ("gpt-4o,", "", false),
        ] {
            assert_eq!(allows_model(patterns, model), expected, "{patterns} {model}");
        }
    }
}
