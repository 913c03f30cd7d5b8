"""Generates `models.py` and `calls.py` from a node's OpenAPI document.

    tollgate serve &
    python tools/generate_api.py http://127.0.0.1:8080/openapi.json

For a new API operation, add an entry to `OPERATIONS`. For a new field, just rerun the script.
"""

from __future__ import annotations

import ast
import json
import keyword
import re
import subprocess
import sys
import textwrap
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

PACKAGE = Path(__file__).parent.parent / "src" / "tollgate"


@dataclass(frozen=True)
class Operation:
    """An API operation and the options of its generated function."""

    method: str
    path: str
    name: str
    #: True if it may be retried although its method is not idempotent.
    idempotent: bool = False
    #: True if labels are sent as query parameters.
    labels: bool = False
    #: Text that precedes each label's name in the query.
    label_prefix: str = ""
    #: True for acquire and reserve calls: one node decides them, and a 429 is not an error.
    decides: bool = False
    #: True if it takes an idempotency key.
    keyed: bool = False
    #: Query parameters to omit.
    without: tuple[str, ...] = ()
    #: False to omit all query parameters, because they apply only to file uploads.
    query: bool = True
    #: A non-2xx status that is parsed as a normal response.
    also: int | None = None
    #: True to return the response as a string.
    text: bool = False
    #: True to return the response as bytes.
    binary: bool = False
    #: Extra time in milliseconds for the node's upstream requests.
    takes_ms: int = 0


#: Time allowed for downloading the results of the largest batch, in milliseconds.
EXPORT_MS = 300_000

OPERATIONS = [
    Operation("POST", "/v1/acquire", "acquire", decides=True),
    Operation("POST", "/v1/explain", "explain", idempotent=True),
    Operation("POST", "/v1/acquire_many", "acquire_many"),
    Operation("POST", "/v1/acquire_batch", "acquire_batch"),
    Operation("POST", "/v1/report", "report"),
    Operation("POST", "/v1/outcomes", "report_outcomes"),
    Operation("POST", "/v1/reset", "reset"),
    Operation("POST", "/v1/reserve", "reserve", decides=True),
    Operation("POST", "/v1/settle", "settle", idempotent=True),
    Operation("POST", "/v1/renew", "renew", idempotent=True),
    Operation("POST", "/v1/counters", "counters"),
    Operation("GET", "/v1/limits", "limits"),
    Operation("GET", "/v1/limits/{name}", "limit"),
    Operation("PUT", "/v1/limits/{name}", "put_limit"),
    Operation("DELETE", "/v1/limits/{name}", "delete_limit"),
    Operation("POST", "/v1/limits/{name}/check", "check_limit", idempotent=True),
    Operation("GET", "/v1/activity", "activity", takes_ms=3_000),
    Operation("GET", "/v1/decisions", "decisions", labels=True, label_prefix="label.", takes_ms=3_000),
    Operation("POST", "/v1/replay", "replay", takes_ms=90_000),
    Operation("POST", "/v1/limit_review", "review_limits", idempotent=True, takes_ms=10_000),
    Operation("POST", "/v1/limit_sync", "sync_limits", idempotent=True, takes_ms=60_000),
    Operation("GET", "/v1/limit_search", "search_limits"),
    Operation("GET", "/v1/buckets", "buckets", labels=True),
    Operation("GET", "/v1/buckets/{limit}", "bucket", labels=True),
    Operation("DELETE", "/v1/buckets/{limit}", "reset_bucket", labels=True),
    Operation("PATCH", "/v1/buckets/{limit}", "correct_bucket", labels=True),
    Operation("POST", "/v1/buckets/{limit}/credits", "grant_credits", idempotent=True, labels=True, takes_ms=30_000),
    Operation("POST", "/v1/buckets/{limit}/reconcile", "reconcile_bucket", labels=True, takes_ms=30_000),
    Operation("GET", "/v1/counters", "busiest_counters", takes_ms=5_000),
    Operation("POST", "/v1/counters/prune", "prune_counters", takes_ms=120_000),
    Operation("GET", "/v1/counter", "counter", labels=True, label_prefix="label.", takes_ms=10_000),
    Operation("DELETE", "/v1/counter", "delete_counter", labels=True, label_prefix="label.", takes_ms=10_000),
    Operation("GET", "/v1/usage/{limit}", "usage", labels=True, without=("format",), takes_ms=20_000),
    Operation("GET", "/v1/usage/{limit}", "export_usage", labels=True, text=True, takes_ms=60_000),
    Operation("GET", "/v1/cluster", "cluster"),
    Operation("POST", "/v1/cluster/nodes", "add_node", idempotent=True),
    Operation("DELETE", "/v1/cluster/nodes/{id}", "remove_node"),
    Operation("POST", "/v1/cluster/nodes/{id}/drain", "drain_node", idempotent=True),
    Operation("DELETE", "/v1/cluster/nodes/{id}/drain", "undrain_node", idempotent=True),
    Operation("POST", "/v1/cluster/finalize", "finalize_upgrade", idempotent=True),
    Operation("POST", "/v1/cluster/resume", "resume_cluster", idempotent=True),
    Operation("GET", "/v1/cluster/replication", "replication"),
    Operation("PUT", "/v1/cluster/replication", "set_replication"),
    Operation("POST", "/v1/cluster/tokens", "create_join_token"),
    Operation("POST", "/v1/drain", "drain", idempotent=True, takes_ms=10_000),
    Operation("GET", "/v1/backup", "backup"),
    Operation("POST", "/v1/restore", "restore", takes_ms=3_600_000),
    Operation("GET", "/v1/stats", "stats"),
    Operation("GET", "/v1/overview", "overview"),
    Operation("GET", "/v1/overview/history", "overview_history"),
    Operation("GET", "/v1/doctor", "doctor"),
    Operation("GET", "/v1/lanes", "lanes"),
    Operation("GET", "/v1/analytics", "analytics"),
    Operation("GET", "/v1/audit", "audit"),
    Operation("GET", "/v1/mode", "mode"),
    Operation("PUT", "/v1/mode", "set_mode"),
    Operation("PUT", "/v1/sizing", "set_sizing"),
    Operation("GET", "/v1/sizing/bounds", "size_bounds"),
    Operation("PUT", "/v1/sizing/bounds/{lane}", "set_size_bounds"),
    Operation("DELETE", "/v1/sizing/bounds/{lane}", "delete_size_bounds"),
    Operation("GET", "/v1/alerts/rules", "alert_rules"),
    Operation("GET", "/v1/alerts", "alerts"),
    Operation("GET", "/v1/alerts/explain", "explain_alert", labels=True),
    Operation("POST", "/v1/alerts/test", "send_test_alert", takes_ms=20_000),
    Operation("GET", "/v1/silences", "silences"),
    Operation("POST", "/v1/silences", "add_silence"),
    Operation("GET", "/v1/silences/{id}", "silence"),
    Operation("DELETE", "/v1/silences/{id}", "delete_silence"),
    Operation("GET", "/v1/tokens", "tokens"),
    Operation("POST", "/v1/tokens", "create_token"),
    Operation("DELETE", "/v1/tokens/{id}", "revoke_token"),
    Operation("GET", "/v1/keys", "keys"),
    Operation("POST", "/v1/keys", "create_key", takes_ms=100_000),
    Operation("GET", "/v1/keys/{name}", "key"),
    Operation("PATCH", "/v1/keys/{name}", "update_key", takes_ms=100_000),
    Operation("POST", "/v1/keys/{name}/rotate", "rotate_key", takes_ms=100_000),
    Operation("DELETE", "/v1/keys/{name}", "revoke_key", takes_ms=100_000),
    Operation("GET", "/v1/budget", "budget"),
    Operation("GET", "/v1/spend", "spend", without=("format",), takes_ms=20_000),
    Operation("GET", "/v1/spend", "export_spend", text=True, takes_ms=20_000),
    Operation("GET", "/v1/prices", "prices"),
    Operation("GET", "/v1/providers", "providers"),
    Operation("POST", "/v1/providers", "add_provider"),
    Operation("GET", "/v1/providers/{id}", "provider"),
    Operation("PATCH", "/v1/providers/{id}", "change_provider", idempotent=True),
    Operation("DELETE", "/v1/providers/{id}", "delete_provider"),
    Operation("GET", "/v1/routes", "routes"),
    Operation("GET", "/v1/routes/{name}", "route"),
    Operation("PUT", "/v1/routes/{name}", "put_route"),
    Operation("DELETE", "/v1/routes/{name}", "delete_route"),
    Operation("POST", "/v1/llm/call", "call_llm", takes_ms=600_000),
    Operation("GET", "/v1/llm/stats", "llm_stats"),
    Operation("DELETE", "/v1/llm/cache", "invalidate_llm_cache", idempotent=True),
    Operation("POST", "/v1/llm/cleanup", "clean_up_llm", idempotent=True),
    Operation("GET", "/v1/llm/programs", "llm_programs"),
    Operation("POST", "/v1/llm/programs", "report_llm_program", idempotent=True),
    Operation("POST", "/v1/llm/programs/check", "check_llm_call", idempotent=True),
    Operation("DELETE", "/v1/llm/programs/cache", "invalidate_llm_programs", idempotent=True),
    Operation("GET", "/v1/queues", "queues"),
    Operation("POST", "/v1/queues", "create_queue"),
    Operation("GET", "/v1/queues/{queue}", "queue"),
    Operation("PATCH", "/v1/queues/{queue}", "change_queue", idempotent=True),
    Operation("DELETE", "/v1/queues/{queue}", "delete_queue"),
    Operation("POST", "/v1/queues/{queue}/pause", "pause_queue", idempotent=True),
    Operation("POST", "/v1/queues/{queue}/resume", "resume_queue", idempotent=True),
    Operation("POST", "/v1/queues/{queue}/drain", "drain_queue", idempotent=True),
    Operation("POST", "/v1/queues/{queue}/clear", "clear_queue"),
    Operation("GET", "/v1/queues/{queue}/dead", "dead_messages"),
    Operation("POST", "/v1/queues/{queue}/dead/redrive", "redrive_messages"),
    Operation("GET", "/v1/queues/{queue}/workers", "workers"),
    Operation("PUT", "/v1/queues/{queue}/workers", "scale_workers"),
    Operation("POST", "/v1/queues/{queue}/messages", "submit_message", keyed=True),
    Operation("POST", "/v1/queues/{queue}/batches", "submit_batch", keyed=True, query=False),
    Operation("POST", "/v1/queues/{queue}/batches/estimate", "estimate_batch", idempotent=True, query=False),
    Operation("GET", "/v1/batches", "batches"),
    Operation("GET", "/v1/batches/{batch}", "batch"),
    Operation("DELETE", "/v1/batches/{batch}", "delete_batch"),
    Operation("POST", "/v1/batches/{batch}/cancel", "cancel_batch", idempotent=True),
    Operation("POST", "/v1/batches/{batch}/resume", "resume_batch", idempotent=True, takes_ms=60_000),
    Operation("POST", "/v1/batches/{batch}/retry_failed", "retry_batch"),
    Operation("GET", "/v1/batches/{batch}/messages", "batch_messages"),
    Operation("GET", "/v1/batches/{batch}/errors", "batch_errors"),
    Operation("GET", "/v1/queues/{queue}/errors", "queue_errors"),
    Operation(
        "GET",
        "/v1/batches/{batch}/results",
        "batch_results",
        without=("format", "keep_columns", "bom"),
        takes_ms=EXPORT_MS,
    ),
    Operation("GET", "/v1/batches/{batch}/results", "export_batch_results", text=True, takes_ms=EXPORT_MS),
    Operation("GET", "/v1/batches/{batch}/results", "download_batch_results", binary=True, takes_ms=EXPORT_MS),
    Operation("GET", "/v1/messages/{message}", "message"),
    Operation("DELETE", "/v1/messages/{message}", "cancel_message", idempotent=True),
    Operation("GET", "/v1/workers/{worker}", "worker"),
    Operation("DELETE", "/v1/workers/{worker}", "dismiss_worker"),
    Operation("GET", "/v1/workers/{worker}/logs", "worker_logs"),
    Operation("GET", "/v1/webhooks/secret", "webhook_secret"),
    Operation("POST", "/v1/secrets/rotate", "rotate_secrets", idempotent=True),
    Operation("POST", "/v1/redis/import", "import_redis", idempotent=True, takes_ms=60_000),
    Operation("GET", "/health", "health", also=503),
    Operation("GET", "/ready", "ready", also=503),
    Operation("GET", "/metrics", "metrics"),
]

#: Operations that are not generated: the event stream in `_streams.py`, the binary form of `acquire_many`, full
#: backups, and the console's session and file preview.
ELSEWHERE = {
    ("GET", "/v1/backup/full"),
    ("POST", "/v1/backup/full"),
    ("GET", "/v1/batches/{batch}/events"),
    ("POST", "/v1/pipeline"),
    ("POST", "/v1/queues/{queue}/batches/preview"),
    ("GET", "/v1/session"),
    ("POST", "/v1/session"),
    ("DELETE", "/v1/session"),
}

#: Response models that have a truth value and RateLimit headers.
DECISIONS = {"AcquireAnswer"}

#: Fields of a limit that also accept a text as a shorthand. A response has none, so only parameters have that type.
SHORTHANDS = {"by", "lockout", "rate", "replaces"}

#: Type of a `labels` argument. `Call` converts the values to text.
LABELS = "Mapping[str, Union[str, int, bool]]"

HEADER = '''"""{title}

Generated by `tools/generate_api.py` from a node's OpenAPI document. Do not edit.
"""

from __future__ import annotations

'''


class Schemas:
    """Maps OpenAPI schemas to Python types."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.schemas: dict[str, Any] = document["components"]["schemas"]

    def fields(self, schema: dict[str, Any]) -> dict[str, tuple[dict[str, Any], bool]] | None:
        """Returns each field's schema and whether it is required, or None if the schema is not an object."""
        if "$ref" in schema:
            return self.fields(self.schemas[schema["$ref"].rsplit("/", 1)[-1]])
        if "properties" in schema:
            required = schema.get("required", ())
            return {name: (field, name in required) for name, field in schema["properties"].items()}
        if "allOf" in schema:
            parts = [self.fields(part) or {} for part in schema["allOf"]]
            return {name: field for part in parts for name, field in part.items()}
        return self.fields_of_any(cases) if (cases := schema.get("oneOf") or schema.get("anyOf")) else None

    def fields_of_any(self, variants: list[dict[str, Any]]) -> dict[str, tuple[dict[str, Any], bool]] | None:
        """Merges the fields of a union's variants. A field is required only if every variant requires it."""
        kinds = [self.fields(variant) for variant in variants]
        if not all(kinds):
            return None
        merged = {name: field for kind in kinds if kind for name, (field, _) in kind.items()}
        return {
            name: (field, all(kind and kind.get(name, (0, False))[1] for kind in kinds))
            for name, field in merged.items()
        }

    def annotation(self, schema: dict[str, Any], sequence: str = "list", mapping: str = "dict") -> str:
        """Returns the type annotation for a schema."""
        if "$ref" in schema:
            return str(schema["$ref"].rsplit("/", 1)[-1])
        if cases := schema.get("oneOf") or schema.get("anyOf"):
            kinds = [self.annotation(kind, sequence, mapping) for kind in cases if kind.get("type") != "null"]
            union = kinds[0] if len(kinds) == 1 else f"Union[{', '.join(kinds)}]"
            return f"Optional[{union}]" if len(kinds) < len(cases) else union
        if "enum" in schema:
            return f"Literal[{', '.join(json.dumps(value) for value in schema['enum'])}]"
        kind = schema.get("type")
        if isinstance(kind, list):
            # Of several types, the first is the canonical one.
            inner = self.annotation(
                {**schema, "type": next(name for name in kind if name != "null")}, sequence, mapping
            )
            return f"Optional[{inner}]" if "null" in kind else inner
        if kind == "array":
            return f"{sequence}[{self.annotation(schema.get('items', {}), sequence, mapping)}]"
        if kind == "object":
            values = schema.get("additionalProperties")
            inner = self.annotation(values, sequence, mapping) if isinstance(values, dict) else "Any"
            return f"{mapping}[str, {inner}]"
        return {"integer": "int", "number": "float", "boolean": "bool", "string": "str"}.get(str(kind), "Any")


def identifier(name: str) -> str:
    """Converts a field name to a Python identifier: `from` becomes `from_`, and `1m` becomes `last_1m`."""
    name = re.sub(r"\W", "_", name)
    name = f"last_{name}" if name[0].isdigit() else name
    return f"{name}_" if keyword.iskeyword(name) else name


def prose(text: str, indent: int) -> str:
    """Escapes and wraps text for a docstring."""
    paragraphs = [" ".join(paragraph.split()) for paragraph in text.replace("\\", "\\\\").split("\n\n")]
    width = 118 - indent
    return "\n\n".join(textwrap.fill(paragraph, width, break_on_hyphens=False) for paragraph in paragraphs)


def comment(text: str, indent: str) -> str:
    """Formats text as a `#:` documentation comment."""
    lines = prose(text, len(indent) + 3).splitlines() if text else ()
    return "\n".join(f"{indent}#: {line}".rstrip() for line in lines)


def field_positions() -> dict[str, dict[str, int]]:
    """Returns the field order of the existing models. Callers may pass fields by position, so new fields go last."""
    module = ast.parse((PACKAGE / "models.py").read_text())
    return {
        each.name: {ast.unparse(line.target): line.lineno for line in each.body if isinstance(line, ast.AnnAssign)}
        for each in module.body
        if isinstance(each, ast.ClassDef)
    }


def models(schemas: Schemas) -> str:
    """Generates the source of `models.py`."""
    aliases, classes = [], []
    positions = field_positions()
    for name, schema in sorted(schemas.schemas.items()):
        fields = schemas.fields(schema)
        description = schema.get("description", name)
        if fields is None:
            aliases.append(f"{comment(description, '')}\n{name} = {schemas.annotation(schema)}\n")
        else:
            known = positions.get(name, {})
            ranks = {key: known.get(identifier(key), sys.maxsize) for key in fields}
            ordered = {key: fields[key] for key in sorted(ranks, key=ranks.__getitem__)}
            classes.append(model(schemas, name, description, ordered))
    head = HEADER.format(title="Request and response models of the HTTP API.")
    imports = (
        "from collections.abc import Mapping\nfrom dataclasses import dataclass, field\n"
        "from typing import Any, Literal, Optional, Union\n\nfrom tollgate._decision import Decision\n\n"
    )
    # Forward references are safe: annotations are resolved when a response of that type is first parsed.
    return head + imports + "\n".join(aliases) + "\n\n" + "\n\n".join(classes)


def model(schemas: Schemas, name: str, description: str, fields: dict[str, tuple[dict[str, Any], bool]]) -> str:
    lines = []
    for key, (schema, required) in sorted(fields.items(), key=lambda entry: not entry[1][1]):
        kind = schemas.annotation(schema)
        default = "" if required else " = None"
        if not required and not kind.startswith("Optional[") and kind != "Any":
            kind = f"Optional[{kind}]"
        if identifier(key) != key:
            options = f'metadata={{"name": "{key}"}}'
            default = f" = field({options})" if required else f" = field(default=None, {options})"
        lines.append(
            f"{comment(schema.get('description', ''), '    ')}\n    {identifier(key)}: {kind}{default}".strip("\n")
        )
    base = "(Decision)" if name in DECISIONS or name == "AcquireResult" else ""
    if name in DECISIONS:
        note = "    #: RateLimit and Retry-After response headers, which a service can forward to its client."
        lines.append(f"{note}\n    headers: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)")
    text = textwrap.indent(prose(description, 4), "    ").strip()
    return f'@dataclass(frozen=True)\nclass {name}{base}:\n    """{text}"""\n\n' + "\n".join(lines) + "\n"


def calls(schemas: Schemas, document: dict[str, Any]) -> str:
    """Generates the source of `calls.py`."""
    described = {(method.upper(), path) for path, methods in document["paths"].items() for method in methods}
    known = {(operation.method, operation.path) for operation in OPERATIONS} | ELSEWHERE
    if described != known:
        sys.exit(f"OPERATIONS does not match the OpenAPI document: {sorted(described ^ known)}")
    functions = [function(schemas, operation, document) for operation in OPERATIONS]
    names = sorted(
        set(re.findall(r"\b[A-Z]\w+\b", "\n".join(signature for signature, _ in functions))) & set(schemas.schemas)
    )
    head = HEADER.format(
        title="Functions that build HTTP API calls. `Client` and `AsyncClient` have a method for each one."
    )
    imports = (
        "from collections.abc import Mapping, Sequence\nfrom typing import Any, Optional, Union\n\n"
        f"from tollgate._call import Call, path, present, require_text_format\n"
        f"from tollgate.models import {', '.join(names)}\n\n\n"
    )
    return head + imports + "\n\n\n".join(signature + body for signature, body in functions) + "\n"


@dataclass(frozen=True)
class Parameter:
    """A parameter of a generated function."""

    name: str
    annotation: str
    required: bool
    description: str

    def __str__(self) -> str:
        return (
            f"{self.name}: {self.annotation}" if self.required else f"{self.name}: Optional[{self.annotation}] = None"
        )


def parameter(schemas: Schemas, name: str, schema: dict[str, Any], required: bool, description: str) -> Parameter:
    annotation = LABELS if name == "labels" else schemas.annotation(schema, "Sequence", "Mapping")
    annotation = re.sub(r"^Optional\[(.*)\]$", r"\1", annotation)
    return Parameter(identifier(name), annotation, required, description)


def function(schemas: Schemas, operation: Operation, document: dict[str, Any]) -> tuple[str, str]:
    """Generates the signature and body of an operation's function."""
    described = document["paths"][operation.path][operation.method.lower()]
    in_path: list[Parameter] = []
    in_query: list[Parameter] = []
    places = ("path", "query") if operation.query else ("path",)
    for each in described.get("parameters", ()):
        # `operation.labels` adds the labels below, with a more precise type.
        if each["name"] not in (*operation.without, "labels") and each["in"] in places:
            made = parameter(schemas, each["name"], each["schema"], each["required"], each.get("description", ""))
            (in_path if each["in"] == "path" else in_query).append(made)
    in_body, body = content(schemas, described, {each.name for each in in_path})
    if operation.labels:
        in_query.append(Parameter("labels", LABELS, False, "Label values by name."))
    keys = (
        [Parameter("idempotency_key", "str", False, "Key that lets the server deduplicate retries.")]
        if operation.keyed
        else []
    )

    answer = "bool" if operation.name == "ready" else "str" if operation.text else answered(schemas, described)
    answer = "bytes" if operation.binary else answer
    parameters = [*in_path, *in_query, *in_body, *keys]
    first = [str(each) for each in parameters if each.required]
    rest = [str(each) for each in parameters if not each.required]
    signature = f"def {operation.name}({', '.join([*first, *(['*', *rest] if rest else [])])}) -> Call[{answer}]:\n"
    lines = [f'    """{prose(described["summary"], 7)}'.replace("\n", "\n    ")]
    if parameters:
        lines += ["", "    Args:"]
        for each in sorted(parameters, key=lambda each: not each.required):
            text = " ".join(each.description.split()) or "See the model."
            lines += textwrap.wrap(f"{each.name}: {text}", 106, initial_indent=" " * 8, subsequent_indent=" " * 12)
    lines += ['    """' if parameters else '"""']
    text = "\n".join(lines) if parameters else "".join(lines)
    text = text.replace('"""', 'r"""', 1) if "\\" in text else text
    text += "\n    require_text_format(format)" if operation.name == "export_batch_results" else ""
    return signature, text + "\n" + returned(operation, answer, in_path, in_query, keys, body)


def content(schemas: Schemas, described: dict[str, Any], given: set[str]) -> tuple[list[Parameter], str]:
    """Returns the parameters for the request body's fields, and the expression that builds the body."""
    if "requestBody" not in described:
        return [], ""
    schema = described["requestBody"]["content"]["application/json"]["schema"]
    if {"type": "null"} in schema.get("oneOf", ()):
        # The body is optional.
        (schema,) = (kind for kind in schema["oneOf"] if "$ref" in kind)
    fields = schemas.fields(schema)
    if fields is None:
        return [Parameter("changes", "Mapping[str, Any]", True, "Fields and their new values.")], "changes"
    shorthands = SHORTHANDS if schema.get("$ref", "").endswith("/LimitDocument") else set()
    with_text = {name: {"oneOf": [fields[name][0], {"type": "string"}]} for name in shorthands}
    made = [
        parameter(schemas, name, with_text.get(name, field), required, field.get("description", ""))
        for name, (field, required) in fields.items()
        if name not in given
    ]
    names = [name for name in fields if name not in given]
    return made, f"present({{{', '.join(f'{json.dumps(name)}: {identifier(name)}' for name in names)}}})"


def answered(schemas: Schemas, described: dict[str, Any]) -> str:
    success = next(response for status, response in described["responses"].items() if status.startswith("2"))
    contents = success.get("content")
    if not contents:
        return "None"
    media_type, described_content = next(iter(contents.items()))
    return "str" if media_type == "text/plain" else schemas.annotation(described_content["schema"])


def returned(
    operation: Operation,
    answer: str,
    in_path: list[Parameter],
    in_query: list[Parameter],
    keys: list[Parameter],
    body: str,
) -> str:
    template = re.sub(r"\{\w+\}", "{}", operation.path)
    where = f'path("{template}", {", ".join(each.name for each in in_path)})' if in_path else f'"{template}"'
    options = [f'"{operation.method}"', where, answer if answer != "None" else "type(None)"]
    if in_query:
        pairs = [f'"{each.name}": {each.name}' for each in in_query if each.name != "labels"]
        prefixed = f'**{{"{operation.label_prefix}" + name: value for name, value in (labels or {{}}).items()}}'
        pairs += [prefixed if operation.label_prefix else "**(labels or {})"] if operation.labels else []
        options.append(f"query=present({{{', '.join(pairs)}}})")
    if body:
        options.append(f"body={body}")
    if keys:
        options += ["idempotency_key=idempotency_key", "idempotent=idempotency_key is not None"]
    elif operation.idempotent or operation.method in ("GET", "PUT"):
        options.append("idempotent=True")
    options += ["decides=True"] if operation.decides else []
    options += [f"also={operation.also}"] if operation.also else []
    options += [f"takes_ms={operation.takes_ms:_}"] if operation.takes_ms else []
    return f"    return Call({', '.join(options)})"


def load(source: str) -> dict[str, Any]:
    if source.startswith("http"):
        with urllib.request.urlopen(source) as answer:
            return dict(json.load(answer))
    return dict(json.loads(Path(source).read_text()))


def generate(document: dict[str, Any]) -> dict[str, str]:
    """The generated modules by file name, formatted."""
    schemas = Schemas(document)
    texts = {"models.py": models(schemas), "calls.py": calls(schemas, document)}
    return {name: formatted(text) for name, text in texts.items()}


def formatted(text: str) -> str:
    options = ["--config", str(PACKAGE.parent.parent / "pyproject.toml"), "--stdin-filename", "generated.py", "-"]
    for command in (["check", "--fix-only", "--quiet"], ["format", "--quiet"]):
        run = subprocess.run(
            [sys.executable, "-m", "ruff", *command, *options], input=text, capture_output=True, text=True, check=True
        )
        text = run.stdout
    return text


def main() -> None:
    """Writes the modules."""
    for name, text in generate(load(sys.argv[1])).items():
        (PACKAGE / name).write_text(text)
        print(f"wrote {name}")


if __name__ == "__main__":
    main()
