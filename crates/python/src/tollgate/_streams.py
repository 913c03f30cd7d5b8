"""API calls that send JSON Lines or receive server-sent events."""

from __future__ import annotations

import io
import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Optional, Union

import httpx

from tollgate._call import Call, path, present
from tollgate._json import loads
from tollgate.models import BatchAnswer, BatchProgress

#: A file path, the file's contents, or an iterable of lines.
Lines = Union["os.PathLike[str]", str, bytes, Iterable[Union[str, bytes]]]

#: Read timeout for event streams, in seconds. A node sends a keep-alive comment every 15 s.
SILENCE = 20.0


def submit_jsonl(
    queue: str,
    lines: Lines,
    *,
    encoding: Optional[str] = None,
    skip_invalid: Optional[bool] = None,
    expires_in: Optional[int] = None,
    metadata: Optional[Mapping[str, Any]] = None,
    not_before: Optional[str] = None,
    priority: Optional[int] = None,
    webhook: Optional[str] = None,
    idempotency_key: Optional[str] = None,
) -> Call[BatchAnswer]:
    """Submits a batch from JSON Lines, with up to 50,000 messages and 200 MiB.

    Each line is a prompt string, such as `"Hi"`, or an object with the fields of `JobMessage`, such as
    `{"prompt": "Hi", "custom_id": "7"}`. All lines are read into memory before they are sent.

    Args:
        queue: Name of the queue.
        lines: A `pathlib.Path`, the contents of a file, or an iterable of lines, such as an open file.
        encoding: Encoding of a file or of bytes, such as `windows-1250`. Default: UTF-8, or that of a byte order mark.
        skip_invalid: True to skip invalid lines and list them in the response's `skipped`. Default: an invalid line
            rejects the whole batch.
        expires_in: Seconds until queued messages expire, up to 30 days. Default: never.
        metadata: Arbitrary JSON object to store with the batch.
        not_before: Earliest time to run the messages, in RFC 3339 format.
        priority: Priority of messages that do not set one, from 1 (highest) to 5. Default: the queue's priority.
        webhook: URL to notify when the batch ends. The request is signed with the cluster's webhook secret.
        idempotency_key: Key that lets the server deduplicate retries.
    """
    query = {
        "encoding": encoding,
        "skip_invalid": skip_invalid,
        "expires_in": expires_in,
        "metadata": metadata,
        "not_before": not_before,
        "priority": priority,
        "webhook": webhook,
    }
    return Call(
        "POST",
        path("/v1/queues/{}/batches", queue),
        BatchAnswer,
        query=present(query),
        lines=_content(lines, encoding),
        idempotency_key=idempotency_key,
        idempotent=idempotency_key is not None,
    )


def _content(lines: Lines, encoding: Optional[str]) -> bytes:
    if isinstance(lines, os.PathLike):
        return Path(lines).read_bytes()
    if isinstance(lines, bytes):
        return lines
    if isinstance(lines, (io.RawIOBase, io.BufferedIOBase)):
        # Splitting into lines would corrupt UTF-16.
        return b"".join(lines)
    if isinstance(lines, str):
        # Catch a file name passed as a string, which the node would reject as invalid JSON.
        if not lines.lstrip("\ufeff").lstrip().startswith(("{", '"')):
            raise ValueError(f"lines: {lines[:50]!r} is not JSON; to submit a file, pass a pathlib.Path")
        return as_utf8(lines, encoding)
    encoded = (as_utf8(line, encoding) if isinstance(line, str) else line for line in lines)
    return b"\n".join(line.rstrip(b"\r\n") for line in encoded)


def as_utf8(text: str, encoding: Optional[str]) -> bytes:
    """Encodes text for an upload. Raises `ValueError` if the node would decode it with another `encoding`."""
    if encoding is not None and encoding.lower() not in ("utf-8", "utf8"):
        raise ValueError("encoding: does not apply to text that is already decoded; pass a pathlib.Path or bytes")
    return text.encode()


def batch_events(batch: str) -> Call[httpx.Response]:
    """Opens the event stream of a batch. Parse its lines with `progress`."""
    return Call("GET", path("/v1/batches/{}/events", batch), httpx.Response, idempotent=True)


def progress(line: str) -> Iterator[BatchProgress]:
    """Yields the event in a line, if any. A node sends each event's data on a single line.

    Raises:
        ValueError: The data is not a valid `BatchProgress`.
    """
    if line.startswith("data:"):
        yield loads(BatchProgress, line[5:].encode())
