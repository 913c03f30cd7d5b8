//! Receives and sends the single message of a unary gRPC call.
//!
//! tonic's codec has no deadline or shared memory pool for a request, and allocates two 8 KiB buffers per call.

use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame};
use prost::Message;
use tollgate_api_service::HeldBytes;
use tonic::Status;

use crate::error::RlsError;

/// A message begins with a compression flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

/// Maximum size of a message, as for an HTTP request body.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Memory charged for each call, as for an HTTP/2 request. The connection limit does not bound their number.
pub(crate) const CALL_BYTES: usize = 20 << 10;

/// Timeout for receiving a message.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// Receives the request message, and charges it to `held` as it arrives.
pub(crate) async fn receive(body: impl Body<Data = Bytes>, held: &mut HeldBytes<'_>) -> Result<Bytes, RlsError> {
    let collect = async {
        let (mut body, mut buffer) = (pin!(body), BytesMut::new());
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(|_| RlsError::Incomplete)?.into_data() else { continue };
            // The buffer doubles, and the smaller ones that it leaves behind stay resident.
            held.grow_to(CALL_BYTES + 3 * (buffer.len() + data.len()))?;
            buffer.extend_from_slice(&data);
            if framed_length(&buffer)?.is_some_and(|length| buffer.len() > length) {
                break;
            }
        }
        if framed_length(&buffer)? != Some(buffer.len()) {
            return Err(RlsError::Invalid("the request must consist of exactly one gRPC message".to_owned()));
        }
        buffer.advance(PREFIX_BYTES);
        Ok(buffer.freeze())
    };
    tokio::time::timeout(DEADLINE, collect).await.unwrap_or(Err(RlsError::Incomplete))
}

/// Returns the length of the first message with its prefix, or `None` if the prefix is incomplete.
fn framed_length(buffer: &[u8]) -> Result<Option<usize>, RlsError> {
    let Some(&[compressed, ref length @ ..]) = buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    match u32::from_be_bytes(*length) as usize {
        _ if compressed != 0 => Err(RlsError::Unsupported("compressed messages are not supported")),
        length if length > MAX_MESSAGE_BYTES => Err(RlsError::TooLarge(MAX_MESSAGE_BYTES, "bytes")),
        length => Ok(Some(PREFIX_BYTES + length)),
    }
}

/// Builds a successful response.
pub(crate) fn respond(message: &impl Message) -> Response<tonic::body::Body> {
    let length = message.encoded_len();
    let mut buffer = Vec::with_capacity(PREFIX_BYTES + length);
    buffer.put_u8(0);
    buffer.put_u32(length as u32);
    message.encode(&mut buffer).expect("a vector grows as needed");

    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(buffer)), Frame::trailers(trailers)].map(Ok::<_, Status>);
    let mut response = Response::new(tonic::body::Body::new(StreamBody::new(futures::stream::iter(frames))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
