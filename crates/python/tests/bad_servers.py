"""Minimal socket servers that send invalid or slow responses."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterator
from typing import Callable

Behaviour = Callable[[socket.socket, threading.Event], None]


@contextlib.contextmanager
def serving(behave: Behaviour) -> Iterator[str]:
    """Has a server treat each connection so, and gives its address."""
    over = threading.Event()
    threads: list[threading.Thread] = []

    def treat(connection: socket.socket) -> None:
        # A client that gives up closes its end, which is what these tests are about.
        with connection, contextlib.suppress(OSError):
            behave(connection, over)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = listener.accept()
                thread = threading.Thread(target=treat, args=(connection,))
                threads.append(thread)
                thread.start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        acceptor = threading.Thread(target=accept)
        acceptor.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            over.set()
            # Closing alone does not wake a thread that accepts.
            listener.shutdown(socket.SHUT_RDWR)
            acceptor.join()
            for thread in threads:
                thread.join()


def _read_request(connection: socket.socket) -> None:
    received = b""
    while b"\r\n\r\n" not in received:
        received += connection.recv(65_536)


def answers_html(connection: socket.socket, _: threading.Event) -> None:
    """A proxy in front of nothing."""
    _read_request(connection)
    body = b"<html><h1>Welcome</h1></html>"
    connection.sendall(
        b"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
    )


def answers_json_of_another(connection: socket.socket, _: threading.Event) -> None:
    _read_request(connection)
    connection.sendall(b'HTTP/1.1 200 OK\r\ncontent-length: 15\r\n\r\n{"status":"ok"}')


def answers_garbage(connection: socket.socket, _: threading.Event) -> None:
    _read_request(connection)
    connection.sendall(b"\x00\x01\x02 no HTTP at all\r\n\r\n")


def closes_at_once(connection: socket.socket, _: threading.Event) -> None:
    _read_request(connection)


def closes_in_the_middle(connection: socket.socket, _: threading.Event) -> None:
    _read_request(connection)
    connection.sendall(b'HTTP/1.1 200 OK\r\ncontent-length: 500\r\n\r\n{"allowed":')


def never_answers(_: socket.socket, over: threading.Event) -> None:
    over.wait()


def drips_headers(connection: socket.socket, over: threading.Event) -> None:
    """A byte now and then: no single read is ever late."""
    _read_request(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\nx-slow: ")
    while not over.wait(0.02):
        connection.sendall(b"a")


def drips_body(connection: socket.socket, over: threading.Event) -> None:
    _read_request(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000\r\n\r\n")
    while not over.wait(0.02):
        connection.sendall(b" ")


def breaks_off_events(connection: socket.socket, event: bytes) -> None:
    """A node that ends in the middle of a stream of events."""
    _read_request(connection)
    data = b"event: progress\ndata: %s\n\n" % event
    connection.sendall(
        b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n%x\r\n%s\r\n"
        % (len(data), data)
    )


def sends_no_events(connection: socket.socket, _: threading.Event) -> None:
    _read_request(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ncontent-length: 0\r\n\r\n")
