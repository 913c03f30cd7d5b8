//! Detects the format of a text file from its name, media type and content.

use std::io::Read;

use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::delimited;
use crate::document::Members;
use crate::error::{InputError, quoted};
use crate::header::{Selection, is_prompt_name};
use crate::options::InputFormat::{self, Csv, Json, JsonLines, Lines, Tsv, Xlsx};
use crate::options::InputOptions;
use crate::source::Source;

/// Size of the start of a file that detection examines.
const START_BYTES: u64 = 64 << 10;

pub(crate) fn format_of(
    source: &mut Source<'_>,
    options: &InputOptions,
    selection: &Selection,
) -> Result<InputFormat, InputError> {
    if let Some(format) = options.format {
        return Ok(format);
    }

    let mut start = Vec::new();
    let is_whole = (source.text()?.take(START_BYTES).read_to_end(&mut start)? as u64) < START_BYTES;
    let start = String::from_utf8_lossy(&start);
    let start = start.trim();
    if start.is_empty() && is_whole {
        return Err(InputError::empty());
    }

    let extension = options.filename.as_deref().and_then(|name| Some(name.rsplit_once('.')?.1.to_ascii_lowercase()));
    if let Some(kind @ ("yaml" | "yml" | "toml" | "xml" | "html")) = extension.as_deref() {
        return Err(InputError::file(format!(".{kind} is not supported; use CSV, xlsx, plain lines or JSON")));
    }
    let named = extension.and_then(|extension| extension.parse().ok());
    let hint = named.or_else(|| options.media_type.as_deref().and_then(of_media_type));
    // In JSON Lines these are invalid lines, which the caller may skip.
    if hint != Some(JsonLines) {
        reject_markup(start)?;
    }
    if starts_like_json(start) {
        return json_format(source, hint, options);
    }

    let mut lines: Vec<_> = start.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect();
    let has_several_lines = lines.len() > 1;
    if !is_whole {
        lines.pop();
    }
    let strings = lines.iter().map(|line| serde_json::from_str::<String>(line).ok());
    let strings: Vec<_> = strings.map_while(|string| string).collect();
    let is_json =
        start.starts_with('"') && (strings.len() == lines.len() || lines.iter().any(|line| line.starts_with("{\"")));
    let has_table_options = [&options.column, &options.id_column, &options.delimiter].iter().any(|o| o.is_some())
        || options.header_row.is_some();
    match (hint, strings.as_slice()) {
        (Some(format @ (Csv | Tsv | Xlsx)), _) => Ok(format),
        (Some(Json | JsonLines), [first, _, ..]) if named.is_none() && is_prompt_name(first) => Err(ambiguous(first)),
        (Some(Json), _) if is_json && (has_several_lines || named.is_some()) => Ok(JsonLines),
        (Some(format @ (Json | JsonLines)), _) => Ok(format),
        _ if is_json && strings.len() < lines.len() && !has_table_options => Ok(JsonLines),
        _ if has_table_options || delimited::is_table(source, selection)? => Ok(Csv),
        (_, [first, rest @ ..]) if rest.len() > 1 && is_name(first) && rest.iter().all(|text| text.contains(' ')) => {
            Err(ambiguous(first))
        }
        // A stray request body, or a file whose line breaks `curl -d` removed, must not become a paid prompt.
        (None, _) if !has_several_lines && options.filename.is_none() => Err(InputError::invalid(
            "format",
            "is required: the body is not JSON with `messages`, and has no file name or known content type",
        )),
        _ if is_json => Ok(JsonLines),
        _ => Ok(Lines),
    }
}

fn is_name(text: &str) -> bool {
    text.chars().all(|c| c.is_alphabetic() || c == '_')
}

fn ambiguous(first: &str) -> InputError {
    let problem = format!("is required: {} may be a CSV header or a prompt; use csv or jsonl", quoted(first));
    InputError::invalid("format", problem)
}

fn of_media_type(media_type: &str) -> Option<InputFormat> {
    match media_type.split(';').next()?.trim().to_ascii_lowercase().as_str() {
        // Browsers on Windows send CSV files with Excel's type.
        "text/csv" | "application/csv" | "application/vnd.ms-excel" => Some(Csv),
        "text/tab-separated-values" => Some(Tsv),
        "text/plain" => Some(Lines),
        "application/json" => Some(Json),
        "application/jsonl" | "application/x-ndjson" | "application/x-jsonlines" | "text/jsonl" => Some(JsonLines),
        _ => None,
    }
}

/// Rejects text formats whose markup would become prompts.
fn reject_markup(start: &str) -> Result<(), InputError> {
    let kinds = [
        ("```", "starts with a Markdown code fence (```); remove the fence"),
        ("<?xml", "is XML; save it as CSV or xlsx"),
        ("<!doctype", "is HTML; save it as CSV or xlsx"),
        ("<html", "is HTML; save it as CSV or xlsx"),
    ];
    let has = |prefix: &str| start.get(..prefix.len()).is_some_and(|found| found.eq_ignore_ascii_case(prefix));
    if (has("//") || has("#")) && start.split_once(['\n', '\r']).is_some_and(|(_, rest)| starts_like_json(rest.trim()))
    {
        return Err(InputError::file("starts with a comment, which JSON does not allow; remove it"));
    }
    kinds.iter().find(|(prefix, _)| has(prefix)).map_or(Ok(()), |(_, problem)| Err(InputError::file(*problem)))
}

/// Distinguishes JSON, even if malformed, from a prompt such as `[urgent] Reply to this`.
fn starts_like_json(start: &str) -> bool {
    let Some(rest) = start.strip_prefix(['{', '[']) else { return false };
    let has_bare_key = start.starts_with('{') && rest.split_once(':').is_some_and(|(key, _)| is_name(key.trim()));
    let next = rest.trim_start_matches([' ', '\t']).chars().next();
    has_bare_key || next.is_none_or(|next| "\"'“{}[\r\n".contains(next)) || rest.trim() == "]"
}

/// Distinguishes one JSON document from JSON Lines.
fn json_format(
    source: &mut Source<'_>,
    hint: Option<InputFormat>,
    options: &InputOptions,
) -> Result<InputFormat, InputError> {
    let expects_lines = hint == Some(JsonLines);
    let mut lines = source.filled_lines()?;
    // Only a document can have a line that exceeds the limit.
    let Some(Ok((_, first))) = lines.next() else { return Ok(if expects_lines { JsonLines } else { Json }) };
    let first = first.trim();
    let is_lines = if lines.next().is_some() {
        let opens_document = first.starts_with('[') || first.ends_with(['{', '[']);
        serde_json::from_str::<IgnoredAny>(first).is_ok() || (expects_lines && !opens_document)
    } else if let Ok(Members(members)) = serde_json::from_str(first) {
        let has = |name: &str| members.iter().any(|(key, _)| key == name);
        let is_file = expects_lines || options.filename.is_some() && (has("prompt") || has("body") || has("params"));

        // The `messages` of a conversation have roles, and those of a batch do not.
        let first_message = members.iter().find(|(key, _)| key == "messages").and_then(|(_, list)| {
            serde_json::from_str::<Members>(serde_json::from_str::<Vec<&RawValue>>(list.get()).ok()?.first()?.get())
                .ok()
        });
        let has_role = first_message.is_some_and(|Members(fields)| fields.iter().any(|(key, _)| key == "role"));
        has_role && !options.names_columns() || !has("messages") && (is_file || options.names_columns())
    } else {
        expects_lines && !first.starts_with('[')
    };
    Ok(if is_lines { JsonLines } else { Json })
}
