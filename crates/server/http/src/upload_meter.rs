//! Charges a streamed upload to the memory pool as it arrives.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::Version;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tollgate_api_service::{HeldBytes, MemoryExhausted, MemoryPool};

use crate::body::{OVERHEAD_BYTES, discard};

/// The most that the buffers of an upload occupy. Further data is on disk.
const MAX_CHARGED_BYTES: usize = 4 << 20;

/// An upload's share of the pool. Clones share it, and the last one releases it.
#[derive(Clone)]
pub(crate) struct UploadMeter(Arc<Mutex<Charge>>);

struct Charge {
    held: HeldBytes<'static>,
    received: usize,
    outcome: Result<(), MemoryExhausted>,
}

impl UploadMeter {
    /// Wraps the body of `request`, which then fails when it exceeds the pool.
    pub(crate) fn attach(request: Request, pool: &MemoryPool) -> (Request, Self) {
        let meter = Self(Arc::new(Mutex::new(Charge { held: pool.nothing_owned(), received: 0, outcome: Ok(()) })));
        let (head, body) = request.into_parts();
        let version = head.version;
        let state = (body.into_data_stream(), meter.clone(), pool.clone());
        let chunks = stream::try_unfold(state, move |(mut chunks, meter, pool)| async move {
            if meter.charge(0) {
                let Some(chunk) = chunks.next().await.transpose()? else { return Ok(None) };
                if meter.charge(chunk.len()) {
                    return Ok(Some((chunk, (chunks, meter, pool))));
                }
            }

            // An HTTP/1 connection closes instead: see `body::must_close`.
            if version >= Version::HTTP_2 {
                discard(&mut Body::from_stream(chunks), version, &pool).await;
            }
            Err(axum::Error::new(MemoryExhausted))
        });
        (Request::from_parts(head, Body::from_stream(chunks)), meter)
    }

    /// Returns an error if the pool ended the upload.
    pub(crate) fn outcome(&self) -> Result<(), MemoryExhausted> {
        self.0.lock().outcome
    }

    /// Counts received bytes twice, because buffers double. Returns whether they fit.
    fn charge(&self, bytes: usize) -> bool {
        let charge = &mut *self.0.lock();
        charge.received = (charge.received + bytes).min(MAX_CHARGED_BYTES / 2);
        charge.outcome = charge.held.grow_to(OVERHEAD_BYTES + 2 * charge.received);
        charge.outcome.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    #[tokio::test]
    async fn an_upload_is_charged_up_to_the_size_of_its_buffers_until_its_meter_is_dropped() {
        for (sent, charged) in [(0, 0), (1_000, 2_000), (2 * MAX_CHARGED_BYTES, MAX_CHARGED_BYTES)] {
            for (total, fits) in [(OVERHEAD_BYTES + charged, true), (OVERHEAD_BYTES + charged - 1, false)] {
                let pool = MemoryPool::new(total);
                let (request, meter) = UploadMeter::attach(Request::new(Body::from(vec![0; sent])), &pool);
                let received = to_bytes(request.into_body(), usize::MAX).await.ok().map(|bytes| bytes.len());
                assert_eq!((received, meter.outcome().is_ok()), (fits.then_some(sent), fits));
                assert!(!fits || pool.hold(total).is_err());
                drop(meter);
                assert!(pool.hold(total).is_ok());
            }
        }
    }
}
