"""Tests the asynchronous interfaces under trio."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import httpx
import pytest
from processes import PATIENCE, free_port, wait_until

from tollgate import AsyncClient, Limiter
from tollgate.llm import AdvancedRateLimitSystem
from tollgate.models import LimitDocument

APPLICATION = """
import os
from fastapi import Depends, FastAPI, Request, Response
from tollgate.fastapi import RateLimit

app = FastAPI(exception_handlers={429: lambda *_: Response("custom", 429)})
limiter = RateLimit(app, prefix=os.environ["PREFIX"], default_limits="2/hour", timeout=60)
permit = limiter.dependency({"algorithm": "concurrency", "burst_limit": 1})
app.get("/default")(lambda: "")
app.get("/permit", dependencies=[Depends(permit)])(lambda: "")
app.get("/sync")(limiter.limit("2/hour")(lambda: ""))
"""


def run(main: Any) -> Any:
    return anyio.run(main, backend="trio")


@pytest.mark.parametrize("url", [None, "memory://"])
def test_the_middleware_limits_under_hypercorn(tmp_path: Path, endpoint: str, url: Any) -> None:
    (tmp_path / "site_app.py").write_text(APPLICATION)
    address, log = f"127.0.0.1:{free_port()}", tmp_path / "log"
    command = [sys.executable, "-m", "hypercorn", "-k", "trio", "-b", address, "site_app:app"]
    environment = {**os.environ, "PREFIX": endpoint, "TOLLGATE_URL": url or os.environ["TOLLGATE_URL"]}
    with log.open("w") as output, subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=output) as server:
        try:
            wait_until("hypercorn listens", lambda: "Running on" in log.read_text())
            with httpx.Client(base_url=f"http://{address}", timeout=PATIENCE, trust_env=False) as http:
                for path in ("/default", "/permit", "/sync"):
                    responses = [http.get(path) for _ in range(3)]
                    assert [each.status_code for each in responses] == [200, 200, 429], path
                    assert responses[-1].text == "custom"
        finally:
            server.terminate()
    assert "Traceback" not in log.read_text()


def test_the_client_makes_calls(endpoint: str) -> None:
    async def main() -> list[bool]:
        async with AsyncClient(timeout=PATIENCE) as client:
            await client.put_limit(endpoint, prefix=endpoint, rate=2, per="1d")
            async with client.reserve("x", prefix=endpoint) as reservation:
                assert reservation
            with pytest.raises(RuntimeError, match="needs asyncio"):
                await client.process([1], print)
            return [bool(await client.acquire("x", prefix=endpoint)) for _ in range(2)]

    assert run(main) == [True, False]


@pytest.mark.parametrize("url", [None, "memory://"])
def test_a_cancelled_block_or_wait_keeps_no_permit(endpoint: str, url: Any) -> None:
    limiter = Limiter({"algorithm": "concurrency", "burst_limit": 1}, name=endpoint, url=url)

    async def wait() -> None:
        async with limiter:
            await anyio.sleep_forever()

    async def main() -> bool:
        async with anyio.create_task_group() as group, limiter:
            group.start_soon(partial(wait))
            await anyio.wait_all_tasks_blocked()
            group.cancel_scope.cancel()
        async with limiter.using(timeout=20) as answer:
            await limiter.aclose()
        await limiter.aclose()
        return bool(answer)

    assert run(main)


def test_a_cancelled_reservation_is_settled(endpoint: str) -> None:
    permit = LimitDocument(algorithm="concurrency", burst_limit=1)

    async def main() -> bool:
        async with AsyncClient(timeout=PATIENCE) as client:
            with anyio.CancelScope() as scope:
                async with client.reserve(endpoint, limit=permit):
                    scope.cancel()
                    await anyio.sleep_forever()
            return bool(await client.acquire(endpoint, limit=permit))

    assert run(main)


def test_the_optimiser_shares_a_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOLLGATE_URL", "memory://")
    system, calls = AdvancedRateLimitSystem(), []

    async def provider(prompt: str) -> str:
        calls.append(prompt)
        await anyio.sleep(0.05)
        return prompt

    async def ask() -> None:
        assert await system.make_rate_limited_call(provider, "ask", ("a",)) == "a"

    async def main() -> None:
        async with anyio.create_task_group() as group:
            for _ in range(3):
                group.start_soon(partial(ask))

    run(main)
    assert calls == ["a"]
