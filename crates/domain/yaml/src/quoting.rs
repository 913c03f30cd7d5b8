//! Recognizes values that lack quotes, and that YAML therefore reads as its own syntax.

use serde_saphyr::granit_parser::{Event, Parser};

/// The advice for a value that starts with `!`. The parser would drop that, so `! 192.0.2.1` would mean its opposite.
pub(crate) const TAG: &str = "YAML reads an unquoted `!` as a tag, and tags are not supported. To exempt requests from \
                              a limit, use `except`, such as `except: {ip: 192.0.2.1}`; otherwise, put the value in \
                              quotes";

/// The advice for the second half of `{method: GET,POST}`, which YAML reads as a key without a value.
pub(crate) const COMMA: &str = "if it belongs to the value before the comma, write a list, such as `[GET, POST]`";

/// The namespace of YAML's own tags, such as `!!str`.
const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// Returns the line and column of the first tag that is not one of YAML's own.
pub(crate) fn find_tag(text: &str) -> Option<(u64, u64)> {
    text.contains('!').then_some(())?;
    Parser::new_from_str(text).map_while(Result::ok).find_map(|(event, span)| {
        let (Event::Scalar { tag: Some(tag), .. }
        | Event::SequenceStart { tag: Some(tag), .. }
        | Event::MappingStart { tag: Some(tag), .. }) = event
        else {
            return None;
        };
        let start = span.tag_start().unwrap_or(span.start);
        let is_standard = format!("{}{}", tag.handle(), tag.suffix()).starts_with(STANDARD_TAGS);
        (!is_standard).then_some((start.line() as u64, start.col() as u64 + 1))
    })
}

/// Returns the probable fix for a syntax error in line `number` of `text`, counted from 1.
pub(crate) fn advice(text: &str, number: u64) -> Option<&'static str> {
    let line = |number: u64| text.lines().nth(usize::try_from(number).ok()?.checked_sub(1)?);

    // A key without its space continues as a value, so the parser may fail only in the next line.
    if [number, number.saturating_sub(1)].into_iter().filter_map(line).any(|line| line.contains(":\u{a0}")) {
        return Some("replace the no-break space after a colon in this line or the previous one with a plain space");
    }
    advice_for_words(line(number)?)
}

fn advice_for_words(line: &str) -> Option<&'static str> {
    let words = line.split([' ', '\t', ',']).take_while(|word| !word.starts_with('#'));
    words.map(|word| word.trim_start_matches(['{', '['])).find_map(|word| match word.chars().next()? {
        '"' | '\'' => None,
        '!' if !word.starts_with("!!") => Some(TAG),
        '*' => Some("put a pattern that starts with `*` in quotes, such as `host: \"*.example.com\"`"),
        '@' => Some("put a value that starts with `@` in quotes"),
        '`' => Some("remove the backticks of Markdown"),
        _ if word.contains("/{") || word.contains("/[") => {
            Some("put a route with braces or brackets in quotes, such as `endpoint: \"/users/{id}\"`")
        }
        _ if word.trim_end_matches(['}', ']']).ends_with("::") => {
            Some("put an address that ends with a colon in quotes, such as `ip: \"2001:db8::\"`")
        }
        _ => None,
    })
}
