"""Runs every agent client through real nodes. Argument: the `tollgate` binary.

The working directory must have the `node_modules` of the Vercel AI SDK.
"""

from __future__ import annotations

import json
import re
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
import yaml
from clients import CONVERSATIONS, EXTRACTIONS, Target
from vendors import CITIES, FORECAST, INPUT_TOKENS, OUTPUT_TOKENS, Call, Vendors

GUIDE = Path(__file__).parents[3] / "docs/guides/llm-proxy.md"
CLAUDE = "claude-sonnet-4-6"
ANSWER = "rain in Oslo, rain in Rome"
TURNS = len(CITIES) + 1

# gpt-5.4 costs $2.50 and $15 for a million tokens.
TURN_MICROS = INPUT_TOKENS * 2.5 + OUTPUT_TOKENS * 15


class Node:
    """A running node, the mock providers behind it, and a key with $5 a day."""

    def __init__(self, url: str, vendors: Vendors) -> None:
        self.url, self.vendors = url, vendors
        self.admin = httpx.Client(base_url=url, timeout=30)

    def run(self, client: Callable[[Target], object], api: str, model: str, stream: bool = False) -> object:
        """Returns the client's result. Checks that no retry or failover hid a rejected request."""
        print(client.__name__, api, model, f"{stream=}", file=sys.stderr)
        self.vendors.calls.clear()
        result = client(Target(self.url, self.key, api, model, stream))
        assert all(call.status == 200 or call.account == "down" for call in self.vendors.calls), self.vendors.calls
        return result

    def converse(self, api: str, model: str) -> Iterator[list[str]]:
        """Runs each client of the API, plain and streamed. Yields the accounts that served its turns."""
        for client in CONVERSATIONS[api]:
            for stream in [False, True]:
                answer = self.run(client, api, model, stream)
                assert answer == ANSWER, answer
                served = [call for call in self.vendors.calls if call.status == 200]
                assert not stream or all(call.body["stream"] for call in served), served
                yield [call.account for call in served]


def until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.05)


@contextmanager
def start(config: dict) -> Iterator[Node]:
    """Starts a node with this configuration file, but with a mock's address for each provider."""
    with tempfile.TemporaryDirectory() as folder, Vendors() as vendors:
        files = {"master.key": secrets.token_hex(32)}
        for provider in config["providers"]:
            account = provider.get("id", provider["kind"])
            provider["base_url"] = f"{vendors.url}/{account}" + ("/v1" if provider["kind"] == "openai" else "")
            files[provider.setdefault("api_key_file", f"{account}.key")] = f"sk-{account}-secret"
        files["tollgate.yaml"] = json.dumps({"secrets": {"master_key_file": "master.key"}} | config)
        for name, text in files.items():
            Path(folder, name).touch(0o600)
            Path(folder, name).write_text(text)

        command = [sys.argv[1], "serve", "--http", "127.0.0.1:0", "--data", "data", "--config", "tollgate.yaml"]
        # A debug build on a busy machine would shed what it cannot decide in time.
        patient = {"TOLLGATE_CLUSTER__DEADLINE": "900ms"}
        with subprocess.Popen(command, cwd=folder, env=patient, stdout=subprocess.PIPE, text=True) as process:
            try:
                node = Node(re.search(r"http://\S+", process.stdout.readline())[0], vendors)
                route = f"/v1/routes/{config['routes'][0]['name']}"
                until("the route exists", lambda: all(node.admin.get(path).is_success for path in ["/ready", route]))
                create = [sys.argv[1], "keys", "create", "--team", "agents", "--budget", "$5/day"]
                node.key = subprocess.check_output(create, env={"TOLLGATE_URL": node.url}, text=True).strip()
                yield node
            finally:
                process.kill()
                vendors.shutdown()


def responses_stay_on_their_account_within_a_budget() -> None:
    day = time.gmtime().tm_yday
    providers = [{"id": account, "kind": "openai"} for account in "ab"]
    with start({"providers": providers, "routes": [{"name": "both", "providers": [{"id": "a"}]}]}) as node:

        def prefer_the_other_account(call: Call) -> None:
            route = {"providers": [{"id": account, "priority": int(account == call.account)} for account in "ab"]}
            node.admin.put("/v1/routes/both", json=route).raise_for_status()

        # Only a pin keeps a later turn on its account. Each new conversation shows that the route did change.
        node.vendors.before_response = prefer_the_other_account
        served = list(node.converse("responses", "gpt-5.4"))
        assert served == [["a"] * TURNS, ["b"] * TURNS] * len(CONVERSATIONS["responses"]), served

        def spent() -> int:
            return node.admin.get("/v1/budget", headers={"x-api-key": node.key}).json()["limits"][0]["spent"]

        # The budget resets at midnight.
        bill = len(served) * TURNS * TURN_MICROS
        until("the budget has only the bill", lambda: spent() == bill or time.gmtime().tm_yday != day)


def the_guides_configuration_serves_each_model_from_its_vendor() -> None:
    with start(yaml.safe_load(re.search(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1])) as node:
        for api in ["messages", "chat"]:
            for served in node.converse(api, CLAUDE):
                assert served == ["anthropic"] * TURNS, served
        assert node.run(CONVERSATIONS["responses"][0], "responses", "gpt-5.4") == ANSWER


def tools_and_structured_output_survive_a_failover() -> None:
    order = [{"id": "down", "model": "gpt-5.4"}, {"id": "anthropic", "model": CLAUDE, "priority": 1}]
    providers = [{"id": "down", "kind": "openai"}, {"kind": "anthropic"}]
    with start(
        {"providers": providers, "routes": [{"name": "assistant", "providers": order, "translate": True}]}
    ) as node:
        accounts = []
        node.vendors.before_response = lambda call: accounts.append(call.account)
        for client in EXTRACTIONS:
            forecast = node.run(client, "chat", "assistant")
            assert forecast == FORECAST, forecast
        for served in node.converse("chat", "assistant"):
            assert served == ["anthropic"] * TURNS, served
        # Later calls can skip OpenAI, because its circuit breaker opens.
        assert accounts[:2] == ["down", "anthropic"], accounts


def stay_on_loopback(event: str, arguments: tuple) -> None:
    """Stops a Python client that starts to export telemetry in a later version."""
    if event == "socket.getaddrinfo" and arguments[0] not in ["127.0.0.1", b"127.0.0.1"]:
        sys.exit(f"a client looked up {arguments[0]}")


sys.addaudithook(stay_on_loopback)
responses_stay_on_their_account_within_a_budget()
the_guides_configuration_serves_each_model_from_its_vendor()
tools_and_structured_output_survive_a_failover()
