"""Collects the responses of a connection from httptools, and bounds their size. No I/O."""

from __future__ import annotations

from typing import Optional

import httptools

from tollgate._steps import Reply

#: Bytes per read. It is the largest TLS record, so that no decrypted data stays in the TLS layer.
READ_SIZE = 16_384
#: Maximum size of a response head, as in httpx.
MAX_HEAD = 100 * 1024
#: Maximum size of a response. The largest is the list of limits, at a few hundred bytes each.
MAX_RESPONSE = 32 << 20


class ProtocolError(OSError):
    """The response is malformed, incomplete or too large."""


class ResponseParser:
    """Parses the responses of one connection, one at a time. httptools calls the methods that start with `on_`."""

    def __init__(self) -> None:
        #: True if the last response is complete and the connection can carry another request.
        self.is_reusable = False
        self._parser = httptools.HttpResponseParser(self)
        self._received = 0
        #: 0 until the head is complete.
        self._status = 0
        self._headers: dict[str, str] = {}
        self._body: list[bytes] = []
        self._reply: Optional[Reply] = None

    def feed(self, data: bytes) -> Optional[Reply]:
        """Consumes data, which is empty at the end of the stream. Returns the response once it is complete.

        Raises:
            ProtocolError: The response is malformed, incomplete or too large.
        """
        if not data:
            return self._end_of_stream()
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserCallbackError as error:
            # A signal handler can raise inside a callback, as on Ctrl-C.
            raise error.__context__ or error from None
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if self._reply is None:
                raise ProtocolError(f"malformed response: {error}") from None
            # Only the data after the response is malformed, and the request may have been charged.
            self.is_reusable = False

        self._received += len(data)
        if self._received > (MAX_RESPONSE if self._status else MAX_HEAD):
            raise ProtocolError("the response is too large")
        reply = self._reply
        if reply is not None:
            self._reply, self._received, self._status = None, 0, 0
        return reply

    def on_message_begin(self) -> None:
        # Surplus data after a complete response would be mistaken for the next one.
        self.is_reusable = False
        self._headers, self._body = {}, []

    def on_header(self, name: bytes, value: bytes) -> None:
        key, text = name.lower().decode("latin-1"), value.strip().decode("latin-1")
        self._headers[key] = f"{self._headers[key]}, {text}" if key in self._headers else text

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()

    def on_body(self, body: bytes) -> None:
        self._body.append(body)

    def on_message_complete(self) -> None:
        if self._status < 200:
            # An interim response, such as 100 Continue, precedes the final one.
            self._status = 0
        elif self._reply is None:
            self._reply = Reply(self._status, self._headers, b"".join(self._body))
            self.is_reusable = self._parser.should_keep_alive()

    def _end_of_stream(self) -> Reply:
        """A body without a declared length ends with the stream. httptools has no call that reports this end."""
        if not self._status or "content-length" in self._headers or "transfer-encoding" in self._headers:
            raise ProtocolError("the server disconnected before the response was complete")
        return Reply(self._status, self._headers, b"".join(self._body))
