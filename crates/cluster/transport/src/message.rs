//! The wire format of [`Calls`](crate::Calls): `u8 kind | u64 incarnation | u64 number | body`, little-endian.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The size of a message header.
pub(crate) const MESSAGE_HEADER_BYTES: usize = 17;

/// Uniquely identifies a call among all runs of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallId {
    /// Identifies the caller's process, so that responses to an earlier run are ignored.
    pub(crate) incarnation: u64,
    /// The call's sequence number within that run.
    pub(crate) number: u64,
}

/// Kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A request that expects a response.
    Request,
    /// The response to a request.
    Answer,
    /// An error response: the receiver was overloaded and did not handle the request.
    Busy,
    /// An error response: the real response exceeds the maximum frame size.
    AnswerTooLarge,
    /// A one-way message. Its [`CallId`] is ignored.
    Notice,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Request, Self::Answer, Self::Busy, Self::AnswerTooLarge, Self::Notice];

    /// Returns the wire code. Never change or reuse a code.
    fn code(self) -> u8 {
        match self {
            Self::Request => 1,
            Self::Answer => 2,
            Self::Busy => 3,
            Self::AnswerTooLarge => 4,
            Self::Notice => 5,
        }
    }
}

/// A message between two [`Calls`](crate::Calls).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    pub(crate) call: CallId,
    pub(crate) body: Bytes,
}

impl Message {
    pub(crate) fn encode(&self) -> Bytes {
        let mut frame = BytesMut::with_capacity(MESSAGE_HEADER_BYTES + self.body.len());
        frame.put_u8(self.kind.code());
        frame.put_u64_le(self.call.incarnation);
        frame.put_u64_le(self.call.number);
        frame.put_slice(&self.body);
        frame.freeze()
    }

    /// Decodes a message. Returns `None` if the frame is malformed.
    pub(crate) fn decode(mut frame: Bytes) -> Option<Self> {
        if frame.len() < MESSAGE_HEADER_BYTES {
            return None;
        }
        let code = frame.get_u8();
        let kind = Kind::ALL.into_iter().find(|kind| kind.code() == code)?;
        let call = CallId { incarnation: frame.get_u64_le(), number: frame.get_u64_le() };
        Some(Self { kind, call, body: frame })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_arrive_as_they_were_sent() {
        for (kind, body) in Kind::ALL.into_iter().zip([&b"body"[..], b"", b"x", b"long enough", b"!"]) {
            let call = CallId { incarnation: u64::MAX, number: 3 };
            let message = Message { kind, call, body: Bytes::from_static(body) };
            assert_eq!(Message::decode(message.encode()), Some(message));
        }
    }

    #[test]
    fn what_is_no_message_is_refused() {
        for frame in [&b""[..], &[1; MESSAGE_HEADER_BYTES - 1], &[0; MESSAGE_HEADER_BYTES], &[9; 100]] {
            assert_eq!(Message::decode(Bytes::copy_from_slice(frame)), None);
        }
    }
}
