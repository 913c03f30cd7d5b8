"""What the HTTP API takes and answers.

Written by `tools/generate_api.py` from the OpenAPI document of a node: change it there.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, Optional, Union

from tollgate._decision import Decision

#: Severity of an alert, in the words of PagerDuty's events.
AlertSeverity = Literal["info", "warning", "error", "critical"]

#: Algorithm of a limit.
Algorithm = Literal["token_bucket", "sliding_window", "fixed_window", "leaky_bucket", "concurrency"]

#: Event of a batch that a webhook subscribes to: the cause of its end, or the outcome of its messages.
BatchEvent = Literal["completed", "cancelled", "expired", "succeeded", "partial", "failed"]

#: Aggregate outcome of a batch's messages.
BatchOutcome = Literal["succeeded", "partial", "failed"]

#: State of a circuit breaker.
BreakerState = Literal["closed", "half_open", "open"]

#: Calendar of a window: `utc`, or a name of the IANA Time Zone Database.
#:
#: Where clocks are set forward or back, a day has 23 or 25 hours.
Calendar = str

#: Guarantee of a limit across the loss of a node.
Consistency = Literal["exact", "eventual"]

#: Subject of a change.
GuardSubject = Literal["mode", "breaker", "sizing"]

#: True if something works.
HealthStatus = Literal["ok", "degraded", "unavailable"]

#: Why items are not granted.
HoldReason = Literal["rate_limited", "never_fits", "queued", "breaker_open", "mode", "penalty"]

#: Costs of the items of a batch, in requests.
ItemCosts = Union[int, list[int]]

#: Treatment of messages that meet a limit.
JobOnLimit = Literal["wait", "fail"]

#: One pattern or several, of which one must match; `*` stands for any text.
LabelPatterns = Union[str, list[str]]

#: Origin of a limit.
LimitSource = Literal["file", "api", "provider"]

#: Kind of a call.
LlmCallKind = Literal["chat", "completion", "response", "embedding"]

#: Duty of a node in its cluster.
NodeDuty = Literal["serving", "draining", "leaving"]

#: Mode of a node.
NodeMode = Literal["normal", "reduced", "emergency"]

#: Policy while no quorum of a limit's group has been heard for `cluster.quorum_timeout` (2 s). A request that is late
#: before that is refused with 503 and `Retry-After`.
OnUnavailable = Literal["local", "deny", "allow"]

#: Period
Period = Union[str, int]

#: Kind of a provider.
ProviderKind = Literal["openai", "azure_openai", "anthropic", "gemini", "deepseek", "openai_compatible"]

#: Readiness of a provider.
ProviderStatus = Literal["ready", "needs_reconfiguration"]

#: Random part of the pauses between attempts.
RouteJitter = Literal["full", "decorrelated"]

#: Reaction to a limit that has no units left.
RouteOnLimit = Literal["wait", "fallback", "fail"]

#: Order in which a route's providers are tried.
RouteStrategy = Literal["priority", "weighted", "least_loaded", "lowest_cost"]

#: Share
Share = float

#: Why a call should have so many items.
SizeReason = Literal[
    "start", "best", "growth", "look", "test", "bisection", "ceiling", "ceiling_probe", "headroom", "headroom_probe"
]

#: A part of the API that a token opens.
TokenScope = Literal["acquire", "read", "admin", "jobs", "llm"]


@dataclass(frozen=True)
class AcquireAnswer(Decision):
    """The decision on one request. Its figures are those of the most restrictive limit that matched.

    The body of a 200; a 429 says the same and adds a problem document.
    """

    #: True if the request may pass. If not, nothing was taken from any limit.
    allowed: bool
    #: True if a limit decided on its own because its group could not be reached (`on_unavailable`).
    degraded: bool
    #: Every limit that matched, shadows too; empty if none did.
    limits: list[LimitAnswer]
    #: Units that could be taken at once after this; `null` when no limit matched, so that none applies.
    remaining: Optional[int]
    #: When the most restrictive limit would be unspent again if nothing more were taken, in milliseconds from now,
    #: rounded up. Others may take longer: see `limits`.
    reset_after_ms: int
    #: Names what was reserved, for `POST /v1/settle`; absent unless something was.
    reservation: Optional[str] = None
    #: When to ask again, in milliseconds from now, rounded up: alone, the same request is then allowed. 0 if allowed;
    #: absent if a ban denies (a limit whose rate is 0). A request with `cost: 0` takes nothing and is answered as one
    #: of a single unit would be.
    retry_after_ms: Optional[int] = None
    #: Units for further requests, which the client decides by itself. Only if it asked for them.
    slice: Optional[SliceAnswer] = None
    #: Lifetime of the reservation, in milliseconds from now; then it counts as spent in full.
    ttl_ms: Optional[int] = None
    #: RateLimit and Retry-After headers of the answer, to be passed on to the client of a service.
    headers: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True)
class AcquireBatchAnswer:
    """The answer to `POST /v1/acquire_batch`; always a 200."""

    #: These items, or their places where only a `count` was sent.
    allowed_items: list[Any]
    #: Advised number of items of one call to the upstream.
    batch_size: int
    #: Number of items that may be sent.
    granted: int
    #: Requests that wait for units of this endpoint.
    queue_length: int
    #: Names the granted items, for `POST /v1/report`; absent if none is granted.
    batch_id: Optional[str] = None
    #: Why so many.
    batch_size_reason: Optional[SizeReason] = None
    #: Advised number of calls to the upstream at once, of all callers together.
    concurrency: Optional[int] = None
    #: Why not all items are granted; absent if they are.
    reason: Optional[HoldReason] = None
    #: When to ask for the rest, in milliseconds from now, rounded up: 0 if there is no rest, absent if waiting does
    #: not help.
    retry_after_ms: Optional[int] = None


@dataclass(frozen=True)
class AcquireBatchRequest:
    """Asks for units for many items; the body of `POST /v1/acquire_batch`."""

    #: Endpoint of the items, such as `embeddings`; also the value of the label `endpoint`.
    endpoint: str
    #: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
    costs: Optional[dict[str, int]] = None
    #: Number of items, 1 to 10,000, where they are not sent; those that are granted come back as their places, from
    #: 0.
    count: Optional[int] = None
    #: Cost of each item in requests: one figure for all, or a list. Default: 1.
    item_costs: Optional[ItemCosts] = None
    #: The items, 1 to 10,000; those that are granted come back as they are. Either these or `count`.
    items: Optional[list[Any]] = None
    #: A key for each item. Items of one key are granted in their order, and one that does not fit holds up no other
    #: key. Default: all items are granted in their order.
    keys: Optional[list[str]] = None
    #: Names and values of the request's labels; values are at most 256 bytes of UTF-8. Integers and booleans stand
    #: for their text.
    labels: Optional[dict[str, str]] = None
    #: Number of times that units are asked for again within that time, 0 to 1,000.
    max_retries: Optional[int] = None
    #: Longest time to wait for units, in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    max_wait_ms: Optional[int] = None
    #: Namespace of the request; equal labels under two prefixes are two buckets.
    prefix: Optional[str] = None
    #: Priority in the queue, 1 (the highest) to 5. In a reduced mode, low priorities are refused; a request without
    #: one never is.
    priority: Optional[int] = None
    #: The advised size of a call is a multiple of this, 1 to 10,000.
    tile: Optional[int] = None


@dataclass(frozen=True)
class AcquireManyAnswer:
    """The answer to `POST /v1/acquire_many`; always a 200."""

    #: One a request, in the order of the requests.
    results: list[AcquireResult]


@dataclass(frozen=True)
class AcquireManyRequest:
    """The body of `POST /v1/acquire_many`."""

    #: At most 1000, answered in this order.
    requests: list[AcquireRequest]


@dataclass(frozen=True)
class AcquireRequest:
    """Asks for units of every limit that matches; the body of `POST /v1/acquire`."""

    #: Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
    endpoint: str
    #: Cost in requests, the unit of limits that name none; 0 takes nothing and only looks. The same as
    #: `costs.requests`.
    cost: Optional[int] = None
    #: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
    costs: Optional[dict[str, int]] = None
    #: Names and values of the request's labels; values are at most 256 bytes of UTF-8. Integers and booleans stand
    #: for their text.
    labels: Optional[dict[str, str]] = None
    #: Inline limit, applied beside the configured ones: any fields of a limit but `prefix`, `match`, `adaptive`,
    #: `max_loss` and `shared_strict`. It has one bucket for each prefix, endpoint and labels (those of `by`, if
    #: given). A changed rate or burst keeps the usage. Limits that differ in anything else, such as `per` or the
    #: optional `name`, have separate buckets.
    limit: Optional[LimitDocument] = None
    #: Namespace of the request; equal labels under two prefixes are two buckets.
    prefix: Optional[str] = None
    #: Number of further requests like this one that the client wants to decide by itself, up to 1,000,000. If this
    #: one is allowed and all its limits have `slices`, the answer may hold a `slice` of as many or fewer. Only `POST
    #: /v1/acquire` grants slices.
    slice: Optional[int] = None
    #: Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    wait_ms: Optional[int] = None
    #: Up to 16 further inline limits, each written like `limit`. The request takes from all of its limits or from
    #: none.
    limits: Optional[list[LimitDocument]] = None


@dataclass(frozen=True)
class AcquireResult(Decision):
    """Outcome of one request of many. All kinds have a `status`, that of the same request sent alone."""

    #: The HTTP status of the answer, 400 to 599.
    status: int
    #: True if the request may pass. If not, nothing was taken from any limit.
    allowed: Optional[bool] = None
    #: True if a limit decided on its own because its group could not be reached (`on_unavailable`).
    degraded: Optional[bool] = None
    #: Every limit that matched, shadows too; empty if none did.
    limits: Optional[list[LimitAnswer]] = None
    #: Units that could be taken at once after this; `null` when no limit matched, so that none applies.
    remaining: Optional[int] = None
    #: Names what was reserved, for `POST /v1/settle`; absent unless something was.
    reservation: Optional[str] = None
    #: When the most restrictive limit would be unspent again if nothing more were taken, in milliseconds from now,
    #: rounded up. Others may take longer: see `limits`.
    reset_after_ms: Optional[int] = None
    #: When to ask again, in milliseconds from now, rounded up; absent where that is not known.
    retry_after_ms: Optional[int] = None
    #: Units for further requests, which the client decides by itself. Only if it asked for them.
    slice: Optional[SliceAnswer] = None
    #: Lifetime of the reservation, in milliseconds from now; then it counts as spent in full.
    ttl_ms: Optional[int] = None
    #: Description of this occurrence.
    detail: Optional[str] = None
    #: The kind of problem in a few words, the same for every problem of the kind.
    title: Optional[str] = None
    #: A URI that names the kind of problem; `about:blank` when the status says it all.
    type: Optional[str] = None
    #: Names of the limits that denied.
    violated_policies: Optional[list[str]] = field(default=None, metadata={"name": "violated-policies"})
    #: The field of the request at fault, such as `labels.user`; absent when it is not one field.
    field: Optional[str] = None


@dataclass(frozen=True)
class AddNodeRequest:
    """The body of `POST /v1/cluster/nodes`."""

    #: Number of the node, at least 1.
    id: int
    #: Where the other nodes reach it, as `host:port`.
    peer: str


@dataclass(frozen=True)
class AlertsAnswer:
    """The answer to `GET /v1/alerts`. Times are in milliseconds since 1970."""

    #: The node that evaluates the rules; `null` while none is known to.
    evaluator: Optional[int]
    #: The alerts that fire, in the order of their rules; at most 1,000.
    firing: list[FiringAlert]
    #: Number of further alerts that fire.
    more_firing: int
    #: Number of further messages that wait.
    more_waiting: int
    #: Receivers that are configured, by name.
    receivers: list[str]
    #: Alerts that are over, the latest first; at most 100.
    recent: list[RecentAlert]
    #: Messages that were given up, the latest first; at most 100.
    undelivered: list[UndeliveredMessage]
    #: Messages that wait to be delivered, the oldest first; at most 1,000.
    waiting: list[WaitingMessage]


@dataclass(frozen=True)
class AnalyticsAnswer:
    """The answer to `GET /v1/analytics`: what a node measured, in intervals of five minutes."""

    #: The intervals, the oldest first; the last one may not be over yet. At most 288, which is a day.
    intervals: list[AnalyticsInterval]
    #: The number of the node.
    node: int
    #: Version of this form: 1.
    schema_version: int
    #: `from_ms` of the request for the intervals after these; absent if there are none.
    next_ms: Optional[int] = None


@dataclass(frozen=True)
class AnalyticsInterval:
    """Measurements of an interval."""

    #: Batches by how much of them was granted.
    batches: BatchStats
    #: Number of times that circuit breakers opened.
    breaker_trips: int
    #: Changes of the mode, of circuit breakers and of sizing, the first one first.
    changes: list[GuardEvent]
    #: Requests by endpoint, of those that limits name, and `other` for the rest; without those that had none.
    endpoints: dict[str, RequestStats]
    #: When it began, in Unix milliseconds.
    from_ms: int
    #: Batches and calls by prefix and endpoint, such as `app:embeddings`, for which the node decided; of the 100 with
    #: the most calls.
    lanes: dict[str, LaneStats]
    #: Mode of the cluster at the end.
    mode: NodeMode
    #: Highest fill level of a queue, 0 to 1.
    queue_utilization: float
    #: All requests.
    requests: RequestStats
    #: When it ended, in Unix milliseconds.
    until_ms: int
    #: Calls to AI providers by provider and model, such as `openai/gpt-5`; without those that had none.
    models: Optional[dict[str, ModelCalls]] = None


@dataclass(frozen=True)
class AnswerWithStatus:
    """An answer with the HTTP status that it would have had alone."""

    #: True if the request may pass. If not, nothing was taken from any limit.
    allowed: bool
    #: True if a limit decided on its own because its group could not be reached (`on_unavailable`).
    degraded: bool
    #: Every limit that matched, shadows too; empty if none did.
    limits: list[LimitAnswer]
    #: Units that could be taken at once after this; `null` when no limit matched, so that none applies.
    remaining: Optional[int]
    #: When the most restrictive limit would be unspent again if nothing more were taken, in milliseconds from now,
    #: rounded up. Others may take longer: see `limits`.
    reset_after_ms: int
    #: Always 200.
    status: int
    #: Names what was reserved, for `POST /v1/settle`; absent unless something was.
    reservation: Optional[str] = None
    #: When to ask again, in milliseconds from now, rounded up: alone, the same request is then allowed. 0 if allowed;
    #: absent if a ban denies (a limit whose rate is 0). A request with `cost: 0` takes nothing and is answered as one
    #: of a single unit would be.
    retry_after_ms: Optional[int] = None
    #: Units for further requests, which the client decides by itself. Only if it asked for them.
    slice: Optional[SliceAnswer] = None
    #: Lifetime of the reservation, in milliseconds from now; then it counts as spent in full.
    ttl_ms: Optional[int] = None


@dataclass(frozen=True)
class AuditEntryAnswer:
    """A change that somebody asked for."""

    #: The change, such as `limit_changed`.
    action: str
    #: Unix milliseconds, by the clock of the node that was asked.
    at_ms: int
    #: Author: a token by its name and id, `operator` over the admin socket, `anonymous`, or a node's configuration
    #: file.
    by: str
    #: Counts the entries of the cluster, from 1.
    number: int
    #: Subject of the change, such as the name of a limit.
    subject: str
    #: Address of the author; `null` on the node itself.
    address: Optional[str] = None
    #: The subject after, likewise.
    after: Optional[dict[str, Any]] = None
    #: The subject before; `null` if there was none, or the action says it all.
    before: Optional[dict[str, Any]] = None


@dataclass(frozen=True)
class AuditList:
    """Answer to `GET /v1/audit`."""

    #: The latest entries before the one that was asked for, the latest first.
    entries: list[AuditEntryAnswer]


@dataclass(frozen=True)
class Backup:
    """The definitions of a cluster at one instant. It holds no buckets, no Raft state and no signing key, so restoring
    it cannot roll back what was spent.
    """

    #: Version of this format.
    format: int
    #: The limits, without those that providers set.
    limits: list[LimitDocument]
    #: The providers of AI models.
    providers: list[BackupProvider]
    #: The routes that have a provider.
    routes: list[RouteDocument]
    #: Time of the backup, in Unix milliseconds.
    taken_ms: int
    #: The tokens of clients, without their secrets.
    tokens: list[TokenAnswer]
    #: Version of the node that wrote it.
    version: str


@dataclass(frozen=True)
class BackupProvider:
    """A provider in a backup."""

    #: Its settings.
    provider: ProviderDocument
    #: Its key, encrypted by the master key, and bound to its id and host.
    sealed_key: Optional[str] = None


@dataclass(frozen=True)
class BatchAnswer:
    """A batch, and how far it is."""

    #: Messages that were cancelled.
    cancelled: int
    #: When it was submitted: RFC 3339, in UTC.
    created_at: str
    #: Messages that were not run in time.
    expired: int
    #: Messages that no attempt has answered.
    failed: int
    #: Its id.
    id: str
    #: Tokens of all inputs.
    input_tokens: int
    #: As it was submitted.
    metadata: dict[str, Any]
    #: Tokens of all outputs.
    output_tokens: int
    #: Part of the messages that has ended.
    percent: float
    #: Its queue.
    queue: str
    #: Number of messages.
    request_count: int
    #: Messages that have ended.
    response_count: int
    #: `in_progress`, `finalizing`, `cancelling`, `completed`, `cancelled` or `expired`.
    status: str
    #: Messages that were answered.
    succeeded: int
    #: Costs at the prices of the providers, in millionths of a dollar.
    cost_micros: Optional[int] = None
    #: When it ended.
    ended_at: Optional[str] = None
    outcome: Optional[BatchOutcome] = None
    #: Messages that have ended by the provider that was called last.
    providers: Optional[dict[str, int]] = None
    #: The first hundred lines of the upload that were left out, because `skip_invalid` was asked for.
    skipped: Optional[list[InvalidLine]] = None
    #: Number of lines that were left out.
    skipped_count: Optional[int] = None


@dataclass(frozen=True)
class BatchList:
    """Batches, the latest first."""

    #: The batches.
    batches: list[BatchAnswer]


@dataclass(frozen=True)
class BatchProgress:
    """Progress of a batch, with its rate and estimated time left."""

    #: Messages that were cancelled.
    cancelled: int
    #: When it was submitted: RFC 3339, in UTC.
    created_at: str
    #: Messages that were not run in time.
    expired: int
    #: Messages that no attempt has answered.
    failed: int
    #: Its id.
    id: str
    #: Tokens of all inputs.
    input_tokens: int
    #: As it was submitted.
    metadata: dict[str, Any]
    #: Tokens of all outputs.
    output_tokens: int
    #: Part of the messages that has ended.
    percent: float
    #: Its queue.
    queue: str
    #: Number of messages.
    request_count: int
    #: Messages that have ended.
    response_count: int
    #: `in_progress`, `finalizing`, `cancelling`, `completed`, `cancelled` or `expired`.
    status: str
    #: Messages that were answered.
    succeeded: int
    #: Messages that end in a second, as a moving average.
    rate: float
    #: Costs at the prices of the providers, in millionths of a dollar.
    cost_micros: Optional[int] = None
    #: When it ended.
    ended_at: Optional[str] = None
    outcome: Optional[BatchOutcome] = None
    #: Messages that have ended by the provider that was called last.
    providers: Optional[dict[str, int]] = None
    #: The first hundred lines of the upload that were left out, because `skip_invalid` was asked for.
    skipped: Optional[list[InvalidLine]] = None
    #: Number of lines that were left out.
    skipped_count: Optional[int] = None
    #: Seconds until all have ended at that rate; `null` if none ends.
    eta_s: Optional[int] = None


@dataclass(frozen=True)
class BatchRequest:
    """The body of `POST /v1/queues/{queue}/batches`."""

    #: Seconds after which messages that wait expire, up to 30 days. Default: never.
    expires_in: Optional[int] = None
    #: The messages, up to 50,000: texts to ask, or objects.
    messages: Optional[list[JobMessage]] = None
    #: Any object.
    metadata: Optional[dict[str, Any]] = None
    #: Time before which no message is run: RFC 3339.
    not_before: Optional[str] = None
    #: Priority of messages that name none, from 1, the highest, to 5. Default: that of the queue.
    priority: Optional[int] = None
    #: Receiver of the news that the batch has ended.
    webhook: Optional[BatchWebhook] = None


@dataclass(frozen=True)
class BatchStats:
    """Batches by how much of them was done."""

    #: Nothing of it.
    failed: int
    #: Some of it.
    partial: int
    #: All of it.
    successful: int


@dataclass(frozen=True)
class BatchWebhook:
    """Receiver of the news that a batch has ended."""

    #: Where the news is posted.
    url: str
    #: Ends that it wants to hear of. Default: all.
    events: Optional[list[BatchEvent]] = None
    #: Secret that signs it, as Standard Webhooks 1.0 has it: `whsec_` and base64. While one replaces another, both,
    #: with a space between. Default: the cluster's own.
    secret: Optional[str] = None


@dataclass(frozen=True)
class BreakerStats:
    """A circuit breaker."""

    #: State of the circuit breaker.
    state: BreakerState
    #: Number of times that it has opened since the node started.
    trips: int


@dataclass(frozen=True)
class BucketAnswer:
    """The answer to `GET /v1/buckets/{limit}`: how a limit stands for one combination of label values."""

    #: The labels that the limit counts by, with this bucket's values.
    labels: dict[str, str]
    #: Most units that the bucket ever gives at once.
    limit: int
    #: Name of the limit.
    name: str
    #: Prefix that the bucket belongs to.
    prefix: str
    #: Units that could be taken at once now.
    remaining: int
    #: When the bucket would be unspent again, in milliseconds from now, rounded up; 0 if it is.
    reset_after_ms: int
    #: When one unit could be taken, in milliseconds from now, rounded up; 0 if it can, absent for a ban.
    retry_after_ms: Optional[int] = None


@dataclass(frozen=True)
class Cleared:
    """Number of batches that were cancelled."""

    cancelled_batches: int


@dataclass(frozen=True)
class ClusterAnswer:
    """The answer to `GET /v1/cluster`, and to every call that changes which nodes there are."""

    #: Its nodes, in the order of their numbers.
    nodes: list[NodeAnswer]
    #: True if the node that was asked answers by the cluster's limits. If not, what it knows may be old.
    ready: bool
    #: Its shards, in the order of their numbers.
    shards: list[ShardAnswer]


@dataclass(frozen=True)
class ComponentHealth:
    """State of one part of a node."""

    #: True if it works.
    status: HealthStatus
    #: Description of the problem, for people; absent when there is none.
    detail: Optional[str] = None


@dataclass(frozen=True)
class ExplainAnswer:
    """The answer to `GET /v1/alerts/explain`."""

    #: Subject that the alert would have.
    labels: dict[str, str]
    #: Thresholds and receivers: one entry for each metric of the rule.
    metrics: list[ExplainedMetric]
    #: The name of the rule.
    rule: str


@dataclass(frozen=True)
class ExplainedMetric:
    """When a rule fires by one metric, and who is told."""

    #: Is over at or below this value.
    clear: float
    #: Fires above this value.
    fire: float
    #: Time for which the value must be above before it fires.
    for_ms: int
    #: The node that is down, of which it would be a consequence; `null` if there is none.
    inhibited_by: Optional[str]
    #: Time for which the value must be clear before it is over.
    keep_firing_for_ms: int
    #: Metric that it looks at.
    metric: str
    #: Receivers by name.
    receivers: list[str]
    #: The route that says who is told, counted from 0; `null` where the rule does.
    route: Optional[int]
    #: Severity of the alert.
    severity: AlertSeverity
    #: The silences by which nobody is told now, by their numbers.
    silenced_by: list[int]


@dataclass(frozen=True)
class FiringAlert:
    """An alert that fires."""

    #: True if it goes on and off, and is told of no more until it is steady.
    flapping: bool
    #: The node that is down, of which this is a consequence that nobody is told of; `null` if there is none.
    inhibited_by: Optional[str]
    #: Subject of the alert: a node, a shard, a limit; empty for the whole cluster.
    labels: dict[str, str]
    #: Metric that the rule looks at.
    metric: str
    #: The name of the rule.
    rule: str
    severity: Optional[AlertSeverity]
    #: The silences by which nobody is told, by their numbers.
    silenced_by: list[int]
    #: Since when it fires.
    since_ms: int
    #: The value when it changed last.
    value: float


@dataclass(frozen=True)
class GuardEvent:
    """A change of the mode, of a circuit breaker, or of sizing."""

    #: When it was made, in Unix milliseconds.
    at_ms: int
    #: Calls to upstreams that it followed from.
    calls: int
    #: Those of them that failed.
    failed_calls: int
    #: State before.
    from_: str = field(metadata={"name": "from"})
    #: Subject of the change.
    subject: GuardSubject
    #: State after.
    to: str
    #: Prefix and endpoint of the circuit breaker, such as `app:pay`; absent for others.
    breaker: Optional[str] = None
    #: Author of a choice; absent for a change by the rules.
    by: Optional[str] = None


@dataclass(frozen=True)
class Health:
    """The answer to `GET /health`: a 200, or a 503 when the node cannot serve."""

    #: Its parts by name: `raft`, `store`, and `redis` where one is configured.
    components: dict[str, ComponentHealth]
    #: The node as a whole.
    status: HealthStatus


@dataclass(frozen=True)
class InvalidLine:
    """A line of an upload that is no message."""

    #: What is wrong with it.
    error: str
    #: Its number, from 1 on.
    line: int


@dataclass(frozen=True)
class JobMessage:
    """A message: a text to ask, or a body in a provider's form."""

    #: Request in the form of `url`, instead of `prompt`.
    body: Optional[dict[str, Any]] = None
    #: Id that the client knows it by; unique in its batch.
    custom_id: Optional[str] = None
    #: Messages of one key are run one after the other, in their order.
    key: Optional[str] = None
    #: Model; default: that of the queue.
    model: Optional[str] = None
    #: Time before which it is not run: RFC 3339.
    not_before: Optional[str] = None
    #: 1, the highest, to 5. Default: that of the batch.
    priority: Optional[int] = None
    #: Text to ask.
    prompt: Optional[str] = None
    #: Any value, which comes back with the result.
    supportive_variable: Any = None
    #: How the model is to answer `prompt`.
    system_prompt: Optional[str] = None
    #: Path of a provider's API that takes `body`. Default: `/v1/chat/completions`.
    url: Optional[str] = None


@dataclass(frozen=True)
class JoinTokenAnswer:
    """Answer to `POST /v1/cluster/tokens`."""

    #: Where the node that joins reaches this one: `tollgate serve --join` takes it.
    peer: str
    #: A secret that lets one node join: `tollgate serve --join-token-file` reads it.
    token: str
    #: End of the token, in milliseconds since 1970.
    until_ms: int


@dataclass(frozen=True)
class KeyDenials:
    """Number of denials of a key."""

    #: Number of its denials, at least: an estimate when very many keys are denied.
    denials: int
    #: The values of the labels that the limit counts by, `-` where a request lacks one; cut after 256 bytes.
    key: str
    #: Name of the limit that denied it.
    limit: str


@dataclass(frozen=True)
class LaneStats:
    """Batches for an endpoint, and the calls with them."""

    #: Advised number of items of one call.
    batch_size: int
    #: Batches by how much of them was granted.
    batches: BatchStats
    #: Calls that were reported.
    calls: int
    #: Advised number of calls at once, of all callers together.
    concurrency: int
    #: Those of them that failed.
    failed_calls: int
    #: Batches of which calls were not reported within ten minutes.
    unreported: int
    #: Why so many.
    batch_size_reason: Optional[SizeReason] = None


@dataclass(frozen=True)
class LatencyStats:
    """Latencies of decisions, in milliseconds; each `null` when there were none. From classes, and so exact only at
    their bounds; what took longer than a second counts as a second.
    """

    #: Half of all took at most so long.
    p50: Optional[float]
    #: 95 of 100 took at most so long.
    p95: Optional[float]
    #: 99 of 100 took at most so long.
    p99: Optional[float]


@dataclass(frozen=True)
class LimitAnswer:
    """State of one limit after the decision."""

    #: True if this limit had room for the request. In a denied answer, `false` says who denied.
    allowed: bool
    #: Most units that the limit ever gives at once: its burst, or the quota of its window.
    limit: int
    #: Name of the limit.
    name: str
    #: Units that could be taken at once after this. In a denied answer, for a limit that did not deny, what its
    #: bucket has. A leaky bucket lets one request pass at a time, so while it drains nothing can be taken at once.
    remaining: int
    #: When this limit would be unspent again, in milliseconds from now, rounded up.
    reset_after_ms: int
    #: The shard that holds the bucket: its leader (`GET /v1/cluster`) answers soonest.
    shard: int
    #: When this limit would allow the request, in milliseconds from now, rounded up; 0 if it does, absent for a ban.
    retry_after_ms: Optional[int] = None
    #: True if the limit only watches: it is counted and reported but never denies. Absent when `false`.
    shadow: Optional[bool] = None
    #: The bucket did not answer in time, so its figures are unknown. Only shadow limits, which deny nothing, are
    #: listed like this. Absent when `false`.
    undecided: Optional[bool] = None
    #: Unit of the figures below; absent for requests.
    unit: Optional[str] = None


@dataclass(frozen=True)
class LimitDenials:
    """Number of denials of a limit."""

    #: Number of its denials, at least.
    denials: int
    #: Name of the limit.
    name: str


@dataclass(frozen=True)
class LimitDocument:
    """A limit as in the configuration file and in `PUT /v1/limits/{name}`.

    It says only what was written. Which fields go together, and what an absent one means, depends on the algorithm
    and is decided by the server.
    """

    #: Is cut while the cluster is in a reduced mode or under load: see `GET /v1/mode`. Never above what is written
    #: here.
    adaptive: Optional[bool] = None
    #: Algorithm of the limit.
    algorithm: Optional[Algorithm] = None
    #: Most units that can be taken at once.
    burst_limit: Optional[int] = None
    #: Counts apart for every combination of these labels' values; empty: one bucket for all. `ip/64` counts by the
    #: first 64 bits of the label `ip`.
    by: Optional[list[str]] = None
    #: Calendar that a window follows in its days, weeks and months; absent: windows are counted from the epoch.
    calendar: Optional[Calendar] = None
    #: Guarantee across the death of a node.
    consistency: Optional[Consistency] = None
    #: Matches only requests that have all these labels, each with a value that fits; empty: every request.
    match: Optional[dict[str, LabelPatterns]] = None
    #: The most units that a settlement may charge beyond what was reserved; absent: ten times the burst, or the quota
    #: of the window.
    max_debt: Optional[int] = None
    #: Name of the limit, in answers, headers and metrics. Empty where a PUT left it to the path.
    name: Optional[str] = None
    #: Fallback while the limit's group cannot be reached.
    on_unavailable: Optional[OnUnavailable] = None
    #: The time that `rate` is for. `1mo` needs `calendar`.
    per: Optional[Period] = None
    #: Matches only requests of this prefix; absent: of every prefix.
    prefix: Optional[str] = None
    #: Units for every `per`; for `concurrency`, permits that may be out at once. 0 is a ban: every request that the
    #: limit matches is denied, and none is told to ask again.
    rate: Optional[int] = None
    #: Units a minute; short for `rate` with `per: 1m`. 0 is a ban.
    requests_per_minute: Optional[int] = None
    #: Counts and reports but never denies.
    shadow: Optional[bool] = None
    #: Decided in Redis, together with older limiters that count there: for one endpoint, by a sliding window of a
    #: minute. While Redis does not answer within 300 ms, `on_unavailable` says whether the request is denied;
    #: otherwise the cluster decides.
    shared_strict: Optional[bool] = None
    #: Lets clients that ask often decide by themselves, out of units that were granted ahead. Absent: every request
    #: is decided by a node.
    slices: Optional[SlicesDocument] = None
    #: Origin of the limit as it is now, in `GET /v1/limits`. Ignored in requests.
    source: Optional[LimitSource] = None
    #: Lifetime of a reservation; for `concurrency`, that of a permit.
    ttl: Optional[Period] = None
    #: Unit that it counts, `requests` unless another is named. It takes a request's cost in this unit, and is not met
    #: by a request without one.
    unit: Optional[str] = None
    #: The most units that a bucket may spend before they are committed. A failover under load costs every bucket that
    #: many. At most a tenth of the burst or quota; absent: 1 %, and 0 for the unit `cost_micros`.
    max_loss: Optional[int] = None


@dataclass(frozen=True)
class LimitList:
    """The answer to `GET /v1/limits`."""

    #: Every limit in force, in the order in which they are tried.
    limits: list[LimitDocument]


@dataclass(frozen=True)
class LlmCacheWishes:
    """Wishes for answers that are kept."""

    #: Answers of another namespace are not taken.
    namespace: Optional[str] = None
    #: No answer of before is taken.
    no_cache: Optional[bool] = None
    #: The answer is not kept.
    no_store: Optional[bool] = None
    #: Greatest age of an answer that is taken, in seconds.
    s_maxage: Optional[int] = None
    #: Seconds for which the answer is kept. Default: an hour, if the temperature is 0.3 at most.
    ttl: Optional[int] = None


@dataclass(frozen=True)
class LlmCallRequest:
    """The body of `POST /v1/llm/call`."""

    #: The request to the provider, in OpenAI's form; `model` may be left out.
    request: dict[str, Any]
    #: A route, `route/model`, or a model that one route alone serves.
    route: str
    #: Wishes for answers that are kept.
    cache: Optional[LlmCacheWishes] = None
    #: Context of the call, such as the function that makes it. Answers are kept apart for each.
    context: Optional[str] = None
    #: Tags by which its answers can be invalidated.
    context_tags: Optional[list[str]] = None
    #: Longest time for the call with all its attempts and waits, in milliseconds. Default: that of its route.
    deadline_ms: Optional[int] = None
    #: A call with a key is made once a day: asked again with the same key, it has the same answer.
    idempotency_key: Optional[str] = None
    #: Kind of the call. Default: by the fields of `request`, `input` being for vectors.
    kind: Optional[LlmCallKind] = None
    #: 1, the highest, to 5. While providers fail, the lowest are refused. Default: never refused for that.
    priority: Optional[int] = None


@dataclass(frozen=True)
class LlmCleanupAnswer:
    """Answer to `POST /v1/llm/cleanup`."""

    #: Files of records that were removed, each of an hour.
    removed: int


@dataclass(frozen=True)
class LlmModelStats:
    """Calls of a model."""

    #: Calls.
    calls: int
    #: Price in millionths of a dollar, as far as prices are known.
    cost_micros: int
    #: True while calls take much longer than usual.
    degraded: bool
    #: Calls without an answer, by their error classes: `invalid`, `limited`, `provider`, `timeout`, `broken_off`,
    #: `abandoned`.
    errors: dict[str, int]
    #: The model, as clients name it.
    model: str
    #: Id of the provider; empty for calls that reached none.
    provider: str
    #: Average latency of the last few calls, in milliseconds.
    recent_latency_ms: float
    #: Calls that were answered after a retry.
    rescued: int
    #: Attempts after the first.
    retries: int
    #: Calls by the origin of their answers: `provider`, `shared`, `cache`, `stale_cache`.
    sources: dict[str, int]
    #: Tokens that the provider has counted.
    tokens: int
    #: Tokens of answers that cost nothing.
    tokens_saved: int
    #: Average latency of the last hundreds of calls, in milliseconds.
    usual_latency_ms: float


@dataclass(frozen=True)
class LlmStatsAnswer:
    """Answer to `GET /v1/llm/stats`: the calls at this node since it was started."""

    #: Latest changes of the mode and of circuit breakers, with the calls that they followed from.
    changes: list[GuardEvent]
    #: Share of the calls that got an answer that was kept, or made for another call, 0 to 1.
    hit_rate: float
    #: Mode of the cluster.
    mode: NodeMode
    #: Models that were called, by provider and name.
    models: list[LlmModelStats]
    #: Number of the node.
    node: int


@dataclass(frozen=True)
class MessageAnswer:
    """A message, and its result as soon as there is one."""

    #: Number of attempts.
    attempts: int
    #: Tokens of the input.
    input_tokens: int
    #: Its id.
    message_id: str
    #: Tokens of the output.
    output_tokens: int
    #: `waiting`, `running`, `succeeded`, `failed`, `cancelled` or `expired`.
    status: str
    #: Costs at the prices of the provider, in millionths of a dollar.
    cost_micros: Optional[int] = None
    #: Id that the client knows it by.
    custom_id: Optional[str] = None
    #: Class of the failure.
    error_class: Optional[str] = None
    #: Why it failed.
    error_message: Optional[str] = None
    #: Those among them whose worker stopped before it reported: a provider may have answered nobody.
    lost_attempts: Optional[int] = None
    #: Model that was called last.
    model: Optional[str] = None
    #: As it was submitted.
    prompt: Optional[str] = None
    #: Provider that was called last.
    provider: Optional[str] = None
    #: Answer of the provider, where the message had a `body`.
    response: Optional[dict[str, Any]] = None
    #: Text of the answer.
    result: Optional[str] = None
    #: As it was submitted.
    supportive_variable: Any = None


@dataclass(frozen=True)
class MessageList:
    """A page of messages."""

    #: The messages.
    messages: list[MessageAnswer]


@dataclass(frozen=True)
class MessageRequest:
    """The body of `POST /v1/queues/{queue}/messages`: a message, and how long its result is waited for."""

    #: Request in the form of `url`, instead of `prompt`.
    body: Optional[dict[str, Any]] = None
    #: Id that the client knows it by; unique in its batch.
    custom_id: Optional[str] = None
    #: Messages of one key are run one after the other, in their order.
    key: Optional[str] = None
    #: Model; default: that of the queue.
    model: Optional[str] = None
    #: Time before which it is not run: RFC 3339.
    not_before: Optional[str] = None
    #: 1, the highest, to 5. Default: that of the batch.
    priority: Optional[int] = None
    #: Text to ask.
    prompt: Optional[str] = None
    #: Any value, which comes back with the result.
    supportive_variable: Any = None
    #: How the model is to answer `prompt`.
    system_prompt: Optional[str] = None
    #: Path of a provider's API that takes `body`. Default: `/v1/chat/completions`.
    url: Optional[str] = None
    #: Milliseconds for which the answer waits for the result, up to ten minutes.
    wait_ms: Optional[int] = None


@dataclass(frozen=True)
class ModeAnswer:
    """The answer to `GET /v1/mode`."""

    #: The latest changes of the mode, of circuit breakers and of sizing, the last one first.
    history: list[GuardEvent]
    #: The mode.
    mode: NodeMode
    #: True if the sizes of calls are frozen.
    sizes_frozen: bool
    #: When the choice of it ends, in Unix milliseconds; absent where the rules decide.
    chosen_until_ms: Optional[int] = None
    #: When it began, in Unix milliseconds; absent if it was never changed.
    since_ms: Optional[int] = None


@dataclass(frozen=True)
class ModeRequest:
    """Chooses a mode, which the rules then leave alone; the body of `PUT /v1/mode`."""

    #: The mode.
    mode: NodeMode
    #: Author of the choice, for the history.
    by: Optional[str] = None
    #: For how long, in milliseconds, at most a week; then the rules decide at once. 0 ends a choice.
    ttl_ms: Optional[int] = None


@dataclass(frozen=True)
class ModelCalls:
    """Calls to a model of an AI provider."""

    #: All calls.
    calls: int
    #: Price in millionths of a dollar, as far as prices are known.
    cost_micros: int
    #: Calls without an answer.
    failed_calls: int
    #: Tokens that the provider has counted.
    tokens: int
    #: Tokens of answers that cost nothing, because they were there already.
    tokens_saved: int


@dataclass(frozen=True)
class ModelDocument:
    """A model of a provider."""

    #: The provider's own name for it.
    name: str
    #: Dollars for a million tokens of input that the provider had in its cache.
    cached_input_price: Optional[float] = None
    #: Tokens that a call may have, input and output together.
    context_window: Optional[int] = None
    #: Dollars for a million tokens of input.
    input_price: Optional[float] = None
    #: Dollars for a million tokens of output.
    output_price: Optional[float] = None


@dataclass(frozen=True)
class NodeAnswer:
    """One node of a cluster."""

    #: The node is connected in both directions to the node that answers: each has heard from the other within the
    #: last second.
    alive: bool
    #: Duty of the node.
    duty: NodeDuty
    #: Where its HTTP API is, as `host:port`; `null` until it has said so.
    http: Optional[str]
    #: Its number, at least 1.
    id: int
    #: Shards that it leads.
    leads: int
    #: Where the other nodes reach it, as `host:port`.
    peer: str


@dataclass(frozen=True)
class Problem:
    """Why a call was not carried out; the body of every answer from 400 up, in `application/problem+json`."""

    #: Description of this occurrence.
    detail: str
    #: The HTTP status of the answer, 400 to 599.
    status: int
    #: The kind of problem in a few words, the same for every problem of the kind.
    title: str
    #: A URI that names the kind of problem; `about:blank` when the status says it all.
    type: str
    #: The field of the request at fault, such as `labels.user`; absent when it is not one field.
    field: Optional[str] = None
    #: When to ask again, in milliseconds from now, rounded up; absent where that is not known.
    retry_after_ms: Optional[int] = None


@dataclass(frozen=True)
class ProviderAnswer:
    """A provider, as it is shown."""

    #: Its address.
    base_url: str
    #: Headers that it is sent.
    headers: dict[str, str]
    #: Names it in routes and limits.
    id: str
    #: Its kind.
    kind: ProviderKind
    #: Its limits.
    limits: ProviderLimitsDocument
    #: Its models, by the names that clients use; none for all that it has, by its own names.
    models: dict[str, ModelDocument]
    #: Readiness at this node.
    status: ProviderStatus
    #: Longest time for a whole call in milliseconds.
    timeout_ms: int
    #: Beginning and end of its key; `null` if it has none.
    api_key: Optional[str] = None
    #: Notes of its owner.
    config: Any = None
    #: Only calls that name it reach it.
    private: Optional[bool] = None


@dataclass(frozen=True)
class ProviderDocument:
    """A provider, as it is added: the body of `POST /v1/providers`. `PATCH /v1/providers/{id}` takes the fields that
    change (RFC 7396).
    """

    #: Its kind.
    kind: ProviderKind
    #: Its key; written only, and stored encrypted.
    api_key: Optional[str] = None
    #: Its address, as its own client takes it. Default: that of its kind.
    base_url: Optional[str] = None
    #: Notes of its owner, of any shape.
    config: Optional[dict[str, Any]] = None
    #: Headers that it is sent beside those that every call has. No keys: they would be stored as they are.
    headers: Optional[dict[str, str]] = None
    #: Names it in routes and limits: 1 to 32 of `A-Z a-z 0-9 _ . -`. Default: its kind.
    id: Optional[str] = None
    #: Its limits.
    limits: Optional[ProviderLimitsDocument] = None
    #: Its models, by the names that clients use. Default: all that it has, by its own names.
    models: Optional[dict[str, ModelDocument]] = None
    #: Only calls that name it reach it, as `ID/MODEL`, and queues that do; others find no model of it.
    private: Optional[bool] = None
    #: Longest time for a whole call in milliseconds, 1,000 to 3,600,000 (an hour). Default: 600,000 (ten minutes).
    timeout_ms: Optional[int] = None


@dataclass(frozen=True)
class ProviderLimitsDocument:
    """Limits that a provider sets. Each holds for the whole cluster."""

    #: Calls at once.
    concurrency: Optional[int] = None
    #: Tokens of the input a minute.
    itpm: Optional[int] = None
    #: Requests in each `time_window`.
    limit: Optional[int] = None
    #: Tokens of the output a minute.
    otpm: Optional[int] = None
    #: Requests a minute.
    rpm: Optional[int] = None
    #: Seconds; goes with `limit`.
    time_window: Optional[int] = None
    #: Tokens a minute, input and output together.
    tpm: Optional[int] = None


@dataclass(frozen=True)
class ProviderList:
    """Answer to `GET /v1/providers`."""

    #: All providers, in the order of their ids.
    providers: list[ProviderAnswer]


@dataclass(frozen=True)
class QueueAnswer:
    """A queue."""

    #: When it was made: RFC 3339, in UTC.
    created_at: str
    #: Messages that failed.
    dead: int
    #: Messages that workers have.
    in_flight: int
    #: `running`, `paused` or `draining`.
    state: str
    #: Messages that wait.
    waiting: int
    #: Most attempts of a message, 1 to 20. Default: 4.
    attempts: Optional[int] = None
    #: Hours for which results are kept after the end of their batch, up to 8760. Default: 168.
    keep_results_hours: Optional[int] = None
    #: Any object.
    metadata: Optional[dict[str, Any]] = None
    #: Model of messages that name none.
    model: Optional[str] = None
    #: Name of a new queue: 1 to 64 characters of `A-Z a-z 0-9 _ . -`. It stays as it is.
    name: Optional[str] = None
    #: Treatment of messages that meet a limit.
    on_limit: Optional[JobOnLimit] = None
    #: Priority of batches that name none, from 1, the highest, to 5. Default: 3.
    priority: Optional[int] = None
    #: Instead of a route: ids of up to 32 providers, of which the first is asked first, and the others where it fails
    #: or has no units left.
    providers: Optional[list[str]] = None
    #: Most that a tenant may have open.
    quota: Optional[QueueQuota] = None
    #: Route of its calls. Default: each message's model finds its own.
    route: Optional[str] = None
    #: Shares of tenants, 1 to 1000; 1 for one that is not named.
    weights: Optional[dict[str, int]] = None
    #: Number of workers. Default: one on each node.
    workers: Optional[WorkerCount] = None


@dataclass(frozen=True)
class QueueChange:
    """Settings of a queue. Those that are left out stay as they are, or have their defaults in a new queue."""

    #: Most attempts of a message, 1 to 20. Default: 4.
    attempts: Optional[int] = None
    #: Hours for which results are kept after the end of their batch, up to 8760. Default: 168.
    keep_results_hours: Optional[int] = None
    #: Any object.
    metadata: Optional[dict[str, Any]] = None
    #: Model of messages that name none.
    model: Optional[str] = None
    #: Name of a new queue: 1 to 64 characters of `A-Z a-z 0-9 _ . -`. It stays as it is.
    name: Optional[str] = None
    #: Treatment of messages that meet a limit.
    on_limit: Optional[JobOnLimit] = None
    #: Priority of batches that name none, from 1, the highest, to 5. Default: 3.
    priority: Optional[int] = None
    #: Instead of a route: ids of up to 32 providers, of which the first is asked first, and the others where it fails
    #: or has no units left.
    providers: Optional[list[str]] = None
    #: Most that a tenant may have open.
    quota: Optional[QueueQuota] = None
    #: Route of its calls. Default: each message's model finds its own.
    route: Optional[str] = None
    #: Shares of tenants, 1 to 1000; 1 for one that is not named.
    weights: Optional[dict[str, int]] = None
    #: Number of workers. Default: one on each node.
    workers: Optional[WorkerCount] = None


@dataclass(frozen=True)
class QueueList:
    """Queues in the order of their names."""

    #: The queues.
    queues: list[QueueAnswer]


@dataclass(frozen=True)
class QueueQuota:
    """Most that a tenant may have open in a queue."""

    #: Messages that have not ended.
    messages: Optional[int] = None
    #: Their estimated tokens.
    tokens: Optional[int] = None


@dataclass(frozen=True)
class QueueStats:
    """Length of the fullest queue."""

    #: Requests that wait.
    length: int
    #: Requests that may wait.
    limit: int
    #: Fill level, 0 to 1.
    utilization: float


@dataclass(frozen=True)
class QuotaExceeded:
    """The body of a 429: the answer, and the same as problem details (RFC 9457).

    A client that reads it as the answer to an acquire finds all its fields.
    """

    #: True if the request may pass. If not, nothing was taken from any limit.
    allowed: bool
    #: True if a limit decided on its own because its group could not be reached (`on_unavailable`).
    degraded: bool
    #: Every limit that matched, shadows too; empty if none did.
    limits: list[LimitAnswer]
    #: Units that could be taken at once after this; `null` when no limit matched, so that none applies.
    remaining: Optional[int]
    #: When the most restrictive limit would be unspent again if nothing more were taken, in milliseconds from now,
    #: rounded up. Others may take longer: see `limits`.
    reset_after_ms: int
    #: Which limits denied, and when to ask again.
    detail: str
    #: Always 429.
    status: int
    #: The kind of problem in words.
    title: str
    #: Always `https://iana.org/assignments/http-problem-types#quota-exceeded`.
    type: str
    #: Names of the limits that denied.
    violated_policies: list[str] = field(metadata={"name": "violated-policies"})
    #: Names what was reserved, for `POST /v1/settle`; absent unless something was.
    reservation: Optional[str] = None
    #: When to ask again, in milliseconds from now, rounded up: alone, the same request is then allowed. 0 if allowed;
    #: absent if a ban denies (a limit whose rate is 0). A request with `cost: 0` takes nothing and is answered as one
    #: of a single unit would be.
    retry_after_ms: Optional[int] = None
    #: Units for further requests, which the client decides by itself. Only if it asked for them.
    slice: Optional[SliceAnswer] = None
    #: Lifetime of the reservation, in milliseconds from now; then it counts as spent in full.
    ttl_ms: Optional[int] = None


@dataclass(frozen=True)
class RecentAlert:
    """An alert that is over."""

    #: From when it fired.
    from_ms: int
    #: Subject of the alert.
    labels: dict[str, str]
    #: The name of the rule.
    rule: str
    #: Until when it fired.
    until_ms: int


@dataclass(frozen=True)
class RedisImportAnswer:
    """The answer to `POST /v1/redis/import`."""

    #: Number of those that are charged to a limit, or would be without `dry_run`.
    charged: int
    #: Keys that were read, in the order of their names: the first 1,000.
    keys: list[RedisKey]
    #: Number of those with a problem.
    problems: int
    #: Number of all keys.
    total: int


@dataclass(frozen=True)
class RedisImportRequest:
    """Asks for what older limiters have counted in Redis to be charged; the body of `POST /v1/redis/import`."""

    #: True to look only, and charge nothing.
    dry_run: Optional[bool] = None
    #: True to count requests whose times are hours off, because of a wrong time zone, as if they were right.
    fix_tz: Optional[bool] = None
    #: Patterns of the keys of counters and tokens, such as `rate_limit:{user}:{window}`: the names in braces are
    #: those of labels. The number behind `{window}` is that of the window that was counted in; without it, a key
    #: holds the units that are left.
    keys: Optional[list[str]] = None
    #: Labels that the requests had beside those in their keys.
    labels: Optional[dict[str, str]] = None
    #: Prefix of the requests.
    prefix: Optional[str] = None


@dataclass(frozen=True)
class RedisKey:
    """A key of an older limiter."""

    #: Its name.
    key: str
    #: Limits whose buckets lack these units now, or would without `dry_run`.
    limits: list[str]
    #: Minutes by which most of these are off; negative if they are too early.
    minutes_off: int
    #: Requests whose times are off, and so count only with `fix_tz`.
    requests_off: int
    #: Units that are to be charged: requests of the last minute, or what was spent since the last import.
    spent: int
    #: The reason why it is charged to no limit, or not in full; absent if it is.
    problem: Optional[str] = None


@dataclass(frozen=True)
class RedriveAnswer:
    """Outcome of a redrive."""

    #: Number of messages that will run again.
    redriven: int


@dataclass(frozen=True)
class RedriveRequest:
    """Failed messages of a queue that are to run again: all, if nothing is named."""

    #: Those of this batch.
    batch: Optional[str] = None
    #: Those with this class of failure.
    class_: Optional[str] = field(default=None, metadata={"name": "class"})
    #: These, by their ids, up to 1,000.
    messages: Optional[list[str]] = None


@dataclass(frozen=True)
class RenewAnswer:
    """The response to `POST /v1/renew`."""

    #: The reservation, unchanged.
    reservation: str
    #: Time until its first permit expires, in milliseconds.
    ttl_ms: int


@dataclass(frozen=True)
class RenewRequest:
    """The body of `POST /v1/renew`."""

    #: The `reservation` of a request that matched a concurrency limit.
    reservation: str


@dataclass(frozen=True)
class ReportAnswer:
    """The answer to `POST /v1/report`."""

    #: Advised number of items of the next call.
    batch_size: int


@dataclass(frozen=True)
class ReportRequest:
    """Tells how one call with items of a batch ended; the body of `POST /v1/report`."""

    #: The `batch_id` of the items.
    batch_id: str
    #: Latency of the call in milliseconds, with fractions; at most a day.
    latency_ms: float
    #: Items that were done.
    succeeded: int
    #: Items that failed. A call of which none succeeded and some failed counts as failed.
    failed: Optional[int] = None
    #: Pause that the upstream asked for, in milliseconds.
    retry_after_ms: Optional[int] = None
    #: Items that the upstream refused for a limit of its own, as with a 429. That is no failure.
    throttled: Optional[int] = None


@dataclass(frozen=True)
class RequestStats:
    """Requests by what became of them."""

    #: Requests that may pass.
    allowed: int
    #: Of the decided ones, those that were decided without their shard.
    degraded: int
    #: Requests that may not.
    denied: int
    #: Requests that the node could not decide.
    failed: int
    #: Latencies of decisions.
    latency_ms: LatencyStats


@dataclass(frozen=True)
class ReserveRequest:
    """Reserves units of every limit that matches; the body of `POST /v1/reserve`."""

    #: Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
    endpoint: str
    #: Cost in requests, the unit of limits that name none; what is really spent is told by settling. The same as
    #: `costs.requests`.
    cost: Optional[int] = None
    #: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
    costs: Optional[dict[str, int]] = None
    #: Names and values of the request's labels; values are at most 256 bytes of UTF-8. Integers and booleans stand
    #: for their text.
    labels: Optional[dict[str, str]] = None
    #: Inline limit, applied beside the configured ones: any fields of a limit but `prefix`, `match`, `adaptive`,
    #: `max_loss` and `shared_strict`. It has one bucket for each prefix, endpoint and labels (those of `by`, if
    #: given). A changed rate or burst keeps the usage. Limits that differ in anything else, such as `per` or the
    #: optional `name`, have separate buckets.
    limit: Optional[LimitDocument] = None
    #: Namespace of the request; equal labels under two prefixes are two buckets.
    prefix: Optional[str] = None
    #: Time to live of the reservation in milliseconds, 1,000 to 86,400,000 (one day). Default: the shortest `ttl` of
    #: its limits. It does not apply to permits, which last for their own limit's `ttl`.
    ttl_ms: Optional[int] = None
    #: Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    wait_ms: Optional[int] = None
    #: Up to 16 further inline limits, each written like `limit`. The request takes from all of its limits or from
    #: none.
    limits: Optional[list[LimitDocument]] = None


@dataclass(frozen=True)
class RestoreAnswer:
    """Answer to `POST /v1/restore`. Definitions are named by kind and name, such as `limit search`."""

    #: Definitions that differ from the backup and were left as they are.
    kept: list[str]
    #: Definitions that were added or replaced.
    restored: list[str]
    #: Tokens that were issued again, with their new secrets, which are shown only here.
    tokens: list[TokenAnswer]


@dataclass(frozen=True)
class ResultList:
    """Messages with their results."""

    #: In the order of the batch.
    results: list[MessageAnswer]


@dataclass(frozen=True)
class RotationAnswer:
    """Answer to `POST /v1/secrets/rotate`."""

    #: Number of keys that were encrypted by another master key before.
    rotated: int


@dataclass(frozen=True)
class RouteDocument:
    """A route: the body of `PUT /v1/routes/{name}`."""

    #: Its providers.
    providers: list[RouteProviderDocument]
    #: The most attempts for a call, 1 to 10. Default: 4.
    attempts: Optional[int] = None
    #: `false`: no answers of before are given, and none are kept. Default: as `llm.cache` of the node's configuration
    #: says.
    cache: Optional[bool] = None
    #: Longest time for a call with all its attempts and waits, in milliseconds, 100 to 3,600,000. Default: the
    #: `timeout_ms` of all its providers together.
    deadline_ms: Optional[int] = None
    #: `false`: identical calls at the same time are made each for itself. Default: as `llm.deduplication` of the
    #: node's configuration says.
    deduplication: Optional[bool] = None
    #: Make a call a second time, at the next provider if there is one, when it takes longer than 95 of 100 do. The
    #: first answer counts. Only calls whose answers may be kept, while the cluster is in normal mode, and one of
    #: twenty at most: both are paid for.
    hedge: Optional[bool] = None
    #: Random part of the pauses between attempts.
    jitter: Optional[RouteJitter] = None
    #: The model for calls that do not fit into the context window of the one that they ask for. Default: they are
    #: answered with the provider's error.
    larger_model: Optional[str] = None
    #: Names of the models that it serves. Default: all of its providers'.
    models: Optional[list[str]] = None
    #: Its name. A PUT may leave it to the path.
    name: Optional[str] = None
    #: Reaction to a limit that has no units left.
    on_limit: Optional[RouteOnLimit] = None
    #: Order in which the providers are tried.
    strategy: Optional[RouteStrategy] = None


@dataclass(frozen=True)
class RouteList:
    """Answer to `GET /v1/routes`."""

    #: All routes, in the order of their names.
    routes: list[RouteDocument]


@dataclass(frozen=True)
class RouteProviderDocument:
    """A provider of a route."""

    #: Its id.
    id: str
    #: The lowest is tried first.
    priority: Optional[int] = None
    #: Its share among those of the same priority.
    weight: Optional[int] = None


@dataclass(frozen=True)
class SettleAnswer:
    """The answer to `POST /v1/settle`."""

    #: Requests that were spent.
    actual: int
    #: Requests that were charged beyond the reservation, of several limits' buckets to the one that was charged the
    #: most. Permits are charged nothing.
    charged: int
    #: The reservation that is now settled.
    reservation: str
    #: Requests that were reserved.
    reserved: int
    #: Requests that came back to the bucket, to the nearest whole one, of several limits' buckets to the one that got
    #: the fewest. Fewer than were not spent where the bucket has refilled meanwhile, and none where what it gave
    #: counts as spent since a crash.
    returned: int
    #: The same figures of every other unit that was reserved, by its name; absent where there is none.
    units: Optional[dict[str, SettledUnits]] = None


@dataclass(frozen=True)
class SettleRequest:
    """The body of `POST /v1/settle`."""

    #: The `reservation` of the answer to a reserve.
    reservation: str
    #: Requests really spent; what was reserved beyond it is given back, what is missing is charged. The same as
    #: `actuals.requests`.
    actual: Optional[int] = None
    #: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
    actuals: Optional[dict[str, int]] = None


@dataclass(frozen=True)
class SettledUnits:
    """Outcome of a settlement for the units of one kind."""

    #: Units that were spent.
    actual: int
    #: Units that were charged beyond the reservation.
    charged: int
    #: Units that were reserved.
    reserved: int
    #: Units that came back.
    returned: int


@dataclass(frozen=True)
class ShardAnswer:
    """One shard of a cluster."""

    #: Its number, from 0.
    id: int
    #: The node that leads it, and so decides what is asked of its buckets; `null` while none is known to.
    leader: Optional[int]
    #: The nodes that keep it, as its leader says.
    replicas: list[int]
    #: Its Raft term, which grows with every election.
    term: int


@dataclass(frozen=True)
class SilenceAnswer:
    """A silence."""

    #: True if it has begun.
    active: bool
    #: Author of the silence.
    author: str
    #: Why.
    comment: str
    #: From when, in milliseconds since 1970.
    from_ms: int
    #: Its number.
    id: int
    #: The labels that an alert must have, each with a value that fits.
    matchers: dict[str, LabelPatterns]
    #: Until when, in milliseconds since 1970.
    until_ms: int


@dataclass(frozen=True)
class SilenceList:
    """The answer to `GET /v1/silences`."""

    #: The silences that last, or begin later, in the order of their numbers.
    silences: list[SilenceAnswer]


@dataclass(frozen=True)
class SilenceRequest:
    """The body of `POST /v1/silences`: nobody is to be told of some alerts for a while."""

    #: Author of the silence.
    author: str
    #: The labels that an alert must have, each with a value that fits; `rule` and `severity` are labels of every
    #: alert. At least one.
    matchers: dict[str, LabelPatterns]
    #: Why.
    comment: Optional[str] = None
    #: For how long, in place of `until_ms`.
    duration_ms: Optional[int] = None
    #: From when, in milliseconds since 1970; from now if absent.
    from_ms: Optional[int] = None
    #: Until when, in milliseconds since 1970.
    until_ms: Optional[int] = None


@dataclass(frozen=True)
class SizingRequest:
    """Freezes the sizes of calls, or has them adapt again; the body of `PUT /v1/sizing`."""

    #: True if each endpoint keeps the size that it has; one for which another node begins to decide has the first
    #: size.
    frozen: bool
    #: Author of the change, for the history.
    by: Optional[str] = None


@dataclass(frozen=True)
class SliceAnswer:
    """A slice that was granted: the client decides up to `requests` requests like the one that was answered by itself."""

    #: Number of requests.
    requests: int
    #: Reservation of their units, for `POST /v1/settle`: with the units that were used, as soon as the slice is over.
    reservation: str
    #: Time in which they may pass, in milliseconds, counted from when the client sent its request.
    ttl_ms: int


@dataclass(frozen=True)
class SlicesDocument:
    """Slices of a limit for the Tollgate clients. All units of a slice are counted before it is granted, so that no
    limit is exceeded whatever happens to the client; what a client that dies has not used is lost until it refills.
    """

    #: Largest share of what a bucket has left that one slice takes.
    max_share: Optional[Share] = None
    #: Time in which a client may use a slice: 10 ms to 5 s.
    ttl: Optional[Period] = None


@dataclass(frozen=True)
class StatsAnswer:
    """The answer to `GET /v1/stats`: rolling statistics of the node that is asked, or of one endpoint on it."""

    #: The node's circuit breaker.
    breaker: BreakerStats
    #: The keys that were denied most on the node within the last minute, the one that was denied most first; at most
    #: 64.
    denied_keys: list[KeyDenials]
    #: The endpoint that was asked for; `null` for all requests of the node.
    endpoint: Optional[str]
    #: The limits that denied most on the node within the last minute, the one that denied most first; at most 100.
    limits: list[LimitDenials]
    #: Mode of the cluster.
    mode: NodeMode
    #: The number of the node.
    node: int
    #: Requests that wait on the node.
    queue: QueueStats
    #: Statistics by window.
    windows: StatsWindows
    #: Batches for the endpoint, and the calls with them, since the node that decides for it began to; absent for all
    #: requests, and where there were none.
    lane: Optional[LaneStats] = None


@dataclass(frozen=True)
class StatsWindows:
    """Rolling windows, each up to now."""

    #: The last quarter of an hour, to ten seconds.
    last_15m: WindowStats = field(metadata={"name": "15m"})
    #: The last minute, to the second.
    last_1m: WindowStats = field(metadata={"name": "1m"})
    #: The last day, to five minutes.
    last_24h: WindowStats = field(metadata={"name": "24h"})


@dataclass(frozen=True)
class TestAlertAnswer:
    """The answer to `POST /v1/alerts/test`."""

    #: Answer of the receiver.
    receipt: str
    #: Receiver that got it.
    receiver: str


@dataclass(frozen=True)
class TestAlertRequest:
    """The body of `POST /v1/alerts/test`."""

    #: Receiver of the test message, by its name in the configuration.
    receiver: str


@dataclass(frozen=True)
class TokenAnswer:
    """A token, without its secret."""

    #: Unix milliseconds.
    created_ms: int
    #: The part of the token that is no secret; `DELETE /v1/tokens/{id}` takes it.
    id: str
    #: Labels that its requests have.
    labels: dict[str, str]
    #: Its name.
    name: str
    #: Prefixes of the requests that it may make; none for all.
    prefixes: list[str]
    #: Parts of the API that it opens.
    scopes: list[TokenScope]
    #: End of the token, in Unix milliseconds; `null` for never.
    expires_ms: Optional[int] = None
    #: Latest use, in Unix milliseconds, to the hour; `null` for never.
    last_used_ms: Optional[int] = None
    #: The token itself, once: where it has just been made.
    token: Optional[str] = None


@dataclass(frozen=True)
class TokenList:
    """Answer to `GET /v1/tokens`."""

    #: All tokens, in the order of their ids; expired ones, too.
    tokens: list[TokenAnswer]


@dataclass(frozen=True)
class TokenRequest:
    """The body of `POST /v1/tokens`."""

    #: Names its purpose or its owner, for people: 1 to 128 bytes.
    name: str
    #: Parts of the API that it opens, one at least.
    scopes: list[TokenScope]
    #: Labels that its requests have, whatever they say themselves.
    labels: Optional[dict[str, str]] = None
    #: Prefixes of the requests that it may make; `*` for any. Default: `app` for a token with labels, otherwise any.
    prefixes: Optional[list[str]] = None
    #: Lifetime in milliseconds, 1 at least; without it, the token is good until it is revoked.
    ttl_ms: Optional[int] = None


@dataclass(frozen=True)
class UndeliveredMessage:
    """A message that was given up."""

    #: When it was given up.
    given_up_ms: int
    #: Why.
    reason: str
    #: Receiver of the message.
    receiver: str
    #: The rule that it was of; `null` for a digest.
    rule: Optional[str]
    #: Kind of the message.
    says: str
    #: When it was written.
    written_ms: int


@dataclass(frozen=True)
class WaitingMessage:
    """A message that waits to be delivered."""

    #: Number of attempts to deliver it.
    attempts: int
    #: When it is tried next, at the earliest.
    due_ms: int
    #: Its number.
    id: int
    #: True if it may have arrived already.
    may_have_arrived: bool
    #: Receiver of the message.
    receiver: str
    #: The rule that it is of; `null` for a digest.
    rule: Optional[str]
    #: Kind of the message: `firing`, `resolved`, `flapping`, `undelivered` or `digest`.
    says: str
    #: When it was written.
    written_ms: int


@dataclass(frozen=True)
class WebhookSecretAnswer:
    """The cluster's own secret for webhooks."""

    #: `whsec_` and base64.
    secret: str


@dataclass(frozen=True)
class WindowStats:
    """Statistics of a window."""

    #: Requests that may pass.
    allowed: int
    batches: Optional[BatchStats]
    #: Of the decided ones, those that were decided without their shard.
    degraded: int
    #: Requests that may not.
    denied: int
    #: Failed requests by all requests, 0 to 1; 0 without requests.
    error_rate: float
    #: Requests that the node could not decide.
    failed: int
    #: Latencies of decisions.
    latency_ms: LatencyStats
    #: Requests that were decided, or failed.
    requests: int
    #: Requests for each second of `seconds`.
    requests_per_second: float
    #: Part of the window that the node knows of, in seconds: less than all of it when the node has just started.
    seconds: int


@dataclass(frozen=True)
class WorkerAnswer:
    """A worker of a queue."""

    #: When it was heard last, which is every 15 s: RFC 3339, in UTC.
    heard_at: str
    #: Its id, which it has until it ends.
    id: str
    #: Messages that it has.
    in_flight: int
    #: Number of its node.
    node: int
    #: Its queue.
    queue: str


@dataclass(frozen=True)
class WorkerCount:
    """Number of a queue's workers: one of the two."""

    #: So many on each node.
    per_node: Optional[int] = None
    #: So many in the cluster.
    total: Optional[int] = None


@dataclass(frozen=True)
class WorkerList:
    """Workers of a queue."""

    #: Number of them that there should be.
    wanted: WorkerCount
    #: Those that are alive.
    workers: list[WorkerAnswer]


@dataclass(frozen=True)
class WorkerLog:
    """The latest lines of a worker's log."""

    #: Up to 100, the latest last.
    lines: list[WorkerLogLine]


@dataclass(frozen=True)
class WorkerLogLine:
    """A line of a worker's log."""

    #: Time of the line: RFC 3339, in UTC.
    at: str
    #: Text of the line.
    text: str
