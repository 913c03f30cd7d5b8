"""Tests applications that gevent patches after they are imported."""

from __future__ import annotations

import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest
from processes import PATIENCE, Node, free_port, wait_until
from test_security import certificate

from tollgate import Client

APPLICATION = """
import os, flask, tollgate, tollgate.llm
from tollgate.flask import RateLimit

app = flask.Flask("site")
limiter = RateLimit(app, prefix=os.environ["PREFIX"], report_failures=True, timeout=60, fallback="deny")
permits = {"algorithm": "concurrency", "burst_limit": 50}
paced = tollgate.Limiter(permits, prefix=os.environ["PREFIX"], fallback=None)
optimiser = tollgate.llm.get_advanced_rate_limiter()

@app.get("/")
@limiter.limit([permits, "8/hour"])
def index():
    with paced:
        return optimiser.make_rate_limited_call(str.upper, "upper", ("ok",))
"""


@contextmanager
def gunicorn(folder: Path, **environment: str) -> Iterator[str]:
    (folder / "site_app.py").write_text(APPLICATION)
    address, log = f"127.0.0.1:{free_port()}", folder / "gunicorn.log"
    command = [sys.executable, "-m", "gunicorn", "--preload", "-k", "gevent", "-w", "2", "-b", address, "site_app:app"]
    settings = {**os.environ, "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder), **environment}
    with log.open("w") as output, subprocess.Popen(command, cwd=folder, env=settings, stderr=output) as server:
        try:
            wait_until("gunicorn listens", lambda: "Listening at" in log.read_text())
            yield f"http://{address}"
            assert "Traceback" not in log.read_text(), log.read_text()
        finally:
            server.terminate()


def statuses(url: str) -> list[int]:
    with ThreadPoolExecutor(5) as pool, httpx.Client(timeout=PATIENCE, trust_env=False) as http:
        return sorted(pool.map(lambda _: http.get(url).status_code, range(10)))


def test_preloaded_workers_serve_their_first_requests(tmp_path: Path, endpoint: str) -> None:
    with gunicorn(tmp_path, PREFIX=endpoint) as url:
        found = statuses(url)
    assert found == [200] * 8 + [429] * 2


def test_preloaded_workers_reach_a_node_over_tls(tmp_path: Path, endpoint: str) -> None:
    cert, key = certificate(tmp_path)
    node = Node(tmp_path, environment={"TOLLGATE_TLS__CERT_FILE": str(cert), "TOLLGATE_TLS__KEY_FILE": str(key)})
    try:
        with Client(node.url, ssl_context=ssl.create_default_context(cafile=cert), timeout=PATIENCE) as client:
            wait_until("the node is ready", client.ready)
        with gunicorn(tmp_path, PREFIX=endpoint, TOLLGATE_URL=node.url, TOLLGATE_CA_FILE=str(cert)) as url:
            found = statuses(url)
    finally:
        node.kill()
    assert found == [200] * 8 + [429] * 2


@pytest.mark.parametrize("url", [None, "memory://"])
def test_a_process_can_be_patched_after_the_import(endpoint: str, url: str) -> None:
    program = f"""{APPLICATION}
import gevent, gevent.monkey
gevent.monkey.patch_all()
requests = [gevent.spawn(lambda: app.test_client().get("/").status_code) for _ in range(10)]
assert sorted(each.get() for each in requests) == [200] * 8 + [429] * 2
"""
    environment = {**os.environ, "PREFIX": endpoint, "TOLLGATE_URL": url or os.environ["TOLLGATE_URL"]}
    subprocess.run([sys.executable, "-c", program], env=environment, check=True, timeout=PATIENCE)
