"""Starts the clusters whose data is recorded, and their providers."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import features
import matching
import provider_batches
from archives import pack
from processes import Binary, Server, clock_at, free_address, on_another_boot, wait_until

#: The wall clock of the recording, 2026-01-15T12:00:00Z. No calendar window ends near it.
RECORDED_AT_S = 1_768_478_400

#: The wall clock of the first start, which ends in a crash under load.
FIRST_START_S = RECORDED_AT_S - 300

#: The wall clock at which the data is opened. Nothing has expired by then, and no unit has refilled.
OPENED_AT_S = RECORDED_AT_S + 1_800

PROVIDER_KEY = "sk-fixture-0123456789"


@dataclass(frozen=True)
class Layout:
    """A cluster to record."""

    name: str
    nodes: int
    shards: int
    #: A sealed key is bound to the address of its provider, so the tests start theirs at the same one.
    provider: str
    #: The same for the provider with a batch API.
    batch_provider: str

    def locations(self) -> list[dict[str, str]]:
        """The settings of each node."""
        return [features.location(region) for region in features.REGIONS[: self.nodes]]

    def environment(self) -> dict[str, str]:
        """The settings that the data depends on."""
        return {
            "TOLLGATE_CLUSTER__SHARDS": str(self.shards),
            # The recording changes this factor, so only the data has the one in force.
            "TOLLGATE_CLUSTER__REPLICATION": "2",
            "TOLLGATE_CLUSTER__DEADLINE": "5s",
            "TOLLGATE_JOBS__GROUPS": "1",
            "TOLLGATE_SECRETS__MASTER_KEY": "a" * 64,
        }

    def description(self, opened_at_s: int) -> dict[str, Any]:
        """What a test needs to start the nodes and their provider."""
        return {
            "nodes": self.nodes,
            "environment": self.environment(),
            "configuration": matching.CONFIGURATION,
            "locations": self.locations(),
            "opened_at_s": opened_at_s,
            "provider_address": self.provider,
            "provider_key": PROVIDER_KEY,
        }


@dataclass(frozen=True)
class Node(Server):
    """A running node."""

    #: The address of its Redis protocol listener.
    resp: str


# Each fixture has its own provider addresses, so that the tests can open several at the same time.
ONE_NODE = Layout("one-node", nodes=1, shards=1, provider="127.29.42.9:19555", batch_provider="127.29.42.9:19556")
THREE_NODES = Layout(
    "three-nodes", nodes=3, shards=4, provider="127.29.42.10:19555", batch_provider="127.29.42.10:19556"
)


@contextmanager
def cluster(binary: Binary, layout: Layout, data: Path, unix_s: int) -> Iterator[list[Node]]:
    """Starts the nodes, each on a machine that has just booted."""
    key = data.parent / "cluster.key"
    key.touch(mode=0o600)
    key.write_text("b" * 64)
    file = data.parent / "tollgate.yaml"
    file.write_text(matching.CONFIGURATION)
    os.utime(file, (FIRST_START_S, FIRST_START_S))
    files = {"TOLLGATE_CLUSTER__KEY_FILE": str(key), "TOLLGATE_CONFIG": str(file)}
    variables = {**layout.environment(), **clock_at(unix_s), **files}
    peers = {number: free_address(f"127.29.43.{number}") for number in range(1, layout.nodes + 1)}
    members = ",".join(f"{number}={peer}" for number, peer in peers.items())
    locations = layout.locations()
    if unix_s == FIRST_START_S:
        locations[0] = features.location(features.FORMER_REGION)

    with ExitStack() as stack:
        nodes = []
        for number, location in zip(peers, locations):
            http, listener = free_address(f"127.29.44.{number}"), free_address(f"127.29.45.{number}")
            arguments = ["serve", "--http", http, "--data", str(data / str(number)), "--node", str(number)]
            arguments += ["--nodes", members, "--resp", listener]
            if unix_s == RECORDED_AT_S and number == 1:
                # Confirms that the node leaves its former region.
                arguments.append("--force")
            serving = binary.serving(http, arguments, {**variables, **location}, on_another_boot(data.parent))
            server = stack.enter_context(serving)
            nodes.append(Node(server.url, server.process, listener))
        wait_until("the nodes are ready", lambda: all(node.responds("/ready") for node in nodes))
        wait_until("the batch service is ready", lambda: nodes[0].responds("/v1/queues"))
        yield nodes


@contextmanager
def providers(binary: Binary, layout: Layout) -> Iterator[tuple[Server, provider_batches.Account]]:
    """Starts the example provider, and the account with a batch API."""
    with (
        binary.provider(layout.provider, PROVIDER_KEY) as provider,
        provider_batches.account(layout.batch_provider) as account,
    ):
        yield provider, account


def pack_data(data: Path, archive: Path, copy: Path) -> Path:
    """Packs the data directories of stopped nodes, and returns a copy of them."""
    # Preallocated log files hold no data.
    for file in [*data.rglob("*.reserved"), *data.rglob("admin.sock")]:
        file.unlink()
    pack(archive, data, sorted(data.iterdir()))
    shutil.copytree(data, copy)
    return copy
