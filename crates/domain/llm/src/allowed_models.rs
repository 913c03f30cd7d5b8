//! The models that an API token may call.

use tollgate_limiter::Pattern;

/// The token label that lists the allowed models, separated by commas. A token without it may call every model.
pub const ALLOWED_MODELS_LABEL: &str = "allowed_models";

/// Returns whether `model` matches one of the comma-separated `patterns`, in which `*` matches any text.
pub fn allows_model(patterns: &str, model: &str) -> bool {
    patterns.split(',').map(str::trim).any(|pattern| !pattern.is_empty() && Pattern::new(pattern).matches(model))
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
