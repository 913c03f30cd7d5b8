"""A persistent HTTP/1.1 connection of the blocking client."""

from __future__ import annotations

import contextlib
import socket
import ssl
from typing import Callable

from tollgate._clock import monotonic
from tollgate._http_request import Origin
from tollgate._http_response import READ_SIZE, ResponseParser
from tollgate._readiness import poller
from tollgate._steps import Reply

#: Longest single wait in milliseconds. `poll` takes a 32-bit timeout.
MAX_POLL_MS = 3_600_000.0


class Connection:
    """Handles one request at a time. The socket is non-blocking, so setting a deadline needs no system call."""

    is_reusable: bool
    poll: Callable[[float], object]

    def __init__(self, origin: Origin, tls: ssl.SSLContext, until: float) -> None:
        """Connects before a deadline, or raises `OSError`."""
        self._origin = origin
        self._parser = ResponseParser()
        self._socket = _connect(origin, until)
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if origin.is_tls:
                tls.set_alpn_protocols(["http/1.1"])
                self._socket.settimeout(_left(until))
                self._socket = tls.wrap_socket(self._socket, server_hostname=origin.host)
            self._socket.setblocking(False)
        except BaseException:
            self._socket.close()
            raise
        self.poll = poller(self._socket.fileno())
        self.is_reusable = True

    def close(self) -> None:
        """Closes the descriptor. It sends nothing, so a forked child does not disturb its parent."""
        self._socket.close()

    def request(self, path: str, content: bytes, until: float) -> Reply:
        """Sends a request and reads its response.

        Raises:
            TimeoutError: The deadline passed.
            OSError: The connection broke, or the response is malformed.
        """
        self.is_reusable = False
        is_sent = self._send(self._origin.encode(path, content), until)
        while (reply := self._parser.feed(self._receive(until))) is None:
            if monotonic() >= until:
                raise TimeoutError
        self.is_reusable = is_sent and self._parser.is_reusable
        return reply

    def _send(self, data: bytes, until: float) -> bool:
        """Returns False if the server stopped reading. It may still have responded, for example with a 413."""
        while data:
            try:
                sent = self._socket.send(data)
                if sent == len(data):
                    break
                data = data[sent:]
            except (BlockingIOError, ssl.SSLWantWriteError):
                _wait(poller(self._socket.fileno(), is_writing=True), until)
            except ssl.SSLWantReadError:
                _wait(self.poll, until)
            except OSError:
                return False
        return True

    def _receive(self, until: float) -> bytes:
        poll = self.poll
        while True:
            # The first wait is inlined, because it is nearly always the only one.
            left_ms = (until - monotonic()) * 1000.0
            if not (0.0 < left_ms < MAX_POLL_MS and poll(left_ms)):
                _wait(poll, until)
            try:
                return self._socket.recv(READ_SIZE)
            except (BlockingIOError, ssl.SSLWantReadError):
                poll = self.poll
            except ssl.SSLWantWriteError:
                poll = poller(self._socket.fileno(), is_writing=True)


def _wait(poll: Callable[[float], object], until: float) -> None:
    while (left_ms := (until - monotonic()) * 1000) > 0:
        if poll(min(MAX_POLL_MS, left_ms)):
            return
    # The response may have arrived in time while this thread was not scheduled.
    if not poll(0):
        raise TimeoutError


def _connect(origin: Origin, until: float) -> socket.socket:
    """Tries each address of the host in order, giving each an equal share of the remaining time."""
    *others, last = (
        str(found[-1][0]) for found in socket.getaddrinfo(origin.host, origin.port, type=socket.SOCK_STREAM)
    )
    for tried, address in enumerate(others):
        with contextlib.suppress(OSError):
            return socket.create_connection((address, origin.port), _left(until) / (len(others) + 1 - tried))
    return socket.create_connection((last, origin.port), _left(until))


def _left(until: float) -> float:
    """Seconds until a deadline. It is never 0, which would make a socket non-blocking."""
    return max(until - monotonic(), 1e-6)
