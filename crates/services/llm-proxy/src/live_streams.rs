//! The registry of this node's in-flight streams, which clients on any node can follow.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::live_stream::{LiveStream, Read};
use crate::response_cache::ROUND;

/// How long a stream stays open for a remote node that has stopped reading.
const PATIENCE: Duration = Duration::from_secs(10);

/// In-flight streams, by call ID.
#[derive(Default)]
pub(crate) struct LiveStreams(Mutex<BTreeMap<u64, Live>>);

struct Live {
    stream: Weak<LiveStream>,
    /// Keeps the stream alive for other nodes, with the time of their last read.
    followed: Option<(Arc<LiveStream>, Instant)>,
}

impl LiveStreams {
    pub(crate) fn find(&self, call: u64) -> Option<Arc<LiveStream>> {
        self.0.lock().get(&call)?.stream.upgrade()
    }

    /// Returns a call's stream, creating it with `make` if needed.
    pub(crate) fn find_or_add(&self, call: u64, make: impl FnOnce() -> LiveStream) -> Arc<LiveStream> {
        let mut streams = self.0.lock();
        let known = streams.get(&call).and_then(|live| live.stream.upgrade());
        known.unwrap_or_else(|| {
            let stream = Arc::new(make());
            streams.insert(call, Live { stream: Arc::downgrade(&stream), followed: None });
            stream
        })
    }

    /// Reads a stream for another node, waiting up to [`ROUND`] for events after the offset.
    pub(crate) async fn read(&self, call: u64, place: u64) -> Read {
        let Some(stream) = self.find(call) else { return Read::Lost };
        let read = timeout(ROUND, stream.read(place)).await.unwrap_or(Read::Nothing);
        if let Some(live) = self.0.lock().get_mut(&call) {
            live.followed = Some((stream, Instant::now()));
        }
        read
    }

    /// Drops streams that have no readers.
    pub(crate) fn sweep(&self) {
        self.0.lock().retain(|_, live| {
            live.followed.take_if(|(_, asked)| asked.elapsed() >= PATIENCE);
            live.stream.strong_count() > 0
        });
    }

    /// Ends all streams that only other nodes follow.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
