"""Tests HTTP response framing across arbitrary read boundaries."""

from __future__ import annotations

import gzip

import pytest

from tollgate._http_response import MAX_HEAD, ProtocolError, ResponseParser, usual_reply
from tollgate._steps import Reply

MAX_RESPONSE = 2 * MAX_HEAD
OK = b"HTTP/1.1 200 OK\r\n"
SIZED = b"Content-Length: 2\r\n\r\n{}"
CHUNKED = OK + b"Transfer-Encoding: Chunked\r\n\r\n"
GZIP = OK + b"content-encoding: gzip\r\n\r\n"


def parse(data: bytes, size: int = 16_384) -> tuple[Reply, bool]:
    parser, start = ResponseParser(), 0
    while (reply := parser.feed(data[start : start + size])) is None:
        start += size
    return reply, parser.is_reusable


@pytest.mark.parametrize(
    ("data", "is_reusable"),
    [
        (OK + SIZED, True),
        (OK + b"content-length: 2\r\nx: a\r\n b\r\n" + SIZED, True),
        (b"HTTP/1.1 200\ncontent-length:2\n\n{}", True),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + OK + SIZED, True),
        (CHUNKED + b"1;a=b\r\n{\r\n1\r\n}\r\n0\r\nx: y\r\n\r\n", True),
        (OK + b"Connection: Close\r\n" + SIZED, False),
        (b"HTTP/1.0 200 OK\r\n" + SIZED, False),
        (OK + b"\r\n{}", False),
        (GZIP + gzip.compress(b"{}", mtime=0), False),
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
        (OK + b"content-length: 3\r\n" + SIZED, "Content-Length"),
        (OK + b"content-length: -1\r\n\r\n", "Content-Length"),
        (OK + b"ratelimit: a\rb: c\r\n" + SIZED, "header"),
        (OK + b"transfer-encoding: br\r\n\r\n", "unsupported"),
        (CHUNKED + b"-1\r\n", "chunk size"),
        (CHUNKED + b"1\r\n{}\r\n", "chunk"),
        (OK + b"x" * MAX_HEAD, "too large"),
        (OK + b"\r\n" + bytes(MAX_RESPONSE), "too large"),
        (GZIP + gzip.compress(bytes(2 * MAX_RESPONSE)), "too large"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_or_oversized_response_is_rejected(
    data: bytes, problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tollgate._http_response.MAX_RESPONSE", MAX_RESPONSE)
    with pytest.raises(ProtocolError, match=problem):
        parse(data)


def test_the_shortcut_takes_only_one_complete_response_and_agrees_with_the_parser() -> None:
    data = OK + b"content-type: application/json\r\ncontent-length: 2\r\nratelimit-policy: p\r\nratelimit: r\r\n\r\n{}"
    usual, (parsed, _) = usual_reply(data), parse(data)
    assert usual
    assert usual.body == parsed.body
    assert usual.headers.items() <= parsed.headers.items()
    assert [size for size in range(2 * len(data)) if usual_reply((data * 2)[:size])] == [len(data)]
