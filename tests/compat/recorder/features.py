"""Creates allowances, spend, pins, routes, windows, lane bounds and regions, and checks that a cluster reports them."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from processes import Server, expect
from resp import Connection

#: Above this many limits, a shard's log lists only the changed ones.
MAX_LISTED = 64

QUOTA = 1000
MAX_LOSS = 10

#: What a crash under load costs every bucket of a busy limit.
ALLOWANCE = MAX_LOSS // 2

#: The requests of each user of a busy limit.
BUSY_REQUESTS = 3

#: Limits that get an allowance under load. A crash charges it to all their buckets.
BUSY_LIMITS: dict[str, dict[str, Any]] = {
    f"busy_{algorithm}": {"algorithm": algorithm, "rate": QUOTA, "per": "360d", "max_loss": MAX_LOSS}
    for algorithm in ["token_bucket", "sliding_window"]
}

REGIONAL_LIMITS: dict[str, dict[str, Any]] = {"regional": {"rate": 10, "per": "360d", "scope": "region"}}

#: The region of each node.
REGIONS = ["europe", "america", "asia"]

#: The region of node 1 at its first start. No node announces it later, so only the stored topology has it.
FORMER_REGION = "atlantis"

QUEUE_DEFAULTS = {"system_prompt": "Be brief", "parameters": {"max_tokens": 7, "seed": 1}}

#: `max_tokens` is below the length of the example provider's response, so every result is truncated.
BATCH_OPTIONS = {"parameters": {"max_tokens": 5}, "max_cost_micros": 1_234_567, "expires_in": 43_200}

PROVIDER_FIELDS = {"prices": {"example-*": {"cache_write": 0.75}}, "idle_timeout_ms": 30_000, "stream_usage": True}

SPEND = "/v1/spend?by=team,key,user,model,provider,day&since=2026-01-15&until=2026-01-15"


def location(region: str) -> dict[str, str]:
    """The variables that place a node in a region."""
    return {"TOLLGATE_CLUSTER__REGION": region, "TOLLGATE_CLUSTER__ZONE": f"{region}-a"}


def change_among_many_limits(node: Server) -> None:
    """Creates and deletes limits while there are too many to list."""
    paths = [f"/v1/limits/many-{number}" for number in range(MAX_LISTED)]
    for path in paths:
        node.call("PUT", path, {"match": {"endpoint": "many"}, "rate": 1, "per": "1s"})
    for path in paths:
        node.call("DELETE", path)


def open_allowances(node: Server, name: str) -> None:
    """Makes limits busy, so that their allowances stay open for at least a second."""
    # Each shard needs 32 buckets a second to become busy.
    labels = [{"user": f"{name}-busy-{number}"} for number in range(200)]
    for _ in range(BUSY_REQUESTS):
        time.sleep(0.1)
        requests = [{"endpoint": limit, "labels": one} for limit in BUSY_LIMITS for one in labels]
        results = node.call("POST", "/v1/acquire_many", {"requests": requests})["results"]
        expect(all(result["status"] == 200 for result in results), "the load is not admitted")


class ResponsesApi(BaseHTTPRequestHandler):
    """The part of OpenAI's Responses API that creates a pin. The example provider lacks it."""

    def do_POST(self) -> None:
        """Creates a response, whose ID ends in the input."""
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        usage = {"input_tokens": 8, "output_tokens": 2, "total_tokens": 10}
        response = {"id": f"resp_{request['input']}", "object": "response", "status": "completed", "usage": usage}
        body = json.dumps({**response, "model": request["model"], "output": []}).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Logs nothing."""


@contextmanager
def responses_provider(node: Server) -> Iterator[None]:
    """Adds the provider `stateful`, which runs until the end of the block."""
    with HTTPServer(("127.29.42.4", 0), ResponsesApi) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        document = {
            "id": "stateful",
            "kind": "openai_compatible",
            "base_url": f"http://127.29.42.4:{server.server_port}/v1",
            "models": {"large": {"name": "large", "input_price": 1, "output_price": 3}},
            "private": True,
        }
        node.call("POST", "/v1/providers", document)
        yield
        server.shutdown()


def spend_and_pin(node: Server, name: str) -> dict[str, str]:
    """Makes priced calls with a new key. Returns the pin of the response that one of them stores."""
    owner, stranger = (
        node.call("POST", "/v1/keys", {"team": team, "budgets": ["$5/month"]})["token"]
        for team in [f"{name}-team", f"{name}-other"]
    )
    chat = {"model": "chat/small", "user": f"{name}-caller", "messages": [{"role": "user", "content": name}]}
    for path, body in [("chat/completions", chat), ("responses", {"model": "stateful/large", "input": name})]:
        response = node.send("POST", f"/openai/v1/{path}", json.dumps(body), {"authorization": f"Bearer {owner}"})
        expect(response.status == 200, f"{path}: {response}")
    return {"provider": "stateful", "id": f"resp_{name}", "owner": owner, "stranger": stranger}


def add_route(node: Server, provider: Server, name: str) -> None:
    """Adds a provider and a route with their optional fields. No call uses them."""
    document = {
        "id": f"{name}-provider",
        "kind": "openai_compatible",
        "base_url": f"{provider.url}/v1",
        "proxy": provider.url,
        "models": {f"{name}-model": {"name": "example-large", "cached_input_price": 0.25}},
        "other_models": False,
        "private": True,
        **PROVIDER_FIELDS,
    }
    node.call("POST", "/v1/providers", document)
    route = {"providers": [{"id": f"{name}-provider", "model": f"{name}-model"}], "translate": True}
    node.call("PUT", f"/v1/routes/{name}-alias", route)


def count(connection: Connection, name: str) -> list[str]:
    """Uses windows of `INCREX`, and the buckets of the other commands. Returns commands that only read them."""
    commands = [
        f"INCREX {name}-fixed BYINT {{}} UBOUND 10 EX 43200 ENX",
        f"INCREX {name}-restarting BYINT {{}} UBOUND 10 EX 43200",
        f"CL.THROTTLE {name} 9 1 2592000 {{}}",
        f"THROTTLE {name} 10 1 2592000 {{}}",
    ]
    for command in commands:
        reply = connection.call(command.format(4))
        expect(reply[0].startswith("*"), f"{command}: {reply}")
    return [command.format(0) for command in commands]


def bound_lane(node: Server, name: str) -> None:
    """Sets the size bounds of a lane."""
    node.call("PUT", f"/v1/sizing/bounds/app:{name}-lane", {"min_size": 3, "max_size": 5})


def use_regions(nodes: Sequence[Server], name: str) -> None:
    """Spends as many units at each node as its number."""
    for cost, node in enumerate(nodes, start=1):
        node.call("POST", "/v1/acquire", {"endpoint": "regional", "labels": {"user": name}, "cost": cost})


def responses(node: Server, names: list[str], nodes: int) -> dict[str, Any]:
    """The responses that describe this state. Fails unless they show all of it."""
    described = {path: node.call("GET", path) for path in [SPEND, "/v1/sizing/bounds"]}
    keys = node.call("GET", "/v1/keys")["keys"]
    described["/v1/keys"] = {
        "keys": [{field: key[field] for field in ["name", "id", "team", "limits"]} for key in keys]
    }

    def remaining(path: str) -> int:
        described[path] = {"remaining": node.call("GET", path)["remaining"]}
        return int(described[path]["remaining"])

    # Only an allowance charges a bucket that had no request. One node crashed once, and three nodes twice.
    crashes = 1 if nodes == 1 else 2
    for limit in BUSY_LIMITS:
        left = remaining(f"/v1/buckets/{limit}?user=unused")
        expect(left == QUOTA - crashes * ALLOWANCE, f"{limit} has {left} units, so an allowance is missing")
        # After the last crash of three nodes, it depends on the election which of the last entries survive.
        for load in ["first", "last"] if nodes == 1 else ["first"]:
            used = left - remaining(f"/v1/buckets/{limit}?user={load}-busy-0")
            # A bucket in use also loses its own advance.
            most = BUSY_REQUESTS + MAX_LOSS - ALLOWANCE
            expect(0 < used <= most, f"the {load} load has used {used} units of {limit}")

    uses = [(name, region, cost) for name in names for cost, region in enumerate(REGIONS[:nodes], start=1)]
    for user, region, cost in [*uses, ("first", FORMER_REGION, 1)]:
        left = remaining(f"/v1/buckets/regional?user={user}&region={region}")
        expect(left == 10 - cost, f"{user} has {left} units in {region}")

    callers = {row["user"] for row in described[SPEND]["rows"] if row["cost_micros"] > 0}
    expect(callers >= {f"{name}-caller" for name in names}, f"spend is missing: {described[SPEND]}")
    expect(len(described["/v1/sizing/bounds"]["bounds"]) == len(names), "a lane's bounds are missing")
    return described


def replies(connection: Connection, commands: list[str]) -> dict[str, list[int]]:
    """The first numbers of each reply, which do not change with time. Fails unless they show four used units."""
    described = {command: [int(number[1:]) for number in connection.call(command)[1:4]] for command in commands}
    for command, reply in described.items():
        used = reply[0] if command.startswith("INCREX") else 10 - reply[2]
        expect(used == 4, f"{command}: {reply}")
    return described
