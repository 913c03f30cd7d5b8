"""Parses HTTP/1.1 responses (RFC 9112). No I/O."""

from __future__ import annotations

import re
import zlib
from collections.abc import Generator
from typing import Optional, cast

from tollgate._steps import Reply

#: Bytes per read. It is the largest TLS record, so that no decrypted data stays in the TLS layer.
READ_SIZE = 16_384
#: Maximum size of a response head or a chunk header, as in httpx.
MAX_HEAD = 100 * 1024
#: Maximum size of a response. The largest is the list of limits, at a few hundred bytes each.
MAX_RESPONSE = 32 << 20

# A node sends Content-Length in one of two places.
_NODE_HEAD = re.compile(
    r"HTTP/1\.1 (200 OK|429 Too Many Requests)\r\ncontent-type: [ -~]+\r\n(?:content-length: ([0-9]{1,5})\r\n|)"
    r"ratelimit-policy: ([ -~]+)\r\nratelimit: ([ -~]+)\r\n(?:retry-after: ([0-9]+)\r\n|)"
    r"(?:strict-transport-security: [ -~]+\r\n|)(?:date: [ -~]+\r\n|)"
    r"(?(2)|content-length: ([0-9]{1,5})\r\n)\r\n"
)
_STATUS = re.compile(r"HTTP/1\.([01]) ([1-9][0-9][0-9])(?: .*)?\r?")
# The middleware forwards header values, so they must not contain control characters.
_FIELD = re.compile(r"^([-!#$%&'*+.^_`|~0-9A-Za-z]+):([\t -~\x80-\xff]*)\r?$", re.MULTILINE)
_FOLD = re.compile(r"\r?\n[ \t]+")
_LENGTH = re.compile(r"([0-9]{1,18})(?:, *\1)*")
_CHUNK = re.compile(r"([0-9A-Fa-f]{1,16})[ \t]*(?:;.*)?\r")
_HEAD_END = re.compile(rb"\n\r?\n")
_LINE_END = re.compile(rb"\n")


class ProtocolError(OSError):
    """The response is malformed, incomplete or too large."""


def usual_reply(data: bytes) -> Optional[Reply]:
    """Parses one complete decision, exactly as a node formats it. Returns None if `ResponseParser` is needed."""
    head = _NODE_HEAD.match(data.decode("latin-1"))
    if head is None:
        return None
    status, length, policy, quota, retry_after, late_length = head.groups()
    body = data[head.end() :]
    if len(body) != int(length or late_length):
        return None
    headers = {"ratelimit": quota, "ratelimit-policy": policy}
    if retry_after:
        headers["retry-after"] = retry_after
    return Reply(200 if status == "200 OK" else 429, headers, body)


class ResponseParser:
    """Incremental parser of one response. Its generators yield when they need more data."""

    def __init__(self) -> None:
        #: True if the response is complete and the connection can carry another request.
        self.is_reusable = False
        self._buffer = bytearray()
        self._received = 0
        self._is_closed = False
        self._steps = self._response()

    def feed(self, data: bytes) -> Optional[Reply]:
        """Consumes data, which is empty at the end of the stream. Returns the response once it is complete.

        Raises:
            ProtocolError: The response is malformed, incomplete or too large.
        """
        self._received += len(data)
        if self._received > MAX_RESPONSE:
            raise ProtocolError("the response is too large")
        self._buffer += data
        self._is_closed = not data
        try:
            next(self._steps)
        except StopIteration as end:
            return cast(Reply, end.value)
        if self._is_closed:
            raise ProtocolError("the server disconnected before the response was complete")
        return None

    def _response(self) -> Generator[None, None, Reply]:
        status = 100
        while status < 200:
            status, headers, is_persistent = _head((yield from self._until(_HEAD_END)))
        body = b"" if status in (204, 304) else (yield from self._body(headers))
        if body and headers.get("content-encoding", "").lower() in ("gzip", "deflate"):
            body = _inflate(body)
        # Surplus data would be mistaken for the next response.
        self.is_reusable = is_persistent and not self._buffer and not self._is_closed
        return Reply(status, headers, body)

    def _body(self, headers: dict[str, str]) -> Generator[None, None, bytes]:
        if "transfer-encoding" in headers:
            if headers["transfer-encoding"].lower() != "chunked":
                raise ProtocolError("unsupported Transfer-Encoding")
            return (yield from self._chunks())
        if "content-length" in headers:
            return (yield from self._take(int(_parse(_LENGTH, headers["content-length"], "Content-Length")[1])))
        while not self._is_closed:
            yield
        return bytes(self._buffer)

    def _chunks(self) -> Generator[None, None, bytes]:
        body = bytearray()
        while size := int(_parse(_CHUNK, (yield from self._until(_LINE_END)), "chunk size")[1], 16):
            body += yield from self._take(size)
            if (yield from self._take(2)) != b"\r\n":
                raise ProtocolError("malformed chunk")
        while (yield from self._until(_LINE_END)).strip():
            pass  # Trailers are ignored.
        return bytes(body)

    def _take(self, size: int) -> Generator[None, None, bytes]:
        while len(self._buffer) < size:
            yield
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken

    def _until(self, delimiter: re.Pattern[bytes]) -> Generator[None, None, str]:
        start = 0
        while not (found := delimiter.search(self._buffer, start, MAX_HEAD)):
            if len(self._buffer) >= MAX_HEAD:
                raise ProtocolError("the response head is too large")
            # A delimiter may span two reads.
            start = max(len(self._buffer) - 2, 0)
            yield
        text = self._buffer[: found.start()].decode("latin-1")
        del self._buffer[: found.end()]
        return text


def _head(text: str) -> tuple[int, dict[str, str], bool]:
    """The status, the headers by lower-case name, and whether the connection stays open."""
    if "\n " in text or "\n\t" in text:
        text = _FOLD.sub(" ", text)
    first, _, rest = text.partition("\n")
    minor, status = _parse(_STATUS, first, "status line").groups()
    fields = _FIELD.findall(rest)
    if len(fields) != text.count("\n"):
        raise ProtocolError("malformed header")

    headers: dict[str, str] = {}
    for written, padded in fields:
        name, value = written.lower(), padded.strip(" \t")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return int(status), headers, minor == "1" and "close" not in headers.get("connection", "").lower()


def _parse(pattern: re.Pattern[str], text: str, name: str) -> re.Match[str]:
    found = pattern.fullmatch(text)
    if found is None:
        raise ProtocolError(f"malformed {name}")
    return found


def _inflate(body: bytes) -> bytes:
    # Adding 32 accepts both the gzip and the zlib header.
    inflater = zlib.decompressobj(zlib.MAX_WBITS + 32)
    try:
        inflated = inflater.decompress(body, MAX_RESPONSE)
    except zlib.error as error:
        raise ProtocolError("malformed compressed body") from error
    if not inflater.eof:
        raise ProtocolError("the compressed body is incomplete or too large")
    return inflated
