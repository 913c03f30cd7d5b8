"""Leaves a batch in flight at a provider."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from processes import Server, expect, wait_until

QUEUE = "discounted"
MODEL = "claude-haiku-4-5"
MESSAGES = 3
REMOTE_ID = "msgbatch_fixture"


class Account(ThreadingHTTPServer):
    """An account with Anthropic's Message Batches API, whose batch never ends."""

    def __init__(self, address: str) -> None:
        """Listens on a host and port."""
        host, _, port = address.rpartition(":")
        super().__init__((host, int(port)), BatchApi)
        self.address = address
        #: The requests of each submission.
        self.submissions: list[list[dict[str, Any]]] = []


class BatchApi(BaseHTTPRequestHandler):
    """The routes that create and describe a batch."""

    server: Account

    def do_POST(self) -> None:
        """Creates the batch."""
        self.server.submissions.append(json.loads(self.rfile.read(int(self.headers["content-length"])))["requests"])
        self.do_GET()

    def do_GET(self) -> None:
        """Describes the batch."""
        batch = {"id": REMOTE_ID, "processing_status": "in_progress", "request_counts": {"processing": MESSAGES}}
        body = json.dumps({**batch, "created_at": "2026-01-15T12:00:00Z"}).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Logs nothing."""


@contextmanager
def account(address: str) -> Iterator[Account]:
    """Serves the API until the end of the block."""
    with Account(address) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def submit(node: Server, provider: Account, provider_key: str) -> dict[str, Any]:
    """Submits a batch under a budget, and waits until the provider has it."""
    document = {"id": "batches", "kind": "anthropic", "base_url": f"http://{provider.address}", "api_key": provider_key}
    node.call("POST", "/v1/providers", document)
    queue = {"name": QUEUE, "model": MODEL, "batch_api": True, "parameters": {"max_tokens": 100}}
    node.call("POST", "/v1/queues", queue)
    key = node.call("POST", "/v1/keys", {"team": QUEUE, "budgets": ["$5/month"], "jobs": True})["token"]

    messages = [{"custom_id": f"m{number}", "prompt": f"message {number}"} for number in range(MESSAGES)]
    body, headers = json.dumps({"messages": messages}), {"authorization": f"Bearer {key}"}
    response = node.send("POST", f"/v1/queues/{QUEUE}/batches", body, headers)
    expect(response.status < 300, f"the batch is rejected: {response}")
    path = f"/v1/batches/{json.loads(response.text)['id']}"
    wait_until("the provider's ID is stored", lambda: REMOTE_ID in str(node.call("GET", path).get("waiting_reason")))

    expect([len(requests) for requests in provider.submissions] == [MESSAGES], f"sent {provider.submissions}")
    remote = {"address": provider.address, "id": REMOTE_ID, "requests": provider.submissions[0]}
    return {"queue": QUEUE, "path": path, "key": key, "remote": remote}


def responses(node: Server, batch: dict[str, Any]) -> dict[str, Any]:
    """The responses that describe the batch. Fails unless its messages are at the provider."""
    described = {path: node.call("GET", path) for path in [batch["path"], f"{batch['path']}/results"]}
    statuses = [result["status"] for result in described[f"{batch['path']}/results"]["results"]]
    expect(statuses == ["running"] * MESSAGES, f"the provider batch is not in flight: {described}")
    queue = node.call("GET", f"/v1/queues/{QUEUE}")
    return {**described, f"/v1/queues/{QUEUE}": {key: queue[key] for key in ["model", "batch_api"]}}
