//! The binary pipelined protocol: requests of many callers share frames, and several frames are in flight.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tollgate_api::{AcquireAnswer, AcquireRequest, MAX_REQUESTS, frames};

use crate::call::Call;
use crate::{Api, Error, Target};

/// Frames in flight before requests are held back to fill the next: a node decides one while the client reads the other.
const FRAMES_IN_FLIGHT: usize = 2;

/// Most frames in flight, each on a connection of its own. Beyond it requests wait, until their deadline at the latest.
const MAX_FRAMES_IN_FLIGHT: usize = 64;

/// Longest time for which requests are held back, so that slow frames do not delay later ones.
const LINGER: Duration = Duration::from_millis(1);

/// Largest request that shares a frame, in bytes: a full frame stays below the 1 MiB that a node takes.
const MAX_SHARED_BYTES: usize = 1_024;

/// Size of the usual request, in bytes.
const REQUEST_BYTES: usize = 64;

/// Sends concurrent requests together, in binary frames. Clones share the frames.
///
/// A frame goes to any node and is answered when all its requests are decided, so a shard without a leader delays the others of that frame.
/// Frames are retried as every call is. A single request that the node sheds is not retried: it fails with status 503. Slices are not used.
#[derive(Clone, Debug)]
pub struct Pipeline<T> {
    api: Api<T>,
    queue: mpsc::Sender<Queued>,
}

/// An encoded request, and its caller.
struct Queued {
    request: Vec<u8>,
    since: Instant,
    reply: oneshot::Sender<Result<AcquireAnswer, Error>>,
}

impl<T: Target> Api<T> {
    /// Opens a pipeline over the connections of this client. Its task ends when the last clone is dropped.
    ///
    /// # Panics
    /// Outside of a runtime of tokio.
    pub fn pipeline(&self) -> Pipeline<T> {
        // The queue holds one frame. Beyond it callers wait until that frame is sent.
        let (queue, queued) = mpsc::channel(MAX_REQUESTS);
        tokio::spawn(send_frames(self.target.clone(), queued));
        Pipeline { api: self.clone(), queue }
    }
}

impl<T: Target> Pipeline<T> {
    /// Asks for units, as [`Api::acquire`] does. The request waits about a millisecond at most for others to share its frame, and not at all in an
    /// idle pipeline.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Setup`] if the runtime in which the pipeline was opened has stopped.
    pub async fn acquire(&self, request: &AcquireRequest<'_>) -> Result<AcquireAnswer, Error> {
        let mut encoded = Vec::with_capacity(REQUEST_BYTES);
        frames::write_request(&mut encoded, request);

        // A request that may queue at its bucket would hold up its frame, and frames grant no slices.
        if request.wait_ms > 0 || request.slice > 0 || encoded.len() > MAX_SHARED_BYTES {
            return Box::pin(self.api.ask(request, None)).await.map(|(answer, _)| answer);
        }

        let stopped = || Error::Setup { problem: "the runtime of the pipeline has stopped".to_owned() };
        let (reply, replied) = oneshot::channel();
        self.queue.send(Queued { request: encoded, since: Instant::now(), reply }).await.map_err(|_| stopped())?;
        replied.await.map_err(|_| stopped())?
    }

    /// Sends up to [`MAX_REQUESTS`] independent requests as a frame of their own. Returns their results in order.
    ///
    /// # Errors
    /// See [`Api`]. The result of a request that was not decided is [`Error::Refused`].
    pub async fn acquire_many(
        &self,
        requests: &[AcquireRequest<'_>],
    ) -> Result<Vec<Result<AcquireAnswer, Error>>, Error> {
        let mut frame = Vec::with_capacity(REQUEST_BYTES * requests.len());
        frame.push(frames::VERSION);
        requests.iter().for_each(|request| frames::write_request(&mut frame, request));
        let wait_ms = requests.iter().map(|request| request.wait_ms).max().unwrap_or(0);
        exchange(&self.api.target, &Call::pipeline(frame, wait_ms), requests.len()).await
    }
}

/// Makes frames of the queued requests, until the pipeline is dropped.
async fn send_frames(target: impl Target, mut queued: mpsc::Receiver<Queued>) {
    let [in_flight, bound] = [FRAMES_IN_FLIGHT, MAX_FRAMES_IN_FLIGHT].map(|frames| Arc::new(Semaphore::new(frames)));
    while let Some(first) = queued.recv().await {
        // Requests gather while earlier frames are in flight. A full frame gains nothing by waiting.
        let is_full = queued.len() + 1 >= MAX_REQUESTS;
        let permit = if is_full { None } else { timeout(LINGER, Arc::clone(&in_flight).acquire_owned()).await.ok() };
        let permits = (permit, Arc::clone(&bound).acquire_owned().await);

        // A caller that has given up is not charged.
        let waiting = [first].into_iter().chain(std::iter::from_fn(|| queued.try_recv().ok()));
        let batch: Vec<_> = waiting.take(MAX_REQUESTS).filter(|queued| !queued.reply.is_closed()).collect();
        let Some(oldest) = batch.first() else { continue };

        // Time in the queue counts against the deadline. The frames before this one had earlier deadlines, so it has not waited beyond its own.
        let target = target.clone().with_deadline(target.deadline().saturating_sub(oldest.since.elapsed()));
        tokio::spawn(async move {
            send_frame(&target, batch).await;
            drop(permits);
        });
    }
}

/// Sends requests as one frame, and answers their callers.
async fn send_frame(target: &impl Target, batch: Vec<Queued>) {
    let mut frame = vec![frames::VERSION];
    batch.iter().for_each(|queued| frame.extend_from_slice(&queued.request));
    let results = exchange(target, &Call::pipeline(frame, 0), batch.len()).await;
    let results = results.unwrap_or_else(|error| vec![Err(error); batch.len()]);
    batch.into_iter().zip(results).for_each(|(queued, result)| drop(queued.reply.send(result)));
}

/// Sends a frame of `count` requests, and reads as many results.
async fn exchange(target: &impl Target, call: &Call, count: usize) -> Result<Vec<Result<AcquireAnswer, Error>>, Error> {
    let reply = target.send(call, None).await?;
    reply.succeeded()?;

    let garbled = |problem| Error::Garbled { status: reply.status.as_u16(), problem };
    let results = frames::read_results(&reply.body).map_err(|error| garbled(error.to_string()))?;
    if results.len() != count {
        return Err(garbled(format!("{} results for {count} requests", results.len())));
    }
    Ok(results.into_iter().map(|result| result.map_err(Error::Refused)).collect())
}
