"""Records data directories that hold every kind of state, and what the same binary reports when it opens them."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import cancellations
import counters
import features
import matching
import operations
import provider_batches
import resp
from archives import write_json
from clusters import (
    FIRST_START_S,
    OPENED_AT_S,
    PROVIDER_KEY,
    RECORDED_AT_S,
    Layout,
    Node,
    cluster,
    pack_data,
    providers,
)
from processes import Binary, Server, clock_at, expect, wait_until

HALF_A_DAY_MS = 12 * 3_600_000
MESSAGES = 12

#: Most state is created twice. With snapshots, the first round is in a snapshot and the second in the log after it.
ROUNDS = ["early", "late"]

#: Limits of ten units for each user. The name of a limit is also its endpoint.
LIMITS: dict[str, dict[str, Any]] = {
    "token_bucket": {"algorithm": "token_bucket", "rate": 10, "per": "30d", "max_debt": 5},
    "leaky_bucket": {"algorithm": "leaky_bucket", "rate": 10, "per": "30d", "burst_limit": 10},
    "sliding_window": {"algorithm": "sliding_window", "rate": 10, "per": "30d"},
    "fixed_window": {"algorithm": "fixed_window", "rate": 10, "per": "30d", "on_unavailable": "deny"},
    "calendar": {"algorithm": "fixed_window", "rate": 10, "per": "1d", "calendar": "Europe/Berlin"},
    "eventual": {"rate": 10, "per": "30d", "consistency": "eventual"},
    "concurrency": {"algorithm": "concurrency", "burst_limit": 10, "ttl": "12h"},
}

#: Limits that are only defined.
UNUSED_LIMITS: dict[str, dict[str, Any]] = {
    "shadow": {"requests_per_minute": 5, "shadow": True, "prefix": "other", "on_unavailable": "allow"},
    "sliced": {"rate": 1000, "per": "1s", "slices": {"max_share": 0.1, "ttl": "1s"}},
    "adaptive": {"rate": 1000, "per": "1m", "unit": "tokens", "adaptive": True},
}


def record(binary: Binary, layout: Layout, work: Path, out: Path) -> dict[str, Any]:
    """Records one cluster. A single node has snapshots and stops cleanly; three nodes have only logs and are killed."""
    data = work / layout.name
    full_backup = out / f"{layout.name}.backup"
    with providers(binary, layout) as (provider, account):
        with cluster(binary, layout, data, FIRST_START_S) as nodes:
            operations.change_replication(nodes)
            operations.cancel_removal(nodes)
            define_limits(nodes[0])
            features.use_regions(nodes[:1], "first")
            features.open_allowances(nodes[0], "first")

        with cluster(binary, layout, data, RECORDED_AT_S) as nodes:
            # An earlier full backup, so that a snapshot and the last backup have such a time too.
            operations.back_up(binary, nodes[0], work / f"{layout.name}-earlier.backup")
            state = fill(nodes, provider, with_snapshots=layout.nodes == 1)
            state["provider_batch"] = provider_batches.submit(nodes[0], account, PROVIDER_KEY)
            operations.back_up(binary, nodes[0], full_backup)
            if layout.nodes == 1:
                features.open_allowances(nodes[0], "last")
                backup = binary.run(["backup", "--url", nodes[0].url, str(out / "backup.json")])
                expect(backup.returncode == 0, backup.stderr)
                nodes[0].process.terminate()
                expect(nodes[0].process.wait() == 0, "the node did not stop cleanly")
            else:
                # Every replica gets the last entries, so the state does not depend on which one is elected.
                time.sleep(3)
                features.open_allowances(nodes[0], "last")

        copy = pack_data(data, out / f"{layout.name}.tar.xz", work / f"{layout.name}-copy")
        with cluster(binary, layout, copy, OPENED_AT_S) as nodes, resp.connect(nodes[0].resp) as connection:
            state["responses"] = {
                **responses(nodes[0], state),
                **features.responses(nodes[0], ROUNDS, layout.nodes),
                **operations.responses(nodes[0], ROUNDS, layout.nodes),
                **provider_batches.responses(nodes[0], state["provider_batch"]),
                **matching.responses(nodes[0], ["file", *ROUNDS]),
                **cancellations.responses(nodes[0], state["cancelled_batches"]),
            }
            state["replies"] = features.replies(connection, state.pop("reads"))
            state["matches"] = [case for name in ["file", *ROUNDS] for case in matching.matches(name)]
            state["redis_counters"] = counters.redis_counters(nodes[0], ROUNDS)
            state["http_counters"] = counters.http_counters(nodes[0], ROUNDS)
            state["last_backup_s"] = operations.last_backup_s(nodes[0])

        description = {**layout.description(OPENED_AT_S), **state}
        description["restored_buckets"] = restored_buckets(binary, layout, full_backup, description, work)
        expect(len(account.submissions) == 1, "the provider batch was submitted again")

    write_json(out / f"{layout.name}.json", description)
    return description


def define_limits(node: Server) -> None:
    """Creates the limits."""
    for name, limit in {**LIMITS, **UNUSED_LIMITS, **features.BUSY_LIMITS, **features.REGIONAL_LIMITS}.items():
        node.call("PUT", f"/v1/limits/{name}", {"match": {"endpoint": name}, "by": ["user"], **limit})


def fill(nodes: list[Node], provider: Server, *, with_snapshots: bool) -> dict[str, Any]:
    """Creates the state, and returns the handles that clients would hold."""
    node, rounds, reads, alerts, cancelled = nodes[0], [], [], [], []
    add_provider(node, provider)
    matching.use(node, "file")

    with features.responses_provider(node):
        for name in ROUNDS:
            if with_snapshots and name == "late":
                force_snapshots(node)
            features.change_among_many_limits(node)
            alerts.append(define_and_count(node, provider, name))
            cancelled.append(cancellations.cancel_running_message(node, name))
            features.use_regions(nodes, name)
            operations.correct(node, name)
            with resp.connect(node.resp) as connection:
                reads += features.count(connection, name)
            rounds.append({**spend(node, name), "pin": features.spend_and_pin(node, name)})
    batch = start_batch(node, provider)
    return {"rounds": rounds, "reads": reads, "alerts": alerts, "cancelled_batches": cancelled, "batch": batch}


def define_and_count(node: Node, provider: Server, name: str) -> dict[str, Any]:
    """Makes the changes of a round that a paused cluster can make too. Returns the alert that they raise."""
    matching.define(node, name)
    matching.use(node, name)
    features.add_route(node, provider, name)
    features.bound_lane(node, name)
    counters.write(node, name)
    return counters.reject_command(node, name)


def add_provider(node: Server, provider: Server) -> None:
    """Adds a provider with a key, and a route to it."""
    document = {
        "id": "example",
        "kind": "openai_compatible",
        "base_url": f"{provider.url}/v1",
        "api_key": PROVIDER_KEY,
        "models": {"small": {"name": "example-small", "context_window": 8000, "input_price": 0.5, "output_price": 2}},
        "limits": {"rpm": 6000, "tpm": 1_000_000, "concurrency": 50},
        "headers": {"x-team": "fixtures"},
        **features.PROVIDER_FIELDS,
    }
    node.call("POST", "/v1/providers", document)
    node.call("PUT", "/v1/routes/chat", {"providers": [{"id": "example", "weight": 2}], "attempts": 2})


def spend(node: Server, name: str) -> dict[str, Any]:
    """Creates usage, reservations, a permit, tokens and a silence, for users whose names start with `name`."""

    def request(endpoint: str, user: str, cost: int) -> dict[str, Any]:
        return {"endpoint": endpoint, "labels": {"user": f"{name}-{user}"}, "cost": cost}

    def reserve(endpoint: str, user: str, cost: int) -> dict[str, Any]:
        body = request(endpoint, user, cost)
        return {
            "user": body["labels"]["user"],
            "id": node.call("POST", "/v1/reserve", {**body, "ttl_ms": HALF_A_DAY_MS})["reservation"],
        }

    exhausted = []
    for limit in LIMITS:
        for user, cost in [("partial", 4), ("exhausted", 10)]:
            path = "/v1/reserve" if limit == "concurrency" else "/v1/acquire"
            node.call("POST", path, request(limit, user, cost))
        exhausted.append(request(limit, "exhausted", 1))

    inline = {**request("inline", "exhausted", 1), "limit": {"by": ["user"], "rate": 1, "per": "30d"}}
    node.call("POST", "/v1/acquire", inline)

    settled = reserve("token_bucket", "settled", 3)
    node.call("POST", "/v1/settle", {"reservation": settled["id"], "actual": 5})

    token = {"name": name, "scopes": ["acquire"], "prefixes": ["app"], "ttl_ms": HALF_A_DAY_MS}
    revoked = node.call("POST", "/v1/tokens", {"name": f"{name}-revoked", "scopes": ["acquire"]})
    node.call("DELETE", f"/v1/tokens/{revoked['id']}")
    silence = {"matchers": {"rule": "error_rate"}, "duration_ms": HALF_A_DAY_MS, "author": name, "comment": "known"}
    node.call("POST", "/v1/silences", silence)

    return {
        "name": name,
        "exhausted": [*exhausted, inline],
        "open_reservation": reserve("token_bucket", "open", 3),
        "settled_reservation": settled,
        "permit": reserve("concurrency", "holder", 10),
        "token": node.call("POST", "/v1/tokens", token)["token"],
        "revoked_token": revoked["token"],
    }


def force_snapshots(node: Server) -> None:
    """Grows the logs of the shard and of the metadata group, with entries that compress well."""

    def snapshots() -> int:
        lines = node.send("GET", "/metrics").text.splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("tollgate_snapshots_total "))

    # Each request needs a grant, and the same keys recur in every entry.
    filler: dict[str, Any] = {
        "match": {"endpoint": "filler"},
        "by": ["user"],
        "algorithm": "fixed_window",
        "rate": 10,
        "per": "30d",
    }
    requests = [{"endpoint": "filler", "labels": {"user": str(user)}, "cost": 10} for user in range(500)]
    while snapshots() == 0:
        filler["rate"] += 10
        node.call("PUT", "/v1/limits/filler", filler)
        node.call("POST", "/v1/acquire_many", {"requests": requests})
    node.call("DELETE", "/v1/limits/filler")

    before = snapshots()
    for _ in range(270):
        node.call("PATCH", "/v1/providers/example", {"config": {"filler": "x" * 16_000}})
    wait_until("the metadata group has a snapshot", lambda: snapshots() > before)
    node.call("PATCH", "/v1/providers/example", {"config": None})


def start_batch(node: Server, provider: Server) -> dict[str, Any]:
    """Submits a batch, and removes the workers when about half of it is done."""
    queue = {"name": "mail", "model": "small", "route": "chat", "workers": {"total": 0}}
    node.call("POST", "/v1/queues", {**queue, **features.QUEUE_DEFAULTS})
    answered_before = provider.call("GET", "/calls")["answered"]
    messages = [{"custom_id": f"m{number}", "prompt": f"message {number}"} for number in range(MESSAGES)]
    for message in messages[MESSAGES // 2 :]:
        message["not_before"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(OPENED_AT_S - 60))
    submission = {"messages": messages, "metadata": {"of": "fixture"}, **features.BATCH_OPTIONS}
    batch = node.call("POST", "/v1/queues/mail/batches", submission)

    node.call("PUT", "/v1/queues/mail/workers", {"total": 1})
    path = f"/v1/batches/{batch['id']}"
    wait_until("half of the batch is done", lambda: node.call("GET", path)["succeeded"] == MESSAGES // 2)
    node.call("PUT", "/v1/queues/mail/workers", {"total": 0})
    wait_until("the worker has left", lambda: not node.call("GET", "/v1/queues/mail/workers")["workers"])
    expect(provider.call("GET", "/calls")["answered"] - answered_before == MESSAGES // 2, "a message was sent twice")
    return {"path": path, "messages": MESSAGES, "done": MESSAGES // 2}


def responses(node: Server, state: dict[str, Any]) -> dict[str, Any]:
    """The responses that describe the state, without the fields that change with time."""
    batch = state["batch"]["path"]
    paths = ["/v1/limits", "/v1/providers", "/v1/routes", "/v1/tokens", "/v1/silences", "/v1/audit?limit=8"]
    wait_until("the batch is visible", lambda: node.responds(batch))
    described = {path: node.call("GET", path) for path in [*paths, "/v1/webhooks/secret", batch, f"{batch}/results"]}
    # The delay of the waiting messages ends a moment after the start.
    for result in described[f"{batch}/results"]["results"]:
        result.pop("waiting_reason", None)

    queue = node.call("GET", "/v1/queues/mail")
    settings = ["name", "model", "route", "workers", "created_at", *features.QUEUE_DEFAULTS]
    described["/v1/queues/mail"] = {key: queue[key] for key in settings}
    expect(described[batch]["truncated"] == MESSAGES // 2, f"the finish reasons are missing: {described[batch]}")
    members = node.call("GET", "/v1/cluster")
    described["/v1/cluster"] = {
        "nodes": [{key: member[key] for key in ["id", "duty", "region", "zone"]} for member in members["nodes"]],
        "shards": [{"id": shard["id"]} for shard in members["shards"]],
    }

    for name in ROUNDS:
        for limit in LIMITS:
            for user in ["unused", "partial", "exhausted"]:
                path = f"/v1/buckets/{limit}?user={name}-{user}"
                described[path] = {"remaining": node.call("GET", path)["remaining"]}
    return described


def restored_buckets(
    binary: Binary, layout: Layout, backup: Path, description: dict[str, Any], work: Path
) -> dict[str, Any]:
    """The described buckets after a restore, which counts every unit that a leader was granted as spent."""
    data, recorded, opened_at_s = work / f"{backup.stem}-restored", description["responses"], description["opened_at_s"]
    operations.restore(binary, backup, data / "1", {**layout.environment(), **clock_at(opened_at_s)})
    with cluster(binary, replace(layout, nodes=1), data, opened_at_s) as (node,):
        paths = [path for path in recorded if path.startswith("/v1/buckets/")]
        described = {path: {"remaining": node.call("GET", path)["remaining"]} for path in paths}

    for path in paths:
        # The last load came after the backup.
        if "/busy_" not in path:
            lost = recorded[path]["remaining"] - described[path]["remaining"]
            expect(0 <= lost <= 1, f"{path} was {recorded[path]}, and is {described[path]} after a restore")
    return described
