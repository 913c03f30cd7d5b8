"""Tests batch jobs: JSON Lines submission, execution by a provider, and progress events."""

from __future__ import annotations

import asyncio
import inspect
import json
import re
import socket
import threading
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, Callable

import bad_servers
import pytest
from bad_servers import Behaviour, serving
from processes import PATIENCE, Node, example_provider

from tollgate import AsyncClient, Client, ConnectionLost, Refused, Unavailable, UnexpectedAnswer
from tollgate._batch_files import FileSettings
from tollgate._json import dumps
from tollgate._streams import submit_jsonl
from tollgate.models import BatchProgress

Follow = Callable[[str, str], list[BatchProgress]]

LINES = ['{"prompt": "One", "custom_id": "1"}', '{"prompt": "Two", "custom_id": "2"}']


@pytest.fixture(scope="module")
def provider() -> Iterator[str]:
    with example_provider() as url:
        yield url


@pytest.fixture
def queue(client: Client, endpoint: str, provider: str) -> str:
    """A queue that runs messages by the provider."""
    client.add_provider("openai_compatible", id=endpoint, base_url=provider)
    client.create_queue(name=endpoint, providers=[endpoint], model="example-small")
    return endpoint


def follow_blocking(url: str, batch: str) -> list[BatchProgress]:
    with Client(url, timeout=PATIENCE, discover=False) as client:
        return list(client.batch_events(batch))


def follow_async(url: str, batch: str) -> list[BatchProgress]:
    async def follow() -> list[BatchProgress]:
        async with AsyncClient(url, timeout=PATIENCE, discover=False) as client:
            return [event async for event in client.batch_events(batch)]

    return asyncio.run(follow())


both = pytest.mark.parametrize("follow", [follow_blocking, follow_async])


def test_lines_come_from_a_file_a_text_or_an_iterable(client: Client, queue: str, tmp_path: Path) -> None:
    client.pause_queue(queue)
    file = tmp_path / "prompts.jsonl"
    file.write_text("\n".join(LINES) + "\n")
    with file.open() as opened:
        sources: list[Any] = [file, file.read_text(), file.read_bytes(), LINES, iter(LINES), opened]
        batches = [client.submit_jsonl(queue, source) for source in sources]
    for batch in batches:
        assert [message.custom_id for message in client.batch_messages(batch.id).messages] == ["1", "2"]


def test_the_settings_of_a_batch_of_lines_are_those_of_the_api(client: Client, queue: str) -> None:
    client.pause_queue(queue)
    batch = client.submit_jsonl(
        queue,
        [*LINES, "no JSON", '"A text"'],
        skip_invalid=True,
        expires_in=3600,
        metadata={"team": "ä & b"},
        not_before=(datetime.now(timezone.utc) + timedelta(minutes=5)).isoformat(),
        priority=1,
        webhook="https://example.com/hook",
        idempotency_key=queue,
    )
    assert (batch.request_count, batch.skipped_count) == (3, 1)
    assert [line.line for line in batch.skipped or ()] == [3]
    assert batch.metadata == {"team": "ä & b"}
    with pytest.raises(Refused, match="line 3"):
        client.submit_jsonl(queue, [*LINES, "no JSON"])


def test_the_parameters_for_uploads_are_those_of_the_node(node: Node) -> None:
    with urllib.request.urlopen(f"{node.url}/openapi.json") as answer:
        described = json.load(answer)["paths"]["/v1/queues/{queue}/batches"]["post"]["parameters"]
    parameters = set(inspect.signature(submit_jsonl).parameters) - {"lines", "idempotency_key"}
    names = {each["name"] for each in described}
    assert parameters <= names
    assert {"queue", *FileSettings.__annotations__} == names | {"webhook_secret"}


def test_the_name_of_a_file_is_not_taken_for_its_text(client: Client) -> None:
    with pytest.raises(ValueError, match=r"lines: 'prompts\.jsonl' is not JSON; .* pass a pathlib\.Path"):
        client.submit_jsonl("letters", "prompts.jsonl")


@both
def test_the_events_of_a_batch_end_with_it(client: Client, node: Node, queue: str, follow: Follow) -> None:
    slow = ['{"prompt": "/delay 1500"}', '{"prompt": "/status 400"}']
    events = follow(node.url, client.submit_jsonl(queue, slow).id)
    assert len(events) > 1
    assert events[0].ended_at is None
    last = events[-1]
    assert (last.status, last.succeeded, last.failed, last.percent) == ("completed", 1, 1, 100)


def test_the_documented_example_works(
    queue: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    page = (Path(__file__).parents[3] / "docs/reference/clients.md").read_text()
    (example,) = (block for block in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "submit_jsonl" in block)
    (tmp_path / "prompts.jsonl").write_text("\n".join(LINES))
    monkeypatch.chdir(tmp_path)
    exec(example.replace("letters", queue), {"Client": Client, "Path": Path})
    printed = capsys.readouterr().out
    assert "100.0 %" in printed
    assert printed.count("succeeded") == 2


@both
def test_a_connection_that_breaks_off_is_replaced(follow: Follow) -> None:
    begun = BatchProgress(
        id="batch_0",
        queue="letters",
        status="in_progress",
        created_at="2026-01-01T00:00:00Z",
        metadata={},
        request_count=2,
        response_count=1,
        succeeded=1,
        failed=0,
        cancelled=0,
        expired=0,
        percent=50.0,
        rate=1.0,
        input_tokens=0,
        output_tokens=0,
    )
    over = replace(begun, status="completed", ended_at="2026-01-01T00:00:02Z")
    left = [begun, over]

    def send_one(connection: socket.socket, _: threading.Event) -> None:
        bad_servers.breaks_off_events(connection, dumps(left.pop(0)))

    with serving(send_one) as url:
        assert follow(url, "batch_0") == [begun, over]


@both
def test_a_batch_without_events_is_refused(node: Node, follow: Follow) -> None:
    with pytest.raises(Refused) as unknown:
        follow(node.url, "batch_0")
    assert unknown.value.status == 404


@both
@pytest.mark.parametrize(
    ("behave", "error"),
    [(bad_servers.answers_html, UnexpectedAnswer), (bad_servers.sends_no_events, ConnectionLost)],
)
def test_a_server_without_events_is_not_asked_for_ever(
    follow: Follow, behave: Behaviour, error: type[Unavailable]
) -> None:
    with serving(behave) as url, pytest.raises(error):
        follow(url, "batch_0")
