//! Decompresses a request body, within its size limit and the memory pool.

use std::io::Read;

use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, StatusCode};
use flate2::bufread::MultiGzDecoder;
use tollgate_api::Problem;
use tollgate_api_service::{FREE_BYTES, HeldBytes};

use super::{MAX_CALL_BYTES, OVERHEAD_BYTES, too_large};
use crate::respond::{memory_exhausted, problem};

/// Other tasks run after this much output.
const STEP_BYTES: u64 = 256 << 10;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Returns the content of a body. One that a proxy has already decompressed passes unchanged.
pub(super) async fn decompress(
    headers: &HeaderMap,
    body: Vec<u8>,
    max_bytes: usize,
    held: &mut HeldBytes<'_>,
) -> Result<Vec<u8>, Problem> {
    let Some(encoding) = headers.get(CONTENT_ENCODING) else { return Ok(body) };
    match &encoding.as_bytes().to_ascii_lowercase()[..] {
        b"gzip" | b"x-gzip" if body.starts_with(&GZIP_MAGIC) => {}
        b"br" | b"deflate" | b"zstd" if !body.starts_with(b"{") && !body.is_empty() => {
            return Err(problem(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the only supported `content-encoding` is gzip"));
        }
        _ => return Ok(body),
    }

    let (mut decoder, mut content) = (Box::new(MultiGzDecoder::new(&body[..])), Vec::new());
    loop {
        let read = decoder.by_ref().take(STEP_BYTES).read_to_end(&mut content);
        if read.map_err(|error| problem(StatusCode::BAD_REQUEST, format!("the gzip body is damaged: {error}")))? == 0 {
            return Ok(content);
        }
        if content.len() > max_bytes {
            return Err(too_large(max_bytes));
        }
        if content.capacity() > FREE_BYTES {
            let bytes = body.capacity() + content.capacity() + OVERHEAD_BYTES;
            held.grow_to(bytes.min(MAX_CALL_BYTES)).map_err(memory_exhausted)?;
        }
        tokio::task::yield_now().await;
    }
}
