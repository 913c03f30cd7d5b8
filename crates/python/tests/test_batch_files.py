"""Tests file uploads, estimates, resuming and binary exports."""

from __future__ import annotations

import asyncio
import csv
import io
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import PATIENCE

from tollgate import AsyncClient, Client
from tollgate.models import JobMessage


@pytest.fixture
def queue(client: Client, endpoint: str) -> Iterator[str]:
    """A paused queue, whose provider is never called."""
    client.add_provider("openai_compatible", id=endpoint, base_url="http://127.0.0.1:1/v1")
    client.create_queue(name=endpoint, providers=[endpoint], model="any")
    client.pause_queue(endpoint)
    yield endpoint
    client.clear_queue(endpoint)
    client.delete_provider(endpoint)


def test_a_table_is_estimated_submitted_and_exported(client: Client, queue: str, tmp_path: Path) -> None:
    file = tmp_path / 'Müller "1".csv'
    file.write_text("code;text\n001;café\n", encoding="utf-16")
    estimate = client.estimate_file(queue, str(file), prompt="Define {text}", parameters={"max_tokens": 7})
    assert (estimate.messages, estimate.first_prompt, estimate.max_output_tokens) == (1, "Define café", 7)
    assert client.estimate_batch(queue, messages=[JobMessage(prompt="Hi")]).messages == 1

    batch = client.submit_file(queue, file, column="text", idempotency_key="one")
    with file.open("rb") as opened:
        assert client.submit_file(queue, opened, column="text", idempotency_key="one").id == batch.id
    exported = client.download_batch_results(batch.id, format="csv", keep_columns=True, bom=True)
    (row,) = csv.DictReader(io.StringIO(exported.decode("utf-8-sig")))
    assert (row["code"], row["prompt"]) == ("001", "café")
    assert zipfile.is_zipfile(io.BytesIO(client.download_batch_results(batch.id, format="xlsx")))
    with pytest.raises(ValueError, match="download_batch_results"):
        client.export_batch_results(batch.id, format="xlsx")
    with pytest.raises(TypeError, match="colum"):
        client.submit_file(queue, file, colum="text")  # type: ignore[call-arg]


def test_json_lines_keep_their_encoding(client: Client, queue: str) -> None:
    text = '\ufeff"上"\r\n"b"\r\n'
    for batch in (client.submit_jsonl(queue, text), client.submit_jsonl(queue, io.BytesIO(text.encode("utf-16-be")))):
        assert [result.prompt for result in client.batch_results(batch.id).results] == ["上", "b"]

    batch = client.submit_jsonl(queue, '"večer"'.encode("cp1250"), encoding="windows-1250")
    assert [result.prompt for result in client.batch_results(batch.id).results] == ["večer"]
    with pytest.raises(ValueError, match="already decoded"):
        client.submit_file(queue, io.StringIO("večer"), encoding="windows-1250")


def test_a_file_is_decoded_with_the_given_encoding(client: Client, queue: str) -> None:
    content = '"Łódź"\n'.encode("windows-1250")
    for batch in (
        client.submit_jsonl(queue, content, encoding="windows-1250"),
        client.submit_file(queue, content, format="jsonl", encoding="windows-1250"),
        client.submit_file(queue, io.StringIO('"Łódź"'), format="jsonl", encoding="UTF-8"),
    ):
        assert [result.prompt for result in client.batch_results(batch.id).results] == ["Łódź"]


def test_decoded_text_cannot_have_another_encoding(client: Client) -> None:
    for submit in (client.submit_jsonl, client.submit_file, client.estimate_file):
        with pytest.raises(ValueError, match="encoding: does not apply"):
            submit("any", io.StringIO('"Łódź"'), encoding="windows-1250")


def test_a_cancelled_batch_is_resumed(queue: str) -> None:
    async def run() -> None:
        async with AsyncClient(timeout=PATIENCE) as client:
            batch = await client.submit_file(queue, b"one\ntwo\n", format="lines")
            assert (await client.cancel_batch(batch.id)).cancelled == 2
            resumed = await client.resume_batch(batch.id, expires_in=600)
            assert (resumed.status, resumed.cancelled) == ("in_progress", 0)

    asyncio.run(run())
