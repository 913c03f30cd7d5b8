//! Fans out one in-flight event stream to several clients.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use memchr::memmem;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;
use tollgate_llm::{AnswerSource, CallFailure, Usage, WireForm};

use crate::client_response::ClientResponse;
use crate::millis;
use crate::response_cache::Progress;
use crate::shared_response::{MAX_SHARED_BYTES, Origin, SharedResponse};
use crate::sharing::Lead;
use crate::trace::Trace;

/// Maximum bytes per read, so that it fits in one peer message. Only a single event may be larger.
const MAX_READ_BYTES: usize = 256 << 10;

/// Maximum bytes buffered for slow readers.
const MAX_KEPT_BYTES: usize = 64 << 20;

/// The two blank-line sequences that terminate an event.
const ENDS_OF_EVENTS: [&[u8]; 2] = [b"\n\n", b"\n\r\n"];

const LOST: &str = "the response stream shared with an identical request ended early";

/// Result of reading a stream.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Read {
    Events(Bytes),
    /// No new events yet.
    Nothing,
    /// The stream completed, with these input and output token counts.
    End(u64, u64),
    /// The stream was interrupted. Holds the error event for the client.
    BrokenOff(Bytes),
    /// This node does not have the stream, or has dropped the events at this offset.
    Lost,
}

/// An event stream with one source and many readers, each at its own offset.
///
/// Events are buffered. The reader at the end of the buffer polls the source, so readers do not wait for slower ones.
/// Dropping the last reader drops the source, which abandons the provider call.
pub(crate) struct LiveStream {
    written: Mutex<Written>,
    source: AsyncMutex<Source>,
}

/// Buffer of the events so far.
#[derive(Default)]
struct Written {
    bytes: Vec<u8>,
    /// The stream offset of the first buffered byte. Earlier bytes have been dropped.
    forgotten: u64,
    end: Option<Read>,
}

/// Source of further events.
struct Source {
    events: BoxStream<'static, Read>,
    begun: Instant,
    /// True while new readers can join.
    is_joinable: bool,
    /// The handle that publishes the response, and the response's metadata. `None` for a stream from another node.
    lead: Option<(Lead, SharedResponse)>,
}

impl LiveStream {
    pub(crate) fn new(events: BoxStream<'static, Read>, lead: Option<(Lead, SharedResponse)>) -> Self {
        let source = Source { events, begun: Instant::now(), is_joinable: true, lead };
        Self { written: Mutex::default(), source: AsyncMutex::new(source) }
    }

    /// Reads the events after a byte offset, waiting if there are none yet. Cancel safe.
    pub(crate) async fn read(self: &Arc<Self>, place: u64) -> Read {
        loop {
            if let Some(read) = self.written.lock().after(place) {
                return read;
            }

            // Another reader may have advanced the source while this one waited for the lock.
            let mut source = self.source.lock().await;
            if self.written.lock().after(place).is_none() {
                let next = source.events.next().await.unwrap_or(Read::Lost);
                self.write(&mut source, next);
            }
        }
    }

    fn write(self: &Arc<Self>, source: &mut Source, next: Read) {
        let mut written = self.written.lock();
        match next {
            Read::Events(events) => {
                let has_one_reader = !source.is_joinable && Arc::strong_count(self) == 1;
                written.add(&events, has_one_reader);
                if source.is_joinable && written.bytes.len() > MAX_SHARED_BYTES {
                    source.is_joinable = false;
                    source.lead.take().into_iter().for_each(|(lead, _)| lead.end(Progress::TooLarge));
                }
            }
            Read::Nothing => {}
            end => {
                // On failure, dropping the lead lets a waiter take over.
                if let (&Read::End(input, output), Some((lead, response))) = (&end, source.lead.take()) {
                    lead.end(Progress::Responded(SharedResponse {
                        body: written.bytes.clone().into(),
                        tokens: (input, output),
                        made_ms: response.made_ms.saturating_add(millis(source.begun.elapsed())),
                        ..response
                    }));
                }
                written.end = Some(end);

                // Release the call's resources without waiting for slow readers.
                source.events = stream::empty().boxed();
            }
        }
    }

    /// Builds the response for a client that follows this stream, and records the outcome in `trace`.
    pub(crate) fn to_response(self: &Arc<Self>, provider: String, form: WireForm, trace: Trace) -> ClientResponse {
        let headers = Origin::Shared.headers(&provider);
        trace.answered_by(AnswerSource::Shared, &provider, Usage::default());
        trace.end(Some(CallFailure::Abandoned));
        let on_end = move |end: &Read| match end {
            &Read::End(input, output) => {
                trace.answered_by(AnswerSource::Shared, &provider, Usage { input, output, ..Usage::default() });
            }
            _ => trace.end(Some(CallFailure::BrokenOff)),
        };
        ClientResponse::events(headers, self.to_body(form, on_end))
    }

    /// Returns one client's stream, with errors in its API format. Calls `on_end` unless the client disconnects.
    pub(crate) fn to_body(
        self: &Arc<Self>,
        form: WireForm,
        on_end: impl FnOnce(&Read) + Send + 'static,
    ) -> BoxStream<'static, Result<Bytes, Bytes>> {
        let parts = stream::unfold(Some((Arc::clone(self), 0, on_end)), move |reader| async move {
            let (stream, place, on_end) = reader?;
            let read = stream.read(place).await;
            if let Read::Events(events) = read {
                let place = place + events.len() as u64;
                return Some((Ok(events), Some((stream, place, on_end))));
            }
            on_end(&read);
            match read {
                Read::BrokenOff(event) => Some((Err(event), None)),
                Read::Lost => Some((Err(form.error_event(502, LOST).into()), None)),
                Read::Events(_) | Read::Nothing | Read::End(..) => None,
            }
        });
        parts.boxed()
    }
}

impl Written {
    /// Appends events. With a single reader, first clears the buffer, which that reader has already consumed.
    fn add(&mut self, events: &[u8], has_one_reader: bool) {
        let forgotten = match self.bytes.len() {
            all if has_one_reader => all,
            all if all > MAX_KEPT_BYTES => all / 2,
            _ => 0,
        };
        self.bytes.drain(..forgotten);
        self.forgotten += forgotten as u64;
        self.bytes.extend_from_slice(events);
    }

    /// Returns the buffered events after an offset, or the end of the stream. Returns `None` if the reader must wait.
    fn after(&self, place: u64) -> Option<Read> {
        let Some(read) = place.checked_sub(self.forgotten) else { return Some(Read::Lost) };
        let unread = self.bytes.get(usize::try_from(read).unwrap_or(usize::MAX)..).unwrap_or_default();
        if unread.is_empty() {
            return self.end.clone();
        }

        // Return only complete events, because an error event may follow.
        let until = match unread.get(..MAX_READ_BYTES) {
            Some(most) => last_end(most).or_else(|| first_end(unread)).unwrap_or(unread.len()),
            None => unread.len(),
        };
        Some(Read::Events(Bytes::copy_from_slice(&unread[..until])))
    }
}

/// Returns the end offset of the last complete event.
fn last_end(text: &[u8]) -> Option<usize> {
    ENDS_OF_EVENTS.into_iter().filter_map(|end| Some(memmem::rfind(text, end)? + end.len())).max()
}

/// Returns the end offset of the first event.
fn first_end(text: &[u8]) -> Option<usize> {
    ENDS_OF_EVENTS.into_iter().filter_map(|end| Some(memmem::find(text, end)? + end.len())).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(text: &str) -> Option<Read> {
        Some(Read::Events(Bytes::copy_from_slice(text.as_bytes())))
    }

    #[test]
    fn each_reader_gets_all_from_its_place_on_or_is_told_that_it_is_too_late() {
        let mut written = Written::default();
        assert_eq!(written.after(0), None, "nothing has come");
        ["a\n\n", "b\n\n"].into_iter().for_each(|event| written.add(event.as_bytes(), false));
        for (place, expected) in [(0, events("a\n\nb\n\n")), (3, events("b\n\n")), (6, None)] {
            assert_eq!(written.after(place), expected, "{place}");
        }

        written.add(b"c\n\n", true);
        assert_eq!((written.after(3), written.after(6)), (Some(Read::Lost), events("c\n\n")));
        written.end = Some(Read::End(1, 2));
        assert_eq!((written.after(6), written.after(9)), (events("c\n\n"), Some(Read::End(1, 2))));
    }

    #[test]
    fn a_reader_who_is_behind_gets_whole_events_of_bounded_size() {
        let event = |bytes: usize, end: &str| " ".repeat(bytes - end.len()) + end;
        let (small, large) = (event(MAX_READ_BYTES / 2, "\n\n"), event(MAX_READ_BYTES + 1, "\r\n\r\n"));
        for (all, first) in [
            (vec![&small, &small, &small], small.clone() + &small),
            (vec![&small, &large], small.clone()),
            (vec![&large, &small], large.clone()),
        ] {
            let mut written = Written::default();
            all.iter().for_each(|event| written.add(event.as_bytes(), false));
            assert_eq!(written.after(0), events(&first), "{}", first.len());
        }
    }

    #[tokio::test]
    async fn all_readers_read_one_source_however_they_take_turns() {
        let parts = (0..100).map(|number| Read::Events(format!("{number}\n\n").into())).chain([Read::End(1, 2)]);
        let paced = stream::iter(parts).then(|part| async {
            tokio::task::yield_now().await;
            part
        });
        let stream = Arc::new(LiveStream::new(paced.boxed(), None));
        let read = |leaves_after: usize| {
            let body = stream.to_body(WireForm::OpenAi, |end| assert_eq!(*end, Read::End(1, 2)));
            tokio::spawn(async move {
                let parts: Vec<_> = body.take(leaves_after).map(|part| part.expect("it is whole")).collect().await;
                parts.concat()
            })
        };
        let readers = [read(3), read(usize::MAX), read(usize::MAX), read(1)];
        let whole: String = (0..100).map(|number| format!("{number}\n\n")).collect();
        for (reader, is_patient) in readers.into_iter().zip([false, true, true, false]) {
            let text = reader.await.expect("it goes on");
            assert!(if is_patient { text == whole.as_bytes() } else { whole.as_bytes().starts_with(&text) });
        }
    }
}
