//! Hides secrets that clients have sent as label values.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Parts of label names that suggest a secret, without case and punctuation.
const SECRET_NAMES: [&str; 8] =
    ["apikey", "authorization", "cookie", "credential", "passw", "secret", "session", "token"];

/// The starts of Tollgate tokens, of common API keys and of JSON Web Tokens.
const CREDENTIAL_STARTS: [&str; 5] = ["tg_", "sk-", "sk_", "AIza", "eyJ"];

/// Shorter values are taken for ordinary words, such as the locale `sk-SK`.
const MIN_CREDENTIAL_BYTES: usize = 20;

/// Returns a label's value for display.
///
/// A recognizable credential is always hidden. A label with the name of a secret is hidden unless it selects a bucket
/// (`is_key`), because an operator needs such a value to read or reset the bucket.
pub fn redact(name: &str, value: &str, is_key: bool) -> String {
    if has_credential(value) {
        // A short hash distinguishes the buckets.
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        format!("(hidden {:06x})", hasher.finish() >> 40)
    } else if !is_key && names_secret(name) {
        "(hidden)".to_owned()
    } else {
        value.to_owned()
    }
}

fn has_credential(value: &str) -> bool {
    let is_scheme = |word: &str| word.eq_ignore_ascii_case("bearer") || word == "Basic";
    let is_credential = |word: &str| {
        word.len() >= MIN_CREDENTIAL_BYTES && CREDENTIAL_STARTS.iter().any(|start| word.starts_with(start))
    };
    let mut words = value.split(|char: char| !char.is_ascii_alphanumeric() && !matches!(char, '_' | '-'));
    value.len() >= MIN_CREDENTIAL_BYTES && (value.split(' ').next().is_some_and(is_scheme) || words.any(is_credential))
}

fn names_secret(name: &str) -> bool {
    // The label `token` holds the name of a token.
    let letters = name.replace(['_', '-', '.'], "").to_ascii_lowercase();
    name != "token" && SECRET_NAMES.iter().any(|part| letters.contains(part))
}
