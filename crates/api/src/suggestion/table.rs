//! Looks up the advice for a name.

use tollgate_text::words_of;

/// Names, separated by spaces, and the advice for each of them. Case and punctuation do not matter in a name.
pub(super) type Table = &'static [(&'static str, &'static str)];

pub(super) fn look_up(table: Table, written: &str) -> Option<String> {
    let entry = table.iter().find(|(names, _)| is_among(names, written));
    entry.map(|(_, advice)| (*advice).to_owned())
}

pub(super) fn is_among(names: &str, written: &str) -> bool {
    let written = compact(written);
    names.split(' ').any(|name| compact(name) == written)
}

pub(super) fn did_you_mean(name: &str) -> String {
    format!("did you mean `{name}`?")
}

/// Returns a name in lowercase and without punctuation.
pub(super) fn compact(name: &str) -> String {
    words_of(name).concat()
}
