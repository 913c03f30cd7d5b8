"""Tests that the single-pass response parser matches the HTTP and JSON parsers, or defers to them."""

import json
import socket
from urllib.parse import urlsplit

import pytest
from bad_servers import serving
from processes import Node

from tollgate import Client, UnexpectedAnswer
from tollgate._acquire import read_decision
from tollgate._admission import _constants, read_admission
from tollgate._http_response import ResponseParser, usual_reply

USAGE = {"remaining": 1, "retry_after_ms": 0, "reset_after_ms": 5}
LIMIT = {"name": "a", "allowed": True, "limit": 2, **USAGE, "shard": 3}
OTHER = {**LIMIT, "name": "b]}", "limit": 2**64 - 1, "remaining": 7, "reset_after_ms": 9, "shard": 0}


def response(**change: object) -> bytes:
    answer = {"allowed": True, **USAGE, "degraded": False, "limits": [LIMIT], **change}
    body = json.dumps(answer, separators=(",", ":"), ensure_ascii=False).encode()
    head = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n" % len(body)
    return head + b"ratelimit-policy: p\r\nratelimit: r\r\ndate: d\r\n\r\n" + body


def check(data: bytes) -> None:
    admission = read_admission(data)
    assert admission is not None
    for reply in ResponseParser().feed(data), usual_reply(data):
        assert reply is not None
        assert vars(admission) == vars(read_decision(reply))
    assert [size for size in range(2 * len(data) + 1) if read_admission((data * 2)[:size])] == [len(data)]


@pytest.mark.parametrize("limits", [[LIMIT], [OTHER, LIMIT, OTHER]])
def test_it_has_the_result_of_the_parsers(limits: list[object]) -> None:
    check(response(limits=limits))


def test_both_shortcuts_read_a_response_over_tls() -> None:
    data = response().replace(b"date:", b"strict-transport-security: max-age=1\r\ndate:")
    check(data)


def test_it_reads_the_layout_of_a_real_node(node: Node) -> None:
    server = urlsplit(node.url)
    body = json.dumps({"endpoint": "admission", "limit": {"rate": 1000, "per": "1s"}})
    head = f"POST /v1/acquire HTTP/1.1\r\nhost: {server.netloc}\r\ncontent-type: application/json"
    with socket.create_connection((server.hostname, server.port or 80), timeout=30) as connection:
        connection.sendall(f"{head}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
        check(connection.recv(4096))


@pytest.mark.parametrize("change", [{"allowed": False}, {"degraded": True}, {"reservation": "r"}, {"limits": []}])
def test_another_decision_is_left_to_the_parsers(change: dict[str, object]) -> None:
    assert read_admission(response(**change)) is None


@pytest.mark.parametrize("change", [{"allowed": False}, {"name": "é"}, {"name": "\\"}, {"unit": "tokens"}])
@pytest.mark.parametrize("before", [[], [LIMIT]])
def test_an_unusual_limit_is_left_to_the_parsers(before: list[object], change: dict[str, object]) -> None:
    assert read_admission(response(limits=[*before, LIMIT | change])) is None


def test_more_capacities_than_its_cache_holds_are_read_correctly() -> None:
    for capacity in range(3 * _constants.MAX_SIZE):
        admission = read_admission(response(limits=[LIMIT | {"limit": capacity}]))
        assert admission is not None
        assert admission.limits[0].limit == capacity
        assert len(_constants) <= _constants.MAX_SIZE


def test_a_decision_is_not_accepted_as_the_response_to_another_call() -> None:
    def admit(connection: socket.socket, _: object) -> None:
        while connection.recv(4096):
            connection.sendall(response())

    with serving(admit) as url, Client(url, discover=False, timeout=30) as client:
        assert client.acquire("a", wait_ms=1).remaining == 1
        with pytest.raises(UnexpectedAnswer, match="/v1/cluster"):
            client.cluster()
