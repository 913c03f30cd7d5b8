//! Suggests what the author of an unknown key or word meant, for the configuration file and for limits in the API.
//!
//! Meaning comes before spelling: the name that looks most like `requests_per_second` is 60 times too strict. The
//! tables therefore list what people remember from nginx, Envoy, Kong and express-rate-limit, and only a slip of the
//! finger counts as a typo. Advice never repeats what was written.

mod limit_keys;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod words;

use table::{compact, did_you_mean, look_up};
use tollgate_text::nearest;

/// The kind of map that has an unknown key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Section {
    /// The top level of the configuration file.
    Top,
    /// A limit, in a file or in the API.
    Limit,
    /// An entry of `rate_limits`.
    Tier,
    /// Any other map.
    Other,
}

impl Section {
    /// Recognizes a map by its keys, which are all that serde reports about it.
    fn of(known: &[&str]) -> Self {
        match (known.contains(&"requests_per_minute"), known.contains(&"algorithm")) {
            (true, true) => Self::Limit,
            (true, false) => Self::Tier,
            (false, _) if known.contains(&"rate_limits") => Self::Top,
            (false, _) => Self::Other,
        }
    }
}

/// Returns advice for the key `written` in a map that accepts the keys `known`.
pub fn for_key(written: &str, known: &[&str]) -> Option<String> {
    if let Some(advice) = for_punctuation(written) {
        return Some(advice.to_owned());
    }
    let typo = || nearest(written, known.iter().copied()).map(did_you_mean);
    if known.iter().any(|key| compact(key) == compact(written)) {
        return typo();
    }

    match Section::of(known) {
        Section::Top => {
            look_up(settings::TOP_LEVEL, written).or_else(typo).or_else(|| limit_keys::outside_a_limit(written))
        }
        Section::Limit => look_up(limit_keys::KEYS, written).or_else(typo).or_else(|| limit_keys::for_ratio(written)),
        Section::Tier => limit_keys::in_a_tier(written, typo()),
        Section::Other => settings::in_a_section(written, known).or_else(typo),
    }
}

/// Returns advice for the value `written` of a key that accepts the words `known`.
pub fn for_word(written: &str, known: &[&str]) -> Option<String> {
    let table = words::TABLES.iter().find(|(words, _)| words.iter().all(|word| known.contains(word)));
    table
        .and_then(|(_, table)| look_up(table, written))
        .or_else(|| nearest(written, known.iter().copied()).map(did_you_mean))
}

/// Adds advice to serde's message about an unknown word, or an unknown key of a limit. Returns `None` if it has none.
pub(crate) fn improve(message: &str) -> Option<String> {
    // The written name can contain anything, whereas the list after it is ours.
    let (start, list) = message.rsplit_once("`, expected ")?;
    let known: Vec<_> = list.split('`').skip(1).step_by(2).collect();
    let (expected, position) = list.split_at(list.rfind('`')? + 1);

    if let Some(key) = start.strip_prefix("unknown field `") {
        let advice = matches!(Section::of(&known), Section::Limit | Section::Tier).then(|| for_key(key, &known))??;
        return Some(format!("{start}`{position}: {advice}"));
    }
    let word = start.strip_prefix("unknown variant `")?;
    Some(format!("{start}`, expected {expected}{position}: {}", for_word(word, &known)?))
}

/// Recognizes text that became a key only because of YAML's punctuation.
fn for_punctuation(written: &str) -> Option<&'static str> {
    if written.contains([':', '=']) {
        return Some("separate a key from its value with a colon and a space");
    }
    let ends_a_number = written.bytes().take_while(u8::is_ascii_digit).count() == 3;
    ends_a_number.then_some("a comma ends a value here, so write numbers without one")
}
