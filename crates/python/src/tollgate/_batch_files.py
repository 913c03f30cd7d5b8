"""API calls that upload a file of prompts."""

from __future__ import annotations

import os
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Optional, TypedDict, TypeVar, Union

from tollgate._call import Call, path, present
from tollgate._json import dumps
from tollgate.models import BatchAnswer, BatchEstimate

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")

#: A file path, the file's contents, or an open file.
File = Union["os.PathLike[str]", str, bytes, IO[bytes], IO[str]]

#: Time allowed for reading a file, in milliseconds. A small workbook can hold 50,000 rows.
READ_MS = 120_000


class FileSettings(TypedDict, total=False):
    """How to read a file and run its messages. These are the settings of the HTTP upload."""

    column: Optional[str]
    prompt: Optional[str]
    id_column: Optional[str]
    format: Optional[str]
    filename: Optional[str]
    sheet: Optional[str]
    delimiter: Optional[str]
    encoding: Optional[str]
    header_row: Optional[int]
    skip_invalid: Optional[bool]
    model: Optional[str]
    system_prompt: Optional[str]
    parameters: Optional[Mapping[str, Any]]
    max_cost_micros: Optional[int]
    priority: Optional[int]
    not_before: Optional[str]
    expires_in: Optional[int]
    metadata: Optional[Mapping[str, Any]]
    webhook: Optional[str]
    webhook_events: Optional[Sequence[str]]
    webhook_secret: Optional[str]


def submit_file(
    queue: str, file: File, *, idempotency_key: Optional[str] = None, **settings: Unpack[FileSettings]
) -> Call[BatchAnswer]:
    """Submits a batch from a CSV, TSV, xlsx, text, JSON or JSON Lines file. The file is read into memory.

    Args:
        queue: Name of the queue.
        file: A path, the contents as bytes, or an open file.
        idempotency_key: Key that lets the server deduplicate retries.
        **settings: Settings of the upload, such as `column="text"`, `prompt="Summarise {text}"`, `model`,
            `parameters` or `max_cost_micros`.
    """
    call = _upload(path("/v1/queues/{}/batches", queue), BatchAnswer, file, settings)
    return replace(call, idempotency_key=idempotency_key, idempotent=idempotency_key is not None)


def estimate_file(queue: str, file: File, **settings: Unpack[FileSettings]) -> Call[BatchEstimate]:
    """Validates a file and estimates its tokens and cost, without submitting it. See `submit_file`."""
    return replace(
        _upload(path("/v1/queues/{}/batches/estimate", queue), BatchEstimate, file, settings), idempotent=True
    )


def _upload(url_path: str, answer: type[T], file: File, settings: Mapping[str, Any]) -> Call[T]:
    """Builds a multipart form, which keeps long prompts and the webhook secret out of the URL."""
    if unknown := sorted(settings.keys() - FileSettings.__annotations__.keys()):
        raise TypeError(f"unexpected keyword argument {unknown[0]!r}")
    content, filename = _read(file, settings.get("encoding"))
    fields = present({"filename": filename, **present(settings)})
    if not isinstance(fields.get("webhook_events", ""), str):
        fields["webhook_events"] = ",".join(fields["webhook_events"])
    parts = {name: value.encode() if isinstance(value, str) else dumps(value) for name, value in fields.items()}
    parts["file"] = content

    boundary = secrets.token_hex(16)
    form: list[bytes] = []
    for name, part in parts.items():
        form += [f'--{boundary}\r\ncontent-disposition: form-data; name="{name}"\r\n\r\n'.encode(), part, b"\r\n"]
    form.append(f"--{boundary}--\r\n".encode())
    media_type = f"multipart/form-data; boundary={boundary}"
    return Call("POST", url_path, answer, lines=b"".join(form), media_type=media_type, takes_ms=READ_MS)


def _read(file: File, encoding: Optional[str]) -> tuple[bytes, Optional[str]]:
    """Returns a file's contents, and its name if it has one."""
    if isinstance(file, bytes):
        return file, None
    if isinstance(file, (str, os.PathLike)):
        return Path(file).read_bytes(), Path(file).name
    content, name = file.read(), getattr(file, "name", None)
    return as_bytes(content, encoding), Path(name).name if isinstance(name, str) else None


def as_bytes(content: Union[str, bytes], encoding: Optional[str]) -> bytes:
    """Returns the bytes to upload. Text is sent as UTF-8, which the node would misread in another `encoding`."""
    if not isinstance(content, str):
        return content
    if encoding is not None and encoding.lower() not in ("utf-8", "utf8"):
        raise ValueError("encoding: does not apply to text that is already decoded; omit it, or pass a path or bytes")
    return content.encode()
