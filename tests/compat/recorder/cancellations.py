"""Cancels batch messages during their calls, whose cost is then added to their batches."""

from __future__ import annotations

import time
from typing import Any

from processes import Server, expect, wait_until


def cancel_running_message(node: Server, name: str) -> str:
    """Submits a batch of one message to a new queue, and cancels the message. Returns the path of the batch."""
    queue = f"/v1/queues/{name}-cancelled"
    settings = {"name": f"{name}-cancelled", "model": "small", "route": "chat", "workers": {"total": 1}}
    node.call("POST", "/v1/queues", settings)
    batch = node.call("POST", f"{queue}/batches", {"messages": ["/delay 5000"]})
    path = f"/v1/batches/{batch['id']}"

    def message() -> Any:
        return node.call("GET", f"{path}/messages")["messages"][0]

    wait_until("the message runs", lambda: message()["status"] == "running")
    # A running message may not have reached the provider yet.
    time.sleep(1)
    node.call("DELETE", f"/v1/messages/{message()['message_id']}")
    expect(not node.call("GET", path).get("cost_micros"), "the call ended before its message was cancelled")
    wait_until("the call is billed", lambda: node.call("GET", path).get("cost_micros"))

    node.call("PUT", f"{queue}/workers", {"total": 0})
    wait_until("the worker has left", lambda: not node.call("GET", f"{queue}/workers")["workers"])
    return path


def responses(node: Server, batches: list[str]) -> dict[str, Any]:
    """The responses that describe the batches. Fails unless each has the cost of its cancelled message."""
    described = {path: node.call("GET", path) for batch in batches for path in [batch, f"{batch}/results"]}
    for batch in batches:
        expect(described[batch]["cancelled"] == 1 and described[batch]["cost_micros"] > 0, f"{described[batch]}")
    return described
