//! Sanitizes and truncates untrusted text for display.

/// Marks truncated text.
const CUT: char = '…';

/// Replaces control characters and bidirectional marks, which can disguise text, with spaces. Removing them instead
/// could join unrelated text.
pub(super) fn printable(text: &str) -> String {
    text.chars().map(|character| if is_shown(character) { character } else { ' ' }).collect()
}

/// Sanitizes text, collapses its whitespace and truncates it to `most` characters.
pub(super) fn one_line(text: &str, most: usize) -> String {
    let words: Vec<_> = printable(text).split_whitespace().map(str::to_owned).collect();
    cut(&words.join(" "), most)
}

/// Truncates text to `most` characters. Truncated text ends with an ellipsis.
pub(super) fn cut(text: &str, most: usize) -> String {
    if text.chars().nth(most).is_none() {
        return text.to_owned();
    }
    text.chars().take(most.saturating_sub(1)).chain([CUT]).collect()
}

fn is_shown(character: char) -> bool {
    let turns = matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let breaks = matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}');
    !(character.is_control() || turns || breaks)
}
