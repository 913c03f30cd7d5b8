"""Changes a cluster's members and replication factor, corrects buckets, and takes and restores full backups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from processes import Binary, Server, expect, wait_until

#: The limit whose buckets are corrected, each with the body of its correction. Four of ten units were used before.
CORRECTED_LIMIT = "sliding_window"
CORRECTIONS = {"set": {"used": 7}, "adjusted": {"adjust": -3}}

#: The actions of these changes in the audit log.
AUDITED = ["replication_changed", "bucket_set", "bucket_adjusted", "full_backup_stored"]


def cancel_removal(nodes: Sequence[Server]) -> None:
    """Removes the last node, and cancels that before it has left. The only node cannot be removed."""
    if len(nodes) == 1:
        return
    path = f"/v1/cluster/nodes/{len(nodes)}"
    removing = nodes[0].call("DELETE", f"{path}?force=true")
    cancelled = nodes[0].call("DELETE", f"{path}/drain")
    duties = [answer["nodes"][-1]["duty"] for answer in (removing, cancelled)]
    expect(duties == ["leaving", "serving"], f"the last node was {duties}")
    wait_for_balance(nodes)


def change_replication(nodes: Sequence[Server]) -> None:
    """Sets the replication factor to the number of nodes."""
    response = nodes[0].send("PUT", "/v1/cluster/replication", f'{{"replication": {len(nodes)}, "force": true}}')
    expect(response.status == 202, f"the replication factor has not changed: {response}")
    wait_for_balance(nodes)


def wait_for_balance(nodes: Sequence[Server]) -> None:
    """Waits until no shard or replica is about to move."""

    def is_balanced(node: Server) -> bool:
        cluster = node.call("GET", "/v1/cluster")
        has_replicas = all(len(shard["replicas"]) == len(nodes) for shard in cluster["shards"])
        return has_replicas and bool(cluster["survives"]["is_balanced"])

    wait_until("the cluster is balanced", lambda: all(is_balanced(node) for node in nodes))


def corrected_bucket(name: str, user: str) -> str:
    """The path of a bucket that `correct` changes."""
    return f"/v1/buckets/{CORRECTED_LIMIT}?user={name}-{user}"


def correct(node: Server, name: str) -> None:
    """Sets the usage of one bucket, and adjusts that of another."""
    for user, correction in CORRECTIONS.items():
        node.call("POST", "/v1/acquire", {"endpoint": CORRECTED_LIMIT, "labels": {"user": f"{name}-{user}"}, "cost": 4})
        node.call("PATCH", corrected_bucket(name, user), correction)


def back_up(binary: Binary, node: Server, file: Path) -> None:
    """Takes a full backup, which the cluster records."""
    taken = binary.run(["backup", "--full", "--url", node.url, str(file)])
    expect(taken.returncode == 0, taken.stderr)


def last_backup_s(node: Server) -> float:
    """The time of the last full backup that the cluster has recorded."""
    samples = (line.partition(" ") for line in node.send("GET", "/metrics").text.splitlines())
    taken_s = next(float(value) for name, _, value in samples if name == "tollgate_last_backup_timestamp_seconds")
    expect(taken_s > 0, "the time of the full backup is lost")
    return taken_s


def restore(binary: Binary, file: Path, data: Path, variables: Mapping[str, str]) -> None:
    """Restores a full backup into the data directory of node 1."""
    restored = binary.run(["restore", str(file), "--data", str(data), "--node", "1"], variables)
    expect(restored.returncode == 0, restored.stderr)


def responses(node: Server, names: list[str], nodes: int) -> dict[str, Any]:
    """The responses that describe this state. Fails unless they show all of it."""
    replication = node.call("GET", "/v1/cluster/replication")["replication"]
    expect(replication == nodes, f"the replication factor is {replication}")
    described: dict[str, Any] = {"/v1/cluster/replication": {"replication": replication}}

    for name in names:
        # After a crash, a unit that was granted to the leader and not spent also counts as spent.
        for user, expected in [("set", (2, 3)), ("adjusted", (8, 9))]:
            path = corrected_bucket(name, user)
            described[path] = {"remaining": node.call("GET", path)["remaining"]}
            expect(described[path]["remaining"] in expected, f"{path}: {described[path]}")

    entries = node.call("GET", "/v1/audit?limit=1000")["entries"]
    for action in AUDITED:
        numbers = [entry["number"] for entry in entries if entry["action"] == action]
        expect(bool(numbers), f"the audit log lacks {action}")
        for number in numbers:
            path = f"/v1/audit?before={number + 1}&limit=1"
            described[path] = node.call("GET", path)
    return described
