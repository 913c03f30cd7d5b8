//! HTTP/1.1 messages, parsed from the bytes of a connection.

/// A request or a response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Message<'a> {
    /// The first line and the headers, without the empty line behind them.
    pub head: &'a str,
    /// The body, of `Content-Length` bytes. Empty without that header.
    pub body: &'a [u8],
}

impl<'a> Message<'a> {
    /// The first message of `bytes`; `None` while it is not complete, or its head is not UTF-8.
    #[must_use]
    pub fn first_of(bytes: &'a [u8]) -> Option<Self> {
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")?;
        let head = std::str::from_utf8(&bytes[..end]).ok()?;
        let length = head.lines().filter_map(|line| line.split_once(':')).find_map(|(name, value)| {
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok()).flatten()
        });
        let body = bytes.get(end + 4..end + 4 + length.unwrap_or(0))?;
        Some(Self { head, body })
    }

    /// The status of a response, as `200`.
    #[must_use]
    pub fn status(&self) -> Option<&'a str> {
        self.head.split_whitespace().nth(1).filter(|_| self.head.starts_with("HTTP/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_complete_when_its_body_is() {
        let message =
            |text: &'static str| Message::first_of(text.as_bytes()).map(|message| (message.head, message.body));
        assert_eq!(message("GET / HTTP/1.1\r\nhost: a\r\n"), None);
        assert_eq!(message("GET / HTTP/1.1\r\n\r\nnext"), Some(("GET / HTTP/1.1", &b""[..])));
        assert_eq!(message("POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\nab"), None);
        let head = "POST / HTTP/1.1\r\nContent-Length: 3";
        assert_eq!(message("POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\nabcd"), Some((head, &b"abc"[..])));
        let status = |text: &'static str| Message::first_of(text.as_bytes()).and_then(|message| message.status());
        assert_eq!((status("HTTP/1.1 429 No\r\n\r\n"), status("GET / HTTP/1.1\r\n\r\n")), (Some("429"), None));
    }
}
