"""Records a conversation with the routes that the OpenAPI document omits, then the document and the metrics."""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from archives import write_compressed
from processes import Binary, Server, expect, free_address, wait_until
from settings import RULES

METRICS_PAGE = Path(__file__).resolve().parents[3] / "docs/reference/metrics.md"
PROVIDER_KEY = "sk-fixture-0123456789"
MESSAGES = [{"role": "user", "content": "Hello"}]
CHAT = {"model": "example", "messages": MESSAGES}
CLAUDE = {"model": "claude", "max_tokens": 50, "messages": MESSAGES}


@dataclass(frozen=True)
class Request:
    """A step of the conversation. `<name>` in the path or the body stands for a variable."""

    method: str
    path: str
    body: str = ""
    content_type: str = "application/json"
    #: Variables to set, each from a JSON pointer into the response.
    save: dict[str, str] = field(default_factory=dict)
    #: The request is repeated until these JSON pointers have these values.
    until: dict[str, Any] = field(default_factory=dict)
    #: The response depends on the progress of workers, so only its top-level field names are compared.
    in_progress: bool = False


def get(path: str, **options: Any) -> Request:
    """A GET request."""
    return Request("GET", path, **options)


def post(path: str, body: object = None, **options: Any) -> Request:
    """A POST request with a JSON body."""
    return Request("POST", path, "" if body is None else json.dumps(body), **options)


def setup() -> list[Request]:
    """Documented calls that create the providers, and the series of metrics that have labels."""
    openai = {"id": "example", "kind": "openai_compatible", "base_url": "<provider>/v1", "api_key": PROVIDER_KEY}
    anthropic = {"id": "claude", "kind": "anthropic", "base_url": "<provider>", "api_key": PROVIDER_KEY}
    return [
        post("/v1/providers", {**openai, "models": {"example": {"name": "example-small"}}, "limits": {"rpm": 6000}}),
        post("/v1/providers", {**anthropic, "models": {"claude": {"name": "example-large"}}}),
        post("/v1/acquire", {"endpoint": "search", "labels": {"user": "1", "tier": "basic"}}),
    ]


def llm_calls() -> list[Request]:
    """The LLM proxy. The example provider has no completions and no responses, so those two get an invalid body."""
    return [
        post("/openai/v1/chat/completions", CHAT),
        post("/openai/v1/chat/completions", {**CHAT, "stream": True}),
        post(
            "/openai/v1/chat/completions",
            {"model": "example", "messages": [{"role": "user", "content": "/status 400"}]},
        ),
        post("/openai/v1/embeddings", {"model": "example", "input": "Hello"}),
        post("/openai/v1/completions", []),
        post("/openai/v1/responses", []),
        get("/openai/v1/models"),
        get("/openai/v1/models/example"),
        post("/anthropic/v1/messages", CLAUDE),
        post("/anthropic/v1/messages", {**CLAUDE, "stream": True}),
        post("/anthropic/v1/messages/count_tokens", {"model": "claude", "messages": MESSAGES}),
        get("/anthropic/v1/models"),
    ]


def gateways() -> list[Request]:
    """Forward auth and the HTTP routes of Envoy's rate limit service: allowed, denied and invalid."""
    hit = {"domain": "web", "descriptors": [{"entries": [{"key": "user", "value": "ada"}]}]}
    return [
        Request("PUT", "/v1/limits/web", json.dumps({"match": {"endpoint": "web"}, "rate": 1, "per": "30d"})),
        get("/v1/forward_auth"),
        get("/v1/forward_auth/login"),
        get("/healthcheck"),
        post("/json", hit),
        post("/json", hit),
        post("/json", []),
    ]


def other_llm_calls() -> list[Request]:
    """Azure's paths, and the routes that the example provider lacks, which get an invalid body or an unknown ID."""
    images = ["images/generations", "images/edits", "images/variations"]
    audio = ["audio/speech", "audio/transcriptions", "audio/translations"]
    others = ["responses/compact", "responses/input_tokens", "rerank", "moderations"]
    stored = ["responses/unknown", "responses/unknown/input_items", "conversations/unknown"]
    return [
        post("/openai/deployments/example/chat/completions?api-version=2024-10-21", {"messages": MESSAGES}),
        *(get(f"/openai/{path}", in_progress=True) for path in ["models", "files", "batches"]),
        *(post(f"/openai/v1/{path}", []) for path in [*images, *audio, *others]),
        *(get(f"/openai/v1/{path}") for path in stored),
    ]


def upload(variable: str, texts: list[str]) -> Request:
    """Uploads the input file of an OpenAI batch."""
    bodies = [{"model": "example", "messages": [{"role": "user", "content": text}]} for text in texts]
    lines = [
        json.dumps({"custom_id": str(number), "method": "POST", "url": "/v1/chat/completions", "body": body})
        for number, body in enumerate(bodies)
    ]
    part = "--boundary\r\nContent-Disposition: form-data; name={}\r\n\r\n{}\r\n".format
    form = part('"purpose"', "batch") + part('"file"; filename="in.jsonl"', "\n".join(lines)) + "--boundary--\r\n"
    return Request("POST", "/openai/v1/files", form, "multipart/form-data; boundary=boundary", {variable: "/id"})


def openai_batches() -> list[Request]:
    """OpenAI's files and batches."""
    create = {"endpoint": "/v1/chat/completions", "completion_window": "24h", "metadata": {"of": "fixture"}}
    results = {"output": "/output_file_id", "errors": "/error_file_id"}
    return [
        upload("file", ["one", "/status 400"]),
        get("/openai/v1/files?purpose=batch&limit=1"),
        get("/openai/v1/files/<file>"),
        get("/openai/v1/files/<file>/content"),
        post("/openai/v1/batches", {**create, "input_file_id": "<file>"}, save={"batch": "/id"}, in_progress=True),
        get("/openai/v1/batches/<batch>", until={"/status": "completed"}, save=results),
        get("/openai/v1/batches?limit=1"),
        get("/openai/v1/files/<output>/content"),
        get("/openai/v1/files/<errors>/content"),
        upload("slow", ["/delay 60000"]),
        post("/openai/v1/batches", {**create, "input_file_id": "<slow>"}, save={"batch": "/id"}, in_progress=True),
        post("/openai/v1/batches/<batch>/cancel", in_progress=True),
        Request("DELETE", "/openai/v1/files/<file>"),
        get("/openai/v1/files/<file>"),
    ]


def anthropic_batches() -> list[Request]:
    """Anthropic's message batches."""
    batches = "/anthropic/v1/messages/batches"

    def create(*texts: str) -> Request:
        params = [{**CLAUDE, "messages": [{"role": "user", "content": text}]} for text in texts]
        requests = [{"custom_id": str(number), "params": one} for number, one in enumerate(params)]
        return post(batches, {"requests": requests}, save={"batch": "/id"}, in_progress=True)

    return [
        create("one", "/status 400"),
        get(f"{batches}/<batch>", until={"/processing_status": "ended"}),
        get(f"{batches}?limit=1"),
        get(f"{batches}/<batch>/results"),
        Request("DELETE", f"{batches}/<batch>"),
        get(f"{batches}/<batch>"),
        create("/delay 60000"),
        post(f"{batches}/<batch>/cancel", in_progress=True),
    ]


def legacy(root: str, queue: str) -> list[Request]:
    """The API of the legacy batch service, below `root`."""
    config = {"model": "example-small", "endpoint": "<provider>"}
    provider = {"provider_type": "openai", "api_key": PROVIDER_KEY, "limit": 100, "time_window": 60, "config": config}
    create = {"queue_id": queue, "description": "Letters", "providers": [{**provider, "provider_name": queue}]}
    messages = ["one", {"prompt": "/status 400", "supportive_variable": {"row": 2}}]
    batch = {"queue_id": queue, "webhook_event": "on_partial", "system_prompt": "Be brief", "messages": messages}
    message = {"queue_id": queue, "prompt": "two"}
    return [
        post(f"{root}/queue/create", create, in_progress=True),
        post(f"{root}/queue/create", create),
        post(f"{root}/message/batch", batch, save={"batch": "/batch_id"}, in_progress=True),
        post(f"{root}/message/batch", {"queue_id": queue}),
        get("/v1/batches/<batch>", until={"/status": "completed"}),
        get(f"{root}/batch/<batch>/results"),
        get(f"{root}/batch/<batch>/results?format=csv"),
        get(f"{root}/batch/<batch>/messages"),
        post(f"{root}/message/create", message, save={"message": "/message_id"}, in_progress=True),
        get(f"{root}/message/read/<message>", until={"/status": "succeeded"}),
        Request("DELETE", f"{root}/message/delete/<message>"),
        get(f"{root}/queues"),
        get(f"{root}/queues/"),
        get(f"{root}/queue/{queue}"),
        post(f"{root}/worker/create/{queue}", {"count": 1}, save={"worker": "/worker_id"}),
        get(f"{root}/worker/logs/<worker>", in_progress=True),
        Request("DELETE", f"{root}/worker/delete/<worker>"),
        post(f"{root}/provider/create", {**provider, "provider_name": "extra"}, save={"extra": "/provider_id"}),
        Request("PATCH", f"{root}/provider/update/<extra>", json.dumps({"limit": 7, "time_window": 10})),
        get(f"{root}/providers"),
        Request("DELETE", f"{root}/provider/delete/<extra>"),
        post(f"{root}/queue/clear/{queue}"),
        Request("DELETE", f"{root}/queue/delete/{queue}"),
    ]


def record(binary: Binary, work: Path, out: Path) -> None:
    """Has the conversation with a new node."""
    requests = [*setup(), *gateways(), *llm_calls(), *openai_batches(), *anthropic_batches(), *other_llm_calls()]
    requests += [*legacy("", "letters"), *legacy("/api/v1", "parcels")]
    environment = {
        "TOLLGATE_CLUSTER__SHARDS": "1",
        "TOLLGATE_CLUSTER__DEADLINE": "5s",
        "TOLLGATE_JOBS__GROUPS": "1",
        "TOLLGATE_SECRETS__MASTER_KEY": "a" * 64,
    }
    http, peer = free_address("127.29.44.1"), free_address("127.29.43.1")
    arguments = ["serve", "--http", http, "--peer", peer, "--data", str(work / "exchanges")]
    (work / "rules.yaml").write_text(RULES)
    arguments += ["--rls", free_address("127.29.46.1"), "--rls-config", str(work / "rules.yaml")]

    with (
        binary.provider(free_address("127.29.42.2"), PROVIDER_KEY) as provider,
        binary.serving(http, arguments, environment) as node,
    ):
        wait_until("the node is ready", lambda: node.responds("/ready") and node.responds("/v1/queues"))
        variables = {"provider": provider.url}
        exchanges = [exchange(node, request, variables) for request in requests]
        conversation = {
            "environment": environment,
            "provider_key": PROVIDER_KEY,
            "rules": RULES,
            "exchanges": exchanges,
        }
        write_compressed(out / "exchanges.json.xz", json.dumps(conversation, indent=1))
        write_compressed(out / "openapi.json.xz", node.send("GET", "/openapi.json").text)

        wait_until("queues are measured", lambda: "tollgate_jobs_messages{" in node.send("GET", "/metrics").text)
        metrics = node.send("GET", "/metrics").text
        documented = re.findall(r"^\| `(\w+)`", METRICS_PAGE.read_text(), re.MULTILINE)
        missing = [name for name in documented if not re.search(rf"^{name}(_count)?[ {{]", metrics, re.MULTILINE)]
        expect(not missing, f"the conversation creates no series of {missing}")
        write_compressed(out / "metrics.txt.xz", metrics)


def exchange(node: Server, request: Request, variables: dict[str, str]) -> dict[str, Any]:
    """Sends a request, saves its variables, and returns it with its response."""
    path, body = (re.sub(r"<(\w+)>", lambda name: variables[name[1]], text) for text in (request.path, request.body))
    responses = []

    def is_final() -> bool:
        responses.append(node.send(request.method, path, body, {"content-type": request.content_type}))
        return all(json.loads(responses[-1].text).get(key[1:]) == value for key, value in request.until.items())

    wait_until(f"{path} has {request.until}", is_final)
    response = responses[-1]
    expect(response.status < 500 and not (request.save and response.status >= 300), f"{path}: {response}")
    variables.update({name: json.loads(response.text)[pointer[1:]] for name, pointer in request.save.items()})
    return {"request": asdict(request), "response": asdict(response)}
