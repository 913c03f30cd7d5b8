//! Reads the `multipart/form-data` bodies of image and audio uploads (RFC 7578).
//!
//! A form is encoded again for the provider, which therefore sees only the parts that Tollgate has read.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use futures::{FutureExt, stream};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::CallBodyError;
use crate::cost_fields::{Fields, raw, read_as};

/// Maximum number of parts. An image edit has up to 16 images and about as many other fields.
const MAX_PARTS: usize = 256;

/// Lists that some clients send without `[]`.
const LISTS: [&str; 2] = ["include", "timestamp_granularities"];

/// The files of a form.
#[derive(Clone, Debug)]
pub(crate) struct FormData {
    files: Vec<FormPart>,
}

/// A text field or a file of a form.
#[derive(Clone, Debug)]
pub struct FormPart {
    /// Letters, digits and `_-.[]`.
    pub name: String,
    /// `None` for a text field.
    pub file_name: Option<String>,
    /// A valid media type, if the client sent one with a file.
    pub media_type: Option<String>,
    /// The text, or the bytes of the file.
    pub content: Bytes,
}

impl FormData {
    /// Splits a form into its files and its text fields.
    pub(crate) fn parse(content_type: &str, body: &[u8]) -> Result<(Self, Fields), CallBodyError> {
        // The body is in memory, so the parser never waits.
        let parts = parts(content_type, body).now_or_never().unwrap_or(Err(multer::Error::IncompleteStream));
        let parts = parts.map_err(|error| CallBodyError::NotAForm(error.to_string()))?;
        if parts.len() > MAX_PARTS {
            return Err(CallBodyError::NotAForm(format!("it has more than {MAX_PARTS} parts")));
        }

        let (mut files, mut texts) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
        for part in parts {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte);
            if part.name.is_empty() || !part.name.bytes().all(is_plain) {
                return Err(CallBodyError::NotAForm("each part needs a name of letters, digits and `_-.[]`".into()));
            }
            match part.file_name.is_none().then(|| str::from_utf8(&part.content)) {
                Some(Ok(text)) => texts.entry(part.name).or_default().push(text.to_owned()),
                _ if read_as(&part.name).is_some() => {
                    return Err(CallBodyError::invalid(&part.name, "must be text, not a file"));
                }
                _ => files.push(part),
            }
        }
        let fields = texts.into_iter().map(|(name, texts)| value(&name, texts).map(|value| (name, raw(&value))));
        Ok((Self { files }, fields.collect::<Result<_, _>>()?))
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &[u8]> {
        self.files.iter().map(|file| &file.content[..])
    }

    /// Returns a part for each of these text fields and for each item of a list, followed by the files.
    pub(crate) fn with_fields(&self, fields: &BTreeMap<&str, &RawValue>) -> Vec<FormPart> {
        let mut parts = Vec::new();
        for (&name, value) in fields {
            for item in serde_json::from_str::<Vec<&RawValue>>(value.get()).unwrap_or_else(|_| vec![*value]) {
                let text: String = serde_json::from_str(item.get()).unwrap_or_else(|_| item.get().to_owned());
                parts.push(FormPart { name: name.to_owned(), file_name: None, media_type: None, content: text.into() });
            }
        }
        parts.extend_from_slice(&self.files);
        parts
    }
}

/// Reads up to one part more than [`MAX_PARTS`].
async fn parts(content_type: &str, body: &[u8]) -> Result<Vec<FormPart>, multer::Error> {
    let chunks = stream::iter([Ok::<_, Infallible>(Bytes::copy_from_slice(body))]);
    let mut form = multer::Multipart::new(chunks, multer::parse_boundary(content_type)?);
    let mut parts = Vec::new();
    while parts.len() <= MAX_PARTS
        && let Some(field) = form.next_field().await?
    {
        parts.push(FormPart {
            name: field.name().unwrap_or_default().to_owned(),
            file_name: field.file_name().map(str::to_owned),
            media_type: field.content_type().map(ToString::to_string),
            content: field.bytes().await?,
        });
    }
    Ok(parts)
}

/// Converts the texts of one name to the value that a JSON request would have.
fn value(name: &str, texts: Vec<String>) -> Result<Value, CallBodyError> {
    if name.contains("[]") || LISTS.contains(&name) {
        return Ok(texts.into());
    }
    let [text] = <[String; 1]>::try_from(texts).map_err(|_| CallBodyError::invalid(name, "must occur only once"))?;
    Ok(match text.parse() {
        Ok(number) if name == "temperature" => Value::Number(number),
        _ => Value::String(text),
    })
}

#[cfg(test)]
mod tests {
    use crate::{CallBody, CallBodyError};

    fn form(parts: &[(&str, &str)]) -> Result<CallBody, CallBodyError> {
        let part =
            |(name, text): &(_, _)| format!("--b\r\nContent-Disposition: form-data; name={name}\r\n\r\n{text}\r\n");
        let body = parts.iter().map(part).collect::<String>() + "--b--\r\n";
        CallBody::parse_as("Multipart/Form-Data; boundary=b", body.as_bytes())
    }

    #[test]
    fn ambiguous_and_malformed_forms_are_rejected() {
        for (parts, expected) in [
            (&[("n", "1"), ("n", "9")][..], "`n` must occur only once"),
            (&[("n[]", "9")], "must be spelled `n`"),
            (&[("quality; filename=a", "high")], "must be text"),
            (&[("\"%6e\"", "9")], "needs a name"),
            (&[("a[]", ""); 257], "more than 256 parts"),
        ] {
            let error = form(parts).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        for content_type in ["multipart/form-data", "multipart/form-data; boundary=b"] {
            assert!(matches!(CallBody::parse_as(content_type, b"--b\r\n"), Err(CallBodyError::NotAForm(_))));
        }
    }
}
