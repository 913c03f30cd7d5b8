"""Tests HTTP response framing across arbitrary read boundaries."""

from __future__ import annotations

import pytest

from tollgate._http_response import MAX_HEAD, ProtocolError, ResponseParser
from tollgate._steps import Reply

MAX_RESPONSE = 2 * MAX_HEAD
OK = b"HTTP/1.1 200 OK\r\n"
SIZED = b"Content-Length: 2\r\n\r\n{}"
CHUNKED = OK + b"Transfer-Encoding: Chunked\r\n\r\n"


def parse(data: bytes, size: int = 16_384) -> tuple[Reply, bool]:
    parser, start = ResponseParser(), 0
    while (reply := parser.feed(data[start : start + size])) is None:
        start += size
    return reply, parser.is_reusable


@pytest.mark.parametrize(
    ("data", "is_reusable"),
    [
        (OK + SIZED, True),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + OK + SIZED, True),
        (CHUNKED + b"1;a=b\r\n{\r\n1\r\n}\r\n0\r\nx: y\r\n\r\n", True),
        (OK + b"Connection: Close\r\n" + SIZED, False),
        (b"HTTP/1.0 200 OK\r\n" + SIZED, False),
        (OK + b"\r\n{}", False),
    ],
)
def test_a_response_is_parsed_from_reads_of_any_size(data: bytes, is_reusable: bool) -> None:
    for size in range(1, len(data) + 1):
        reply, reusable = parse(data, size)
        assert (reply.status, reply.body, reusable) == (200, b"{}", is_reusable)


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (OK + SIZED[:-1], "disconnected"),
        (CHUNKED + b"2\r\n{}\r\n", "disconnected"),
        (b"", "disconnected"),
        (OK, "disconnected"),
        (OK + b"transfer-encoding: br\r\n\r\n", "disconnected"),
        (OK + b"content-length: 3\r\n" + SIZED, "Content-Length"),
        (OK + b"content-length: -1\r\n\r\n", "Content-Length"),
        # The middleware forwards header values.
        (OK + b"ratelimit: a\rb: c\r\n" + SIZED, "malformed"),
        (OK + b"ratelimit: a\0\r\n" + SIZED, "malformed"),
        (CHUNKED + b"-1\r\n", "chunk size"),
        (CHUNKED + b"1\r\n{}\r\n", "malformed"),
        (b"HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n", "malformed"),
        (OK + b"x" * MAX_HEAD, "too large"),
        (b"HTTP/1.1 100 Continue\r\n\r\n" * 5000, "too large"),
        (OK + b"\r\n" + bytes(MAX_RESPONSE), "too large"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_or_oversized_response_is_rejected(
    data: bytes, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tollgate._http_response.MAX_RESPONSE", MAX_RESPONSE)
    with pytest.raises(ProtocolError, match=problem):
        parse(data)


@pytest.mark.parametrize("surplus", [b"H", b"\0", OK + b"content-length: 1\r\n\r\nx"])
def test_surplus_data_ends_the_connection_but_not_the_response(surplus: bytes) -> None:
    reply, is_reusable = parse(OK + SIZED + surplus)
    assert (reply, is_reusable) == (Reply(200, {"content-length": "2"}, b"{}"), False)


def test_each_response_of_a_connection_has_its_own_headers_and_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tollgate._http_response.MAX_RESPONSE", 100)
    parser = ResponseParser()
    for number in range(5):
        reply = parser.feed(OK + b"RateLimit: a \r\nratelimit: %d\r\n" % number + SIZED)
        assert reply == Reply(200, {"ratelimit": f"a, {number}", "content-length": "2"}, b"{}")
        assert parser.is_reusable


def test_an_interrupt_during_parsing_reaches_the_caller() -> None:
    class Interrupted(ResponseParser):
        def on_body(self, body: bytes) -> None:
            raise KeyboardInterrupt(body)

    with pytest.raises(KeyboardInterrupt):
        Interrupted().feed(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\na")
