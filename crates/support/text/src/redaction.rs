//! Hides secrets that clients have sent as label values.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Parts of label names that suggest a secret, without case and punctuation.
const SECRET_NAMES: [&str; 9] =
    ["apikey", "authorization", "cookie", "credential", "jwt", "passw", "secret", "session", "token"];

/// The starts of Tollgate tokens, of common API keys and of JSON Web Tokens.
const CREDENTIAL_STARTS: [&str; 12] =
    ["tg_", "sk-", "sk_", "ghp_", "gho_", "ghs_", "github_pat_", "gsk_", "hf_", "xox", "AIza", "eyJ"];

/// Shorter values are taken for ordinary words, such as the locale `sk-SK`.
const MIN_CREDENTIAL_BYTES: usize = 20;

/// A shorter value after an authentication scheme is taken for an ordinary word, as in `basic plan`.
const MIN_SCHEME_VALUE_BYTES: usize = 8;

/// Returns a label's value for display.
///
/// A recognizable credential is always hidden. A label with the name of a secret is hidden unless it selects a bucket
/// (`is_key`), because an operator needs such a value to read or reset the bucket.
pub fn redact(name: &str, value: &str, is_key: bool) -> String {
    if !is_key && is_secret(name, value) { "(hidden)".to_owned() } else { hide_credential(value).into_owned() }
}

/// Returns a value that selects a bucket, as every output may show it. A short hash distinguishes the hidden values.
pub fn hide_credential(value: &str) -> Cow<'_, str> {
    if !has_credential(value) {
        return value.into();
    }
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("(hidden {:06x})", hasher.finish() >> 40).into()
}

/// Returns whether a label's name or value suggests a secret.
pub fn is_secret(name: &str, value: &str) -> bool {
    names_secret(name) || has_credential(value)
}

fn has_credential(value: &str) -> bool {
    let is_scheme = |word: &str| ["bearer", "basic"].iter().any(|scheme| word.eq_ignore_ascii_case(scheme));
    let is_credential = |word: &str| {
        word.len() >= MIN_CREDENTIAL_BYTES && CREDENTIAL_STARTS.iter().any(|start| word.starts_with(start))
    };
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && !matches!(char, '_' | '-');
    let mut pair_names = value.rsplit('=').skip(1).filter_map(|before| before.rsplit(is_separator).next());

    value.split_once(' ').is_some_and(|(scheme, rest)| is_scheme(scheme) && rest.len() >= MIN_SCHEME_VALUE_BYTES)
        || value.split(is_separator).any(is_credential)
        || pair_names.any(names_secret)
}

fn names_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let words: Vec<_> = name.split(['_', '-', '.']).collect();
    let letters = words.concat();

    // `auth` must be a whole word, because of `author`.
    words.contains(&"auth") || SECRET_NAMES.iter().any(|part| letters.contains(part))
}
