"""Mock OpenAI and Anthropic accounts that reject what the real APIs reject.

The model calls the tool `weather` for each of `CITIES` in turn, and then repeats the results. It returns `FORECAST`
only if the request has an output schema. An account is named by the first segment of the path.
"""

from __future__ import annotations

import json
import re
import threading
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CITIES = ["Oslo", "Rome"]
FORECAST = {"city": "Oslo", "degrees": 4}
INPUT_TOKENS, OUTPUT_TOKENS = 100, 60

MESSAGE_FIELDS = {"model", "max_tokens", "messages", "system", "stream", "tools", "tool_choice", "metadata"}
MESSAGE_FIELDS |= {"output_config", "thinking", "thread", "temperature", "top_p", "stop_sequences", "cache_control"}

# Each account stores its own responses, items and threads, by account and ID.
stored: dict[tuple[str, str], object] = {}


class RejectedError(Exception):
    """Has the status and the message of an error response."""


@dataclass
class Call:
    """A request that an account received, and the outcome."""

    account: str
    headers: Message
    body: dict
    status: int = 200
    error: str = ""


def require(condition: object, status: int, message: str) -> None:
    if not condition:
        raise RejectedError(status, message)


def new_id(prefix: str) -> str:
    return f"{prefix}_{uuid.uuid4().hex}"


def load(account: str, name: str) -> object:
    require((account, name) in stored, 404, f"Item with id '{name}' not found.")
    return stored[account, name]


def decide(tools: list[str], calls: list[str], results: dict[str, object], schema: object) -> tuple[str | None, str]:
    """Returns the model's next step: a tool and its arguments, or None and a text."""
    require(calls == list(results), 400, f"The tool calls {calls} do not match the results {list(results)}.")
    if "weather" in tools and len(results) < len(CITIES):
        return "weather", json.dumps({"city": CITIES[len(results)]})
    if "final_result" in tools:  # pydantic-ai's default for an output type
        return "final_result", json.dumps(FORECAST)
    texts = [result if isinstance(result, str) else result[0]["text"] for result in results.values()]
    return None, json.dumps(FORECAST) if schema else ", ".join(texts)


def responses(account: str, body: dict) -> tuple[dict, Iterator[dict]]:
    items = list(load(account, body["previous_response_id"])) if body.get("previous_response_id") else []
    for item in [] if isinstance(body["input"], str) else body["input"]:
        known = load(account, item["id"]) if item.get("id") else item
        if item.get("encrypted_content"):
            require((account, item["encrypted_content"]) in stored, 400, "The encrypted content could not be verified.")
        items.append(known if item.get("type") == "item_reference" else item)
    calls = [item["call_id"] for item in items if item.get("type") == "function_call"]
    results = {item["call_id"]: item["output"] for item in items if item.get("type") == "function_call_output"}
    tool, text = decide([tool["name"] for tool in body.get("tools", [])], calls, results, None)

    reasoning = {"type": "reasoning", "id": new_id("rs"), "summary": []}
    if "reasoning.encrypted_content" in body.get("include", []):
        reasoning["encrypted_content"] = new_id("sealed")
        stored[account, reasoning["encrypted_content"]] = reasoning
    if tool:
        item = {"type": "function_call", "id": new_id("fc"), "call_id": new_id("call"), "name": tool, "arguments": text}
    else:
        content = [{"type": "output_text", "text": text, "annotations": []}]
        item = {"type": "message", "id": new_id("msg"), "role": "assistant", "content": content}
    output = [reasoning, item | {"status": "completed"}]
    usage = {"input_tokens": INPUT_TOKENS, "output_tokens": OUTPUT_TOKENS, "total_tokens": INPUT_TOKENS + OUTPUT_TOKENS}
    usage |= {"input_tokens_details": {"cached_tokens": 0}, "output_tokens_details": {"reasoning_tokens": 40}}
    response = {"id": new_id("resp"), "object": "response", "created_at": 1, "model": body["model"]}
    response |= {"status": "completed", "output": output, "usage": usage}
    if body.get("store") is not False:
        stored.update({(account, item["id"]): item for item in output} | {(account, response["id"]): items + output})
    return response, (event | {"sequence_number": n} for n, event in enumerate(response_events(response, text)))


def response_events(response: dict, text: str) -> Iterator[dict]:
    yield {"type": "response.created", "response": response | {"status": "in_progress", "output": [], "usage": None}}
    for index, item in enumerate(response["output"]):
        place = {"output_index": index, "item_id": item["id"]}
        empty = {"function_call": {"arguments": ""}, "message": {"content": []}}.get(item["type"], {})
        yield {"type": "response.output_item.added", "output_index": index, "item": item | empty}
        if item["type"] == "function_call":
            yield {"type": "response.function_call_arguments.delta", "delta": text} | place
        elif item["type"] == "message":
            place["content_index"] = 0
            yield {"type": "response.content_part.added", "part": item["content"][0] | {"text": ""}} | place
            yield {"type": "response.output_text.delta", "delta": text, "logprobs": []} | place
        yield {"type": "response.output_item.done", "output_index": index, "item": item}
    yield {"type": "response.completed", "response": response}


def completions(_account: str, body: dict) -> tuple[dict, list[dict]]:
    """Anthropic's compatible API, which ignores `response_format`."""
    calls = [call["id"] for message in body["messages"] for call in message.get("tool_calls") or []]
    results = {message["tool_call_id"]: message["content"] for message in body["messages"] if message["role"] == "tool"}
    tool, text = decide([tool["function"]["name"] for tool in body.get("tools", [])], calls, results, None)

    message = delta = {"role": "assistant", "content": None if tool else text}
    if tool:
        call = {"id": new_id("toolu"), "type": "function", "function": {"name": tool, "arguments": text}}
        message, delta = message | {"tool_calls": [call]}, delta | {"tool_calls": [call | {"index": 0}]}
    end = {"index": 0, "finish_reason": "tool_calls" if tool else "stop"}
    usage = {"prompt_tokens": INPUT_TOKENS, "completion_tokens": OUTPUT_TOKENS}
    usage["total_tokens"] = INPUT_TOKENS + OUTPUT_TOKENS
    head = {"id": new_id("msg"), "object": "chat.completion", "created": 1, "model": body["model"]}
    chunks = [{"choices": [{"index": 0, "delta": delta, "finish_reason": None}]}, {"choices": [end | {"delta": {}}]}]
    if body.get("stream_options", {}).get("include_usage"):
        chunks.append({"choices": [], "usage": usage})
    chunks = [head | {"object": "chat.completion.chunk"} | chunk for chunk in chunks]
    return head | {"choices": [end | {"message": message}], "usage": usage}, chunks


def messages(account: str, body: dict) -> tuple[dict, list[dict]]:
    require(body.keys() <= MESSAGE_FIELDS, 400, f"{body.keys() - MESSAGE_FIELDS}: Extra inputs are not permitted")
    require("max_tokens" in body, 400, "max_tokens: Field required")
    require("@" not in body.get("metadata", {}).get("user_id", ""), 400, "user_id appears to contain an email address")
    is_forced = body.get("tool_choice", {}).get("type") in ["any", "tool"]
    require(not (is_forced and "thinking" in body), 400, "Thinking may not be enabled when tool_choice forces tool use")
    schema = body.get("output_config", {}).get("format", {}).get("schema")
    tools = body.get("tools", [])
    for strict in filter(None, [schema] + [tool["input_schema"] for tool in tools if tool.get("strict")]):
        require(strict.get("additionalProperties") is False, 400, "additionalProperties must be false")
        require(not re.search(r'"(minimum|maximum)":', json.dumps(strict)), 400, "Numeric bounds are not supported")

    previous = body.get("thread", {}).get("previous_message_id")
    earlier, tools = load(account, previous) if previous else ([], tools)
    contents = [turn["content"] for turn in body["messages"] if isinstance(turn["content"], list)]
    blocks = earlier + [block for content in contents for block in content]
    require(all(block.get("text") != "" for block in blocks), 400, "text content blocks must be non-empty")
    calls = [block["id"] for block in blocks if block["type"] == "tool_use"]
    results = {block["tool_use_id"]: block["content"] for block in blocks if block["type"] == "tool_result"}
    tool, text = decide([tool["name"] for tool in tools], calls, results, schema)

    if tool:
        block = {"type": "tool_use", "id": new_id("toolu"), "name": tool, "input": json.loads(text)}
        start, delta = block | {"input": {}}, {"type": "input_json_delta", "partial_json": text}
    else:
        block = {"type": "text", "text": text}
        start, delta = block | {"text": ""}, {"type": "text_delta", "text": text}
    head = {"id": new_id("msg"), "type": "message", "role": "assistant", "model": body["model"], "content": []}
    end = {"stop_reason": "tool_use" if tool else "end_turn", "stop_sequence": None}
    usage = {"input_tokens": INPUT_TOKENS, "output_tokens": OUTPUT_TOKENS}
    if "thread" in body:
        stored[account, head["id"]] = [*blocks, block], tools
    return head | end | {"content": [block], "usage": usage}, [
        {"type": "message_start", "message": head | {"usage": usage | {"output_tokens": 1}}},
        {"type": "content_block_start", "index": 0, "content_block": start},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": end, "usage": {"output_tokens": OUTPUT_TOKENS}},
        {"type": "message_stop"},
    ]


def serve(call: Call, path: str) -> tuple[str, str]:
    """Returns the content type and the body of a successful response."""
    require(call.account != "down", 503, "The server is overloaded.")
    key = call.headers["x-api-key"] or call.headers.get("authorization", "").removeprefix("Bearer ")
    require(key == f"sk-{call.account}-secret", 401, "Incorrect API key provided.")
    if call.account == "anthropic":
        family, endpoints = "claude-", {"v1/messages": messages, "v1/chat/completions": completions}
    else:
        family, endpoints = "gpt-", {"v1/responses": responses}
    require(call.body["model"].startswith(family), 404, f"The model {call.body['model']} does not exist.")
    require(path in endpoints, 404, f"Invalid URL ({path})")

    response, events = endpoints[path](call.account, call.body)
    if not call.body.get("stream"):
        return "application/json", json.dumps(response)
    if path == "v1/chat/completions":
        return "text/event-stream", "".join(f"data: {data}\n\n" for data in [*map(json.dumps, events), "[DONE]"])
    return "text/event-stream", "".join(f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events)


class Vendors(ThreadingHTTPServer):
    """Serves all accounts on loopback. It records each call, and passes it to `before_response`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.calls: list[Call] = []
        self.before_response: Callable[[Call], object] = lambda _: None
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: Vendors

    def do_POST(self) -> None:
        _, account, path = self.path.partition("?")[0].split("/", 2)
        call = Call(account, self.headers, json.loads(self.rfile.read(int(self.headers["content-length"]))))
        try:
            content_type, text = serve(call, path)
        except RejectedError as rejected:
            call.status, call.error = rejected.args
            content_type, text = "application/json", json.dumps({"type": "error", "error": {"message": call.error}})
        self.server.calls.append(call)
        self.server.before_response(call)

        self.send_response_only(call.status)
        self.send_header("content-type", content_type)
        self.send_header("content-length", str(len(text)))
        self.send_header("connection", "close")
        self.end_headers()
        self.wfile.write(text.encode())
