//! Builds the `multipart/form-data` bodies of requests to providers.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{FutureExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use reqwest::Body;
use reqwest::multipart::{Form, Part};
use tollgate_llm::FormPart;

/// A body and its media type, which names the boundary.
pub(crate) type Encoded = (String, Vec<u8>);

/// Encodes the form of an image or audio call.
pub(crate) fn call(parts: Vec<FormPart>) -> Encoded {
    encode(parts.into_iter().fold(Form::new(), |form, FormPart { name, file_name, media_type, content }| {
        let mut part = Part::stream(content);
        if let Some(file_name) = file_name {
            // Parsers disagree about escapes with a backslash, so a provider could find another field name in the header.
            part = part.file_name(file_name.replace('"', "%22").replace('\\', "%5C"));
        }
        if let Some(media_type) = media_type {
            part = part.mime_str(&media_type).expect("the form's parser has validated it");
        }
        form.part(name, part)
    }))
}

/// Encodes the upload of a batch's input file, with one request in each line.
pub(crate) fn batch_file(file_name: String, requests: Vec<Vec<u8>>) -> Encoded {
    let lines = requests.into_iter().flat_map(|request| [Bytes::from(request), Bytes::from_static(b"\n")]);
    let content = StreamBody::new(stream::iter(lines.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)))));
    let file = Part::stream(Body::wrap(content)).file_name(file_name);
    encode(Form::new().text("purpose", "batch").part("file", file.mime_str("application/jsonl").expect("it is valid")))
}

/// Frees each chunk as it is copied, so that a large upload is not in memory twice.
fn encode(form: Form) -> Encoded {
    let media_type = format!("multipart/form-data; boundary={}", form.boundary());
    let chunks = form.into_stream().try_collect::<Vec<Bytes>>().now_or_never();
    let chunks = chunks.and_then(Result::ok).expect("parts in memory neither wait nor fail");

    let mut body = Vec::with_capacity(chunks.iter().map(Bytes::len).sum());
    chunks.into_iter().for_each(|chunk| body.extend_from_slice(&chunk));
    (media_type, body)
}

#[cfg(test)]
mod tests {
    use tollgate_llm::CallBody;

    use super::*;

    /// Returns the form as the provider receives it.
    fn forward(parts: &[(&str, &str)]) -> (CallBody, String) {
        let part =
            |(name, text): &(_, _)| format!("--b\r\nContent-Disposition: form-data; name={name}\r\n\r\n{text}\r\n");
        let body = parts.iter().map(part).collect::<String>() + "--b--\r\n";
        let body = CallBody::parse_as("Multipart/Form-Data; boundary=b", body.as_bytes()).expect("the form is valid");
        let (media_type, sent) = call(body.form_for_provider("own").expect("it is a form"));
        (CallBody::parse_as(&media_type, &sent).expect("the form is valid"), String::from_utf8(sent).expect("text"))
    }

    #[test]
    fn a_form_keeps_its_fields_and_files_and_gets_the_providers_model() {
        let file = ("image; filename=\"a\\\".png\"\r\nContent-Type: image/png", "\0\n--b\n");
        let texts = [("model", "m"), ("n", "3"), ("stream", "true"), ("user", "42"), ("a[]", "1"), ("a[]", "\"")];
        let (sent, text) = forward(&[&texts[..], &[file]].concat());

        assert_eq!((sent.model().as_deref(), sent.user().as_deref()), (Ok("own"), Some("42")));
        assert_eq!((sent.choices(), sent.is_streamed()), (3, true));
        assert_eq!(sent.files().collect::<Vec<_>>(), [file.1.as_bytes()]);
        for expected in [
            "name=\"a[]\"\r\n\r\n1\r\n",
            "name=\"a[]\"\r\n\r\n\"\r\n",
            "filename=\"a%22.png\"\r\nContent-Type: image/png\r\n",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn a_form_may_have_the_maximum_number_of_parts() {
        assert_eq!(forward(&[("image[]; filename=a", "x"); 255]).0.files().count(), 255);
    }

    #[test]
    fn a_batch_file_has_one_request_in_each_line() {
        let (media_type, body) = batch_file("a.jsonl".to_owned(), vec![b"1".to_vec(), b"2".to_vec()]);
        let sent = CallBody::parse_as(&media_type, &body).expect("the form is valid");
        assert_eq!(sent.files().collect::<Vec<_>>(), [b"1\n2\n"]);
        assert!(String::from_utf8_lossy(&body).contains("name=\"purpose\"\r\n\r\nbatch\r\n"));
    }
}
