"""Records the successor of a cluster that was restored from a full backup: while it is paused, and after it resumes."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import counters
import matching
import operations
import stored_data
from archives import write_json
from clusters import OPENED_AT_S, Layout, cluster, pack_data, providers
from processes import Binary, Server, clock_at, expect

#: The time between a start of the successor and the next.
DOWNTIME_S = 900

#: The name of the changes that the successor makes. They are in its logs, and all else is in its first snapshots.
ROUND = "restored"

#: Fields of batches and messages that change during a pause, or when it ends.
PAUSED_FIELDS = {"waiting_reason", "expires_at"}


def record(binary: Binary, original: Layout, description: dict[str, Any], work: Path, out: Path) -> None:
    """Restores the backup of `original` into one node, which is killed once in its pause and once after it."""
    layout, data = replace(original, nodes=1), work / "successor"
    names = [*stored_data.ROUNDS, ROUND]
    variables = {**layout.environment(), **clock_at(OPENED_AT_S)}
    operations.restore(binary, out / f"{original.name}.backup", data / "1", variables)

    def describe(name: str, opened_at_s: int) -> dict[str, Any]:
        copy = pack_data(data, out / f"{name}.tar.xz", work / f"{name}-copy")
        with cluster(binary, layout, copy, opened_at_s) as (node,):
            described = {**responses(node, description["responses"]), **matching.responses(node, [ROUND])}
            expect(bool(described["/v1/cluster"]["paused"]) == (name == "paused"), f"the cluster is not {name}")
            return {
                **description,
                **layout.description(opened_at_s),
                "responses": described,
                "restored_buckets": {},
                "matches": [*description["matches"], *matching.matches(ROUND)],
                "redis_counters": counters.redis_counters(node, names),
                "http_counters": counters.http_counters(node, names),
                "alerts": [*description["alerts"], alert],
                "last_backup_s": operations.last_backup_s(node),
            }

    with providers(binary, layout) as (provider, _):
        with cluster(binary, layout, data, OPENED_AT_S) as (node,):
            alert = stored_data.define_and_count(node, provider, ROUND)
            operations.back_up(binary, node, out / "paused.backup")
        paused = describe("paused", OPENED_AT_S + DOWNTIME_S)
        paused["restored_buckets"] = stored_data.restored_buckets(binary, layout, out / "paused.backup", paused, work)
        write_json(out / "paused.json", paused)

        with cluster(binary, layout, data, OPENED_AT_S + DOWNTIME_S) as (node,):
            node.call("POST", "/v1/cluster/resume", {})
        write_json(out / "resumed.json", describe("resumed", OPENED_AT_S + 2 * DOWNTIME_S))


def responses(node: Server, original: dict[str, Any]) -> dict[str, Any]:
    """The successor's responses at the paths that describe the original, with the same top-level fields."""
    described = {}
    for path, recorded in original.items():
        current = node.call("GET", path)
        described[path] = {key: current[key] for key in recorded if key not in PAUSED_FIELDS}
        for result in described[path].get("results", []):
            result.pop("waiting_reason", None)

    described["/v1/keys"] = original["/v1/keys"]
    described["/v1/cluster"] = {"paused": node.call("GET", "/v1/cluster").get("paused")}
    return described
