//! Reads and writes the `multipart/form-data` bodies of image and audio uploads (RFC 7578).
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

/// The media type of a form, up to its boundary.
const MEDIA_TYPE: &str = "multipart/form-data; boundary=";

/// Lists that some clients send without `[]`.
const LISTS: [&str; 2] = ["include", "timestamp_granularities"];

/// The files of a form.
#[derive(Clone, Debug)]
pub(crate) struct FormData {
    content_type: String,
    files: Vec<Part>,
}

#[derive(Clone, Debug)]
struct Part {
    name: String,
    file_name: Option<String>,
    media_type: Option<String>,
    content: Bytes,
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

        // A body cannot contain its own hash, so no part can contain this boundary.
        let content_type = [MEDIA_TYPE, &blake3::hash(body).to_hex()[..40]].concat();
        Ok((Self { content_type, files }, fields.collect::<Result<_, _>>()?))
    }

    /// The media type of the encoded form.
    pub(crate) fn content_type(&self) -> &str {
        &self.content_type
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &[u8]> {
        self.files.iter().map(|file| &file.content[..])
    }

    /// Encodes these text fields, followed by the files.
    pub(crate) fn encode(&self, fields: &BTreeMap<&str, &RawValue>) -> Vec<u8> {
        let boundary = &self.content_type[MEDIA_TYPE.len()..];
        let mut body = Vec::new();
        let mut add = |name: &str, rest_of_head: &str, content: &[u8]| {
            let head = format!("--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"{rest_of_head}\r\n\r\n");
            [head.as_bytes(), content, b"\r\n"].into_iter().for_each(|bytes| body.extend_from_slice(bytes));
        };
        for (name, value) in fields {
            for item in serde_json::from_str::<Vec<&RawValue>>(value.get()).unwrap_or_else(|_| vec![*value]) {
                let text = serde_json::from_str::<String>(item.get());
                add(name, "", text.as_deref().unwrap_or(item.get()).as_bytes());
            }
        }
        for Part { name, file_name, media_type, content } in &self.files {
            let escaped = file_name.as_ref().map(|name| name.replace('"', "%22").replace('\\', "%5C"));
            let file_name = escaped.map(|name| format!("; filename=\"{name}\"")).unwrap_or_default();
            let media_type = media_type.as_ref().map(|name| format!("\r\nContent-Type: {name}")).unwrap_or_default();
            add(name, &[file_name, media_type].concat(), content);
        }
        body.extend_from_slice(format!("--{boundary}--\r\n").as_bytes());
        body
    }
}

/// Reads up to one part more than [`MAX_PARTS`].
async fn parts(content_type: &str, body: &[u8]) -> Result<Vec<Part>, multer::Error> {
    let chunks = stream::iter([Ok::<_, Infallible>(Bytes::copy_from_slice(body))]);
    let mut form = multer::Multipart::new(chunks, multer::parse_boundary(content_type)?);
    let mut parts = Vec::new();
    while parts.len() <= MAX_PARTS
        && let Some(field) = form.next_field().await?
    {
        parts.push(Part {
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
    use crate::{CallBody, CallBodyError, Operation};

    fn form(parts: &[(&str, &str)]) -> Result<CallBody, CallBodyError> {
        let part =
            |(name, text): &(_, _)| format!("--b\r\nContent-Disposition: form-data; name={name}\r\n\r\n{text}\r\n");
        let body = parts.iter().map(part).collect::<String>() + "--b--\r\n";
        CallBody::parse_as("Multipart/Form-Data; boundary=b", body.as_bytes())
    }

    #[test]
    fn a_form_keeps_its_fields_and_files_and_gets_the_providers_model() {
        let file = ("image; filename=\"a.png\"\r\nContent-Type: image/png", "\0\n--b\n");
        let texts = [("model", "m"), ("n", "3"), ("stream", "true"), ("user", "42"), ("a[]", "1"), ("a[]", "\"")];
        let call = form(&[&texts[..], &[file]].concat()).expect("the form is valid");
        let bytes = call.for_provider(Operation::ImageEdits, "own", true);
        assert!(String::from_utf8_lossy(&bytes).contains("filename=\"a.png\"\r\nContent-Type: image/png\r\n"));

        let sent = CallBody::parse_as(call.content_type(), &bytes).expect("the form is valid");
        assert_eq!((sent.model().as_deref(), sent.user().as_deref()), (Ok("own"), Some("42")));
        assert_eq!((sent.choices(), sent.is_streamed()), (3, true));
        assert_eq!(sent.field("a[]"), Some(["1", "\""].map(str::to_owned)));
        assert_eq!(sent.files().collect::<Vec<_>>(), [file.1.as_bytes()]);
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
