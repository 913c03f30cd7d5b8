"""The calls of the HTTP API, as values: `Client` and `AsyncClient` have a method for each.

Written by `tools/generate_api.py` from the OpenAPI document of a node: change it there.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Optional, Union

from tollgate._call import Call, path, present
from tollgate.models import (
    AcquireAnswer,
    AcquireBatchAnswer,
    AcquireManyAnswer,
    AcquireRequest,
    AlertsAnswer,
    Algorithm,
    AnalyticsAnswer,
    AuditList,
    Backup,
    BackupProvider,
    BatchAnswer,
    BatchList,
    BatchWebhook,
    BucketAnswer,
    Calendar,
    Cleared,
    ClusterAnswer,
    Consistency,
    ExplainAnswer,
    Health,
    ItemCosts,
    JobMessage,
    JobOnLimit,
    JoinTokenAnswer,
    LabelPatterns,
    LimitDocument,
    LimitList,
    LimitSource,
    LlmCacheWishes,
    LlmCallKind,
    LlmCleanupAnswer,
    LlmStatsAnswer,
    MessageAnswer,
    MessageList,
    ModeAnswer,
    ModelDocument,
    NodeMode,
    OnUnavailable,
    Period,
    ProviderAnswer,
    ProviderKind,
    ProviderLimitsDocument,
    ProviderList,
    QueueAnswer,
    QueueList,
    QueueQuota,
    RedisImportAnswer,
    RedriveAnswer,
    RenewAnswer,
    ReportAnswer,
    RestoreAnswer,
    ResultList,
    RotationAnswer,
    RouteDocument,
    RouteJitter,
    RouteList,
    RouteOnLimit,
    RouteProviderDocument,
    RouteStrategy,
    SettleAnswer,
    SilenceAnswer,
    SilenceList,
    SlicesDocument,
    StatsAnswer,
    TestAlertAnswer,
    TokenAnswer,
    TokenList,
    TokenScope,
    WebhookSecretAnswer,
    WorkerAnswer,
    WorkerCount,
    WorkerList,
    WorkerLog,
)


def acquire(
    endpoint: str,
    *,
    cost: Optional[int] = None,
    costs: Optional[Mapping[str, int]] = None,
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    limit: Optional[LimitDocument] = None,
    limits: Optional[Sequence[LimitDocument]] = None,
    prefix: Optional[str] = None,
    slice: Optional[int] = None,
    wait_ms: Optional[int] = None,
) -> Call[AcquireAnswer]:
    """Asks whether a request may pass, and takes its cost from every limit that matches, or from none.

    Args:
        endpoint: Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
        cost: Cost in requests, the unit of limits that name none; 0 takes nothing and only looks. The
            same as `costs.requests`.
        costs: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
        labels: Names and values of the request's labels; values are at most 256 bytes of UTF-8. Integers
            and booleans stand for their text.
        limit: Inline limit, applied beside the configured ones: any fields of a limit but `prefix`,
            `match`, `adaptive`, `max_loss` and `shared_strict`. It has one bucket for each prefix,
            endpoint and labels (those of `by`, if given). A changed rate or burst keeps the usage. Limits
            that differ in anything else, such as `per` or the optional `name`, have separate buckets.
        limits: Up to 16 further inline limits, each written like `limit`. The request takes from all of
            its limits or from none.
        prefix: Namespace of the request; equal labels under two prefixes are two buckets.
        slice: Number of further requests like this one that the client wants to decide by itself, up to
            1,000,000. If this one is allowed and all its limits have `slices`, the answer may hold a
            `slice` of as many or fewer. Only `POST /v1/acquire` grants slices.
        wait_ms: Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    """
    return Call(
        "POST",
        "/v1/acquire",
        AcquireAnswer,
        body=present(
            {
                "cost": cost,
                "costs": costs,
                "endpoint": endpoint,
                "labels": labels,
                "limit": limit,
                "limits": limits,
                "prefix": prefix,
                "slice": slice,
                "wait_ms": wait_ms,
            }
        ),
        decides=True,
    )


def acquire_many(requests: Sequence[AcquireRequest]) -> Call[AcquireManyAnswer]:
    """Decides up to 1000 requests, independent of each other. Answers in their order, with 200 whatever the single
    answers are.

    Args:
        requests: At most 1000, answered in this order.
    """
    return Call("POST", "/v1/acquire_many", AcquireManyAnswer, body=present({"requests": requests}))


def acquire_batch(
    endpoint: str,
    *,
    costs: Optional[Mapping[str, int]] = None,
    count: Optional[int] = None,
    item_costs: Optional[ItemCosts] = None,
    items: Optional[Sequence[Any]] = None,
    keys: Optional[Sequence[str]] = None,
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    max_retries: Optional[int] = None,
    max_wait_ms: Optional[int] = None,
    prefix: Optional[str] = None,
    priority: Optional[int] = None,
    tile: Optional[int] = None,
) -> Call[AcquireBatchAnswer]:
    """Grants units for as many of the items as fit now, in order.

    Args:
        endpoint: Endpoint of the items, such as `embeddings`; also the value of the label `endpoint`.
        costs: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
        count: Number of items, 1 to 10,000, where they are not sent; those that are granted come back as
            their places, from 0.
        item_costs: Cost of each item in requests: one figure for all, or a list. Default: 1.
        items: The items, 1 to 10,000; those that are granted come back as they are. Either these or
            `count`.
        keys: A key for each item. Items of one key are granted in their order, and one that does not fit
            holds up no other key. Default: all items are granted in their order.
        labels: Names and values of the request's labels; values are at most 256 bytes of UTF-8. Integers
            and booleans stand for their text.
        max_retries: Number of times that units are asked for again within that time, 0 to 1,000.
        max_wait_ms: Longest time to wait for units, in milliseconds, 0 to 600,000 (ten minutes); 0
            answers immediately.
        prefix: Namespace of the request; equal labels under two prefixes are two buckets.
        priority: Priority in the queue, 1 (the highest) to 5. In a reduced mode, low priorities are
            refused; a request without one never is.
        tile: The advised size of a call is a multiple of this, 1 to 10,000.
    """
    return Call(
        "POST",
        "/v1/acquire_batch",
        AcquireBatchAnswer,
        body=present(
            {
                "costs": costs,
                "count": count,
                "endpoint": endpoint,
                "item_costs": item_costs,
                "items": items,
                "keys": keys,
                "labels": labels,
                "max_retries": max_retries,
                "max_wait_ms": max_wait_ms,
                "prefix": prefix,
                "priority": priority,
                "tile": tile,
            }
        ),
    )


def report(
    batch_id: str,
    latency_ms: float,
    succeeded: int,
    *,
    failed: Optional[int] = None,
    retry_after_ms: Optional[int] = None,
    throttled: Optional[int] = None,
) -> Call[ReportAnswer]:
    """Learns how one call with items of a batch ended. Answered when a circuit breaker or mode that it changed is
    written down.

    Args:
        batch_id: The `batch_id` of the items.
        latency_ms: Latency of the call in milliseconds, with fractions; at most a day.
        succeeded: Items that were done.
        failed: Items that failed. A call of which none succeeded and some failed counts as failed.
        retry_after_ms: Pause that the upstream asked for, in milliseconds.
        throttled: Items that the upstream refused for a limit of its own, as with a 429. That is no
            failure.
    """
    return Call(
        "POST",
        "/v1/report",
        ReportAnswer,
        body=present(
            {
                "batch_id": batch_id,
                "failed": failed,
                "latency_ms": latency_ms,
                "retry_after_ms": retry_after_ms,
                "succeeded": succeeded,
                "throttled": throttled,
            }
        ),
    )


def reserve(
    endpoint: str,
    *,
    cost: Optional[int] = None,
    costs: Optional[Mapping[str, int]] = None,
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    limit: Optional[LimitDocument] = None,
    limits: Optional[Sequence[LimitDocument]] = None,
    prefix: Optional[str] = None,
    ttl_ms: Optional[int] = None,
    wait_ms: Optional[int] = None,
) -> Call[AcquireAnswer]:
    """Takes a cost that is only estimated, to be settled when the real one is known. Unsettled it counts as spent in
    full.

    Args:
        endpoint: Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
        cost: Cost in requests, the unit of limits that name none; what is really spent is told by
            settling. The same as `costs.requests`.
        costs: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
        labels: Names and values of the request's labels; values are at most 256 bytes of UTF-8. Integers
            and booleans stand for their text.
        limit: Inline limit, applied beside the configured ones: any fields of a limit but `prefix`,
            `match`, `adaptive`, `max_loss` and `shared_strict`. It has one bucket for each prefix,
            endpoint and labels (those of `by`, if given). A changed rate or burst keeps the usage. Limits
            that differ in anything else, such as `per` or the optional `name`, have separate buckets.
        limits: Up to 16 further inline limits, each written like `limit`. The request takes from all of
            its limits or from none.
        prefix: Namespace of the request; equal labels under two prefixes are two buckets.
        ttl_ms: Time to live of the reservation in milliseconds, 1,000 to 86,400,000 (one day). Default:
            the shortest `ttl` of its limits. It does not apply to permits, which last for their own
            limit's `ttl`.
        wait_ms: Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    """
    return Call(
        "POST",
        "/v1/reserve",
        AcquireAnswer,
        body=present(
            {
                "cost": cost,
                "costs": costs,
                "endpoint": endpoint,
                "labels": labels,
                "limit": limit,
                "limits": limits,
                "prefix": prefix,
                "ttl_ms": ttl_ms,
                "wait_ms": wait_ms,
            }
        ),
        decides=True,
    )


def settle(
    reservation: str, *, actual: Optional[int] = None, actuals: Optional[Mapping[str, int]] = None
) -> Call[SettleAnswer]:
    """Gives back what was reserved and not used, or charges what was used beyond it. Once: a second settlement is a
    409.

    Args:
        reservation: The `reservation` of the answer to a reserve.
        actual: Requests really spent; what was reserved beyond it is given back, what is missing is
            charged. The same as `actuals.requests`.
        actuals: Figures by unit, such as `{"tokens": 1200, "requests": 1}`.
    """
    return Call(
        "POST",
        "/v1/settle",
        SettleAnswer,
        body=present({"actual": actual, "actuals": actuals, "reservation": reservation}),
    )


def renew(reservation: str) -> Call[RenewAnswer]:
    """Restarts the `ttl` of each concurrency permit of a reservation. The reservation can be settled as long as it
    holds a permit.

    Args:
        reservation: The `reservation` of a request that matched a concurrency limit.
    """
    return Call("POST", "/v1/renew", RenewAnswer, body=present({"reservation": reservation}), idempotent=True)


def limits() -> Call[LimitList]:
    """All limits, tiers among them, in the order of their names."""
    return Call("GET", "/v1/limits", LimitList, idempotent=True)


def limit(name: str) -> Call[LimitDocument]:
    """One limit.

    Args:
        name: The limit's name
    """
    return Call("GET", path("/v1/limits/{}", name), LimitDocument, idempotent=True)


def put_limit(
    name: str,
    *,
    adaptive: Optional[bool] = None,
    algorithm: Optional[Algorithm] = None,
    burst_limit: Optional[int] = None,
    by: Optional[Sequence[str]] = None,
    calendar: Optional[Calendar] = None,
    consistency: Optional[Consistency] = None,
    match: Optional[Mapping[str, LabelPatterns]] = None,
    max_debt: Optional[int] = None,
    max_loss: Optional[int] = None,
    on_unavailable: Optional[OnUnavailable] = None,
    per: Optional[Period] = None,
    prefix: Optional[str] = None,
    rate: Optional[int] = None,
    requests_per_minute: Optional[int] = None,
    shadow: Optional[bool] = None,
    shared_strict: Optional[bool] = None,
    slices: Optional[SlicesDocument] = None,
    source: Optional[LimitSource] = None,
    ttl: Optional[Period] = None,
    unit: Optional[str] = None,
) -> Call[LimitDocument]:
    """Creates or replaces a limit. It holds from the next decision on, and survives restarts.

    Args:
        name: The limit's name
        adaptive: Is cut while the cluster is in a reduced mode or under load: see `GET /v1/mode`. Never
            above what is written here.
        algorithm: Algorithm of the limit.
        burst_limit: Most units that can be taken at once.
        by: Counts apart for every combination of these labels' values; empty: one bucket for all. `ip/64`
            counts by the first 64 bits of the label `ip`.
        calendar: Calendar that a window follows in its days, weeks and months; absent: windows are
            counted from the epoch.
        consistency: Guarantee across the death of a node.
        match: Matches only requests that have all these labels, each with a value that fits; empty: every
            request.
        max_debt: The most units that a settlement may charge beyond what was reserved; absent: ten times
            the burst, or the quota of the window.
        max_loss: The most units that a bucket may spend before they are committed. A failover under load
            costs every bucket that many. At most a tenth of the burst or quota; absent: 1 %, and 0 for
            the unit `cost_micros`.
        on_unavailable: Fallback while the limit's group cannot be reached.
        per: The time that `rate` is for. `1mo` needs `calendar`.
        prefix: Matches only requests of this prefix; absent: of every prefix.
        rate: Units for every `per`; for `concurrency`, permits that may be out at once. 0 is a ban: every
            request that the limit matches is denied, and none is told to ask again.
        requests_per_minute: Units a minute; short for `rate` with `per: 1m`. 0 is a ban.
        shadow: Counts and reports but never denies.
        shared_strict: Decided in Redis, together with older limiters that count there: for one endpoint,
            by a sliding window of a minute. While Redis does not answer within 300 ms, `on_unavailable`
            says whether the request is denied; otherwise the cluster decides.
        slices: Lets clients that ask often decide by themselves, out of units that were granted ahead.
            Absent: every request is decided by a node.
        source: Origin of the limit as it is now, in `GET /v1/limits`. Ignored in requests.
        ttl: Lifetime of a reservation; for `concurrency`, that of a permit.
        unit: Unit that it counts, `requests` unless another is named. It takes a request's cost in this
            unit, and is not met by a request without one.
    """
    return Call(
        "PUT",
        path("/v1/limits/{}", name),
        LimitDocument,
        body=present(
            {
                "adaptive": adaptive,
                "algorithm": algorithm,
                "burst_limit": burst_limit,
                "by": by,
                "calendar": calendar,
                "consistency": consistency,
                "match": match,
                "max_debt": max_debt,
                "max_loss": max_loss,
                "on_unavailable": on_unavailable,
                "per": per,
                "prefix": prefix,
                "rate": rate,
                "requests_per_minute": requests_per_minute,
                "shadow": shadow,
                "shared_strict": shared_strict,
                "slices": slices,
                "source": source,
                "ttl": ttl,
                "unit": unit,
            }
        ),
        idempotent=True,
    )


def delete_limit(name: str) -> Call[None]:
    """Removes a limit, with its buckets.

    Args:
        name: The limit's name
    """
    return Call("DELETE", path("/v1/limits/{}", name), type(None))


def bucket(
    limit: str, *, prefix: Optional[str] = None, labels: Optional[Mapping[str, Union[str, int, bool]]] = None
) -> Call[BucketAnswer]:
    """State of one bucket. Labels that the limit counts by and the query lacks are absent, as in a request that lacks
    them.

    Args:
        limit: The limit's name
        prefix: The namespace; `app` if none is given
        labels: Values of labels.
    """
    return Call(
        "GET",
        path("/v1/buckets/{}", limit),
        BucketAnswer,
        query=present({"prefix": prefix, **(labels or {})}),
        idempotent=True,
    )


def reset_bucket(
    limit: str, *, prefix: Optional[str] = None, labels: Optional[Mapping[str, Union[str, int, bool]]] = None
) -> Call[None]:
    """Makes one bucket whole.

    Args:
        limit: The limit's name
        prefix: The namespace; `app` if none is given
        labels: Values of labels.
    """
    return Call(
        "DELETE", path("/v1/buckets/{}", limit), type(None), query=present({"prefix": prefix, **(labels or {})})
    )


def cluster() -> Call[ClusterAnswer]:
    """The nodes and the shards of the cluster, as far as this node knows."""
    return Call("GET", "/v1/cluster", ClusterAnswer, idempotent=True)


def add_node(id: int, peer: str) -> Call[ClusterAnswer]:
    """Expects a node at an address. It takes part when it has been started and has introduced itself.

    Args:
        id: Number of the node, at least 1.
        peer: Where the other nodes reach it, as `host:port`.
    """
    return Call("POST", "/v1/cluster/nodes", ClusterAnswer, body=present({"id": id, "peer": peer}), idempotent=True)


def remove_node(id: int) -> Call[ClusterAnswer]:
    """Has a node leave. Its shards move to other nodes, and when they have, it is forgotten and its process ends.

    Args:
        id: The node's number
    """
    return Call("DELETE", path("/v1/cluster/nodes/{}", id), ClusterAnswer)


def drain_node(id: int) -> Call[ClusterAnswer]:
    """Has a node lead nothing, so that it can be stopped or looked at without anybody noticing. It goes on keeping
    shards and answering.

    Args:
        id: The node's number
    """
    return Call("POST", path("/v1/cluster/nodes/{}/drain", id), ClusterAnswer, idempotent=True)


def undrain_node(id: int) -> Call[ClusterAnswer]:
    """Ends a drain: the node leads its share again. One that leaves goes on leaving.

    Args:
        id: The node's number
    """
    return Call("DELETE", path("/v1/cluster/nodes/{}/drain", id), ClusterAnswer, idempotent=True)


def create_join_token() -> Call[JoinTokenAnswer]:
    """Makes a token by which one node can join within an hour. A node that was alone until now listens for others
    from then on.
    """
    return Call("POST", "/v1/cluster/tokens", JoinTokenAnswer)


def drain() -> Call[ClusterAnswer]:
    """Has the node that is asked hand over its leaderships, and take none until its process ends. Nothing is stored:
    after a restart it leads again.
    """
    return Call("POST", "/v1/drain", ClusterAnswer, idempotent=True, takes_ms=10_000)


def backup() -> Call[Backup]:
    """A consistent backup of the limits, providers, routes and tokens, with every change that was answered before. It
    holds no buckets and no jobs.
    """
    return Call("GET", "/v1/backup", Backup, idempotent=True)


def restore(
    format: int,
    limits: Sequence[LimitDocument],
    providers: Sequence[BackupProvider],
    routes: Sequence[RouteDocument],
    taken_ms: int,
    tokens: Sequence[TokenAnswer],
    version: str,
    *,
    replace: Optional[bool] = None,
) -> Call[RestoreAnswer]:
    """Adds the definitions of a backup that the cluster lacks, and deletes nothing. Tokens are issued again, with new
    secrets.

    Args:
        format: Version of this format.
        limits: The limits, without those that providers set.
        providers: The providers of AI models.
        routes: The routes that have a provider.
        taken_ms: Time of the backup, in Unix milliseconds.
        tokens: The tokens of clients, without their secrets.
        version: Version of the node that wrote it.
        replace: Also replace definitions that differ from the backup
    """
    return Call(
        "POST",
        "/v1/restore",
        RestoreAnswer,
        query=present({"replace": replace}),
        body=present(
            {
                "format": format,
                "limits": limits,
                "providers": providers,
                "routes": routes,
                "taken_ms": taken_ms,
                "tokens": tokens,
                "version": version,
            }
        ),
        takes_ms=3_600_000,
    )


def stats(*, endpoint: Optional[str] = None, prefix: Optional[str] = None) -> Call[StatsAnswer]:
    """Recent measurements of this node: of all requests that it was asked to decide, or of those to one endpoint.

    Args:
        endpoint: The endpoint; of all requests if none is given
        prefix: The namespace of its batches; `app` if none is given
    """
    return Call(
        "GET", "/v1/stats", StatsAnswer, query=present({"endpoint": endpoint, "prefix": prefix}), idempotent=True
    )


def analytics(*, from_ms: Optional[int] = None, until_ms: Optional[int] = None) -> Call[AnalyticsAnswer]:
    """Measurements of this node over days, in intervals of five minutes.

    Args:
        from_ms: Begin of the time, in Unix milliseconds; all that is kept if it is left out
        until_ms: End of the time, in Unix milliseconds; now if it is left out
    """
    return Call(
        "GET",
        "/v1/analytics",
        AnalyticsAnswer,
        query=present({"from_ms": from_ms, "until_ms": until_ms}),
        idempotent=True,
    )


def audit(*, before: Optional[int] = None, limit: Optional[int] = None) -> Call[AuditList]:
    """The audit trail, the latest entry first. The cluster keeps 10,000 entries.

    Args:
        before: Only entries with a smaller number: for the next page
        limit: The most entries, 1 to 1000; default 100
    """
    return Call("GET", "/v1/audit", AuditList, query=present({"before": before, "limit": limit}), idempotent=True)


def mode() -> Call[ModeAnswer]:
    """The mode of the cluster, with the latest changes of it and of circuit breakers."""
    return Call("GET", "/v1/mode", ModeAnswer, idempotent=True)


def set_mode(mode: NodeMode, *, by: Optional[str] = None, ttl_ms: Optional[int] = None) -> Call[ModeAnswer]:
    """Chooses a mode for a while. The rules leave it alone until then, and decide at once when it ends.

    Args:
        mode: The mode.
        by: Author of the choice, for the history.
        ttl_ms: For how long, in milliseconds, at most a week; then the rules decide at once. 0 ends a
            choice.
    """
    return Call(
        "PUT", "/v1/mode", ModeAnswer, body=present({"by": by, "mode": mode, "ttl_ms": ttl_ms}), idempotent=True
    )


def set_sizing(frozen: bool, *, by: Optional[str] = None) -> Call[ModeAnswer]:
    """Freezes the sizes of calls, so that each endpoint keeps the one that it has, or has them adapt again.

    Args:
        frozen: True if each endpoint keeps the size that it has; one for which another node begins to
            decide has the first size.
        by: Author of the change, for the history.
    """
    return Call("PUT", "/v1/sizing", ModeAnswer, body=present({"by": by, "frozen": frozen}), idempotent=True)


def alerts() -> Call[AlertsAnswer]:
    """The alerts that fire and those that did lately, and what could not be told, or not yet."""
    return Call("GET", "/v1/alerts", AlertsAnswer, idempotent=True)


def explain_alert(rule: str, *, labels: Optional[Mapping[str, Union[str, int, bool]]] = None) -> Call[ExplainAnswer]:
    """When an alert of a rule fires and who is told: which thresholds, timers, route and silences. `rule` names the
    rule, and all other parameters are labels that the alert has.

    Args:
        rule: The rule's name
        labels: Values of labels.
    """
    return Call(
        "GET", "/v1/alerts/explain", ExplainAnswer, query=present({"rule": rule, **(labels or {})}), idempotent=True
    )


def send_test_alert(receiver: str) -> Call[TestAlertAnswer]:
    """Has a receiver get a real message, marked as a test, at once and from the node that is asked.

    Args:
        receiver: Receiver of the test message, by its name in the configuration.
    """
    return Call("POST", "/v1/alerts/test", TestAlertAnswer, body=present({"receiver": receiver}), takes_ms=20_000)


def silences() -> Call[SilenceList]:
    """The silences that last, or begin later."""
    return Call("GET", "/v1/silences", SilenceList, idempotent=True)


def add_silence(
    author: str,
    matchers: Mapping[str, LabelPatterns],
    *,
    comment: Optional[str] = None,
    duration_ms: Optional[int] = None,
    from_ms: Optional[int] = None,
    until_ms: Optional[int] = None,
) -> Call[SilenceAnswer]:
    """Has nobody be told of some alerts for a while. They are evaluated all the same, and told when it ends if they
    still fire.

    Args:
        author: Author of the silence.
        matchers: The labels that an alert must have, each with a value that fits; `rule` and `severity`
            are labels of every alert. At least one.
        comment: Why.
        duration_ms: For how long, in place of `until_ms`.
        from_ms: From when, in milliseconds since 1970; from now if absent.
        until_ms: Until when, in milliseconds since 1970.
    """
    return Call(
        "POST",
        "/v1/silences",
        SilenceAnswer,
        body=present(
            {
                "author": author,
                "comment": comment,
                "duration_ms": duration_ms,
                "from_ms": from_ms,
                "matchers": matchers,
                "until_ms": until_ms,
            }
        ),
    )


def silence(id: int) -> Call[SilenceAnswer]:
    """One silence that lasts, or begins later.

    Args:
        id: The silence's number
    """
    return Call("GET", path("/v1/silences/{}", id), SilenceAnswer, idempotent=True)


def delete_silence(id: int) -> Call[None]:
    """Ends a silence.

    Args:
        id: The silence's number
    """
    return Call("DELETE", path("/v1/silences/{}", id), type(None))


def tokens() -> Call[TokenList]:
    """All tokens, without their secrets."""
    return Call("GET", "/v1/tokens", TokenList, idempotent=True)


def create_token(
    name: str,
    scopes: Sequence[TokenScope],
    *,
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    prefixes: Optional[Sequence[str]] = None,
    ttl_ms: Optional[int] = None,
) -> Call[TokenAnswer]:
    """Makes a token. The answer is the only place where it is ever shown.

    Args:
        name: Names its purpose or its owner, for people: 1 to 128 bytes.
        scopes: Parts of the API that it opens, one at least.
        labels: Labels that its requests have, whatever they say themselves.
        prefixes: Prefixes of the requests that it may make; `*` for any. Default: `app` for a token with
            labels, otherwise any.
        ttl_ms: Lifetime in milliseconds, 1 at least; without it, the token is good until it is revoked.
    """
    return Call(
        "POST",
        "/v1/tokens",
        TokenAnswer,
        body=present({"labels": labels, "name": name, "prefixes": prefixes, "scopes": scopes, "ttl_ms": ttl_ms}),
    )


def revoke_token(id: str) -> Call[None]:
    """Revokes a token: from the answer on, no node lets anybody in who has it.

    Args:
        id: The token's id
    """
    return Call("DELETE", path("/v1/tokens/{}", id), type(None))


def providers() -> Call[ProviderList]:
    """All providers of AI models."""
    return Call("GET", "/v1/providers", ProviderList, idempotent=True)


def add_provider(
    kind: ProviderKind,
    *,
    api_key: Optional[str] = None,
    base_url: Optional[str] = None,
    config: Optional[Mapping[str, Any]] = None,
    headers: Optional[Mapping[str, str]] = None,
    id: Optional[str] = None,
    limits: Optional[ProviderLimitsDocument] = None,
    models: Optional[Mapping[str, ModelDocument]] = None,
    private: Optional[bool] = None,
    timeout_ms: Optional[int] = None,
) -> Call[ProviderAnswer]:
    """Adds a provider. Its limits hold for the whole cluster from the answer on; its key is stored encrypted and
    never shown again.

    Args:
        kind: Its kind.
        api_key: Its key; written only, and stored encrypted.
        base_url: Its address, as its own client takes it. Default: that of its kind.
        config: Notes of its owner, of any shape.
        headers: Headers that it is sent beside those that every call has. No keys: they would be stored
            as they are.
        id: Names it in routes and limits: 1 to 32 of `A-Z a-z 0-9 _ . -`. Default: its kind.
        limits: Its limits.
        models: Its models, by the names that clients use. Default: all that it has, by its own names.
        private: Only calls that name it reach it, as `ID/MODEL`, and queues that do; others find no model
            of it.
        timeout_ms: Longest time for a whole call in milliseconds, 1,000 to 3,600,000 (an hour). Default:
            600,000 (ten minutes).
    """
    return Call(
        "POST",
        "/v1/providers",
        ProviderAnswer,
        body=present(
            {
                "api_key": api_key,
                "base_url": base_url,
                "config": config,
                "headers": headers,
                "id": id,
                "kind": kind,
                "limits": limits,
                "models": models,
                "private": private,
                "timeout_ms": timeout_ms,
            }
        ),
    )


def provider(id: str) -> Call[ProviderAnswer]:
    """One provider.

    Args:
        id: The provider's id
    """
    return Call("GET", path("/v1/providers/{}", id), ProviderAnswer, idempotent=True)


def change_provider(id: str, changes: Mapping[str, Any]) -> Call[ProviderAnswer]:
    """Changes the given fields of a provider, and removes those that are `null` (JSON Merge Patch, RFC 7396).

    Args:
        id: The provider's id
        changes: Fields and their new values.
    """
    return Call("PATCH", path("/v1/providers/{}", id), ProviderAnswer, body=changes, idempotent=True)


def delete_provider(id: str) -> Call[None]:
    """Removes a provider, with its limits and its places in routes. Calls that are under way end as they would.

    Args:
        id: The provider's id
    """
    return Call("DELETE", path("/v1/providers/{}", id), type(None))


def routes() -> Call[RouteList]:
    """All routes to providers."""
    return Call("GET", "/v1/routes", RouteList, idempotent=True)


def route(name: str) -> Call[RouteDocument]:
    """One route.

    Args:
        name: The route's name
    """
    return Call("GET", path("/v1/routes/{}", name), RouteDocument, idempotent=True)


def put_route(
    name: str,
    providers: Sequence[RouteProviderDocument],
    *,
    attempts: Optional[int] = None,
    cache: Optional[bool] = None,
    deadline_ms: Optional[int] = None,
    deduplication: Optional[bool] = None,
    hedge: Optional[bool] = None,
    jitter: Optional[RouteJitter] = None,
    larger_model: Optional[str] = None,
    models: Optional[Sequence[str]] = None,
    on_limit: Optional[RouteOnLimit] = None,
    strategy: Optional[RouteStrategy] = None,
) -> Call[RouteDocument]:
    """Creates or replaces a route.

    Args:
        name: The route's name
        providers: Its providers.
        attempts: The most attempts for a call, 1 to 10. Default: 4.
        cache: `false`: no answers of before are given, and none are kept. Default: as `llm.cache` of the
            node's configuration says.
        deadline_ms: Longest time for a call with all its attempts and waits, in milliseconds, 100 to
            3,600,000. Default: the `timeout_ms` of all its providers together.
        deduplication: `false`: identical calls at the same time are made each for itself. Default: as
            `llm.deduplication` of the node's configuration says.
        hedge: Make a call a second time, at the next provider if there is one, when it takes longer than
            95 of 100 do. The first answer counts. Only calls whose answers may be kept, while the cluster
            is in normal mode, and one of twenty at most: both are paid for.
        jitter: Random part of the pauses between attempts.
        larger_model: The model for calls that do not fit into the context window of the one that they ask
            for. Default: they are answered with the provider's error.
        models: Names of the models that it serves. Default: all of its providers'.
        on_limit: Reaction to a limit that has no units left.
        strategy: Order in which the providers are tried.
    """
    return Call(
        "PUT",
        path("/v1/routes/{}", name),
        RouteDocument,
        body=present(
            {
                "attempts": attempts,
                "cache": cache,
                "deadline_ms": deadline_ms,
                "deduplication": deduplication,
                "hedge": hedge,
                "jitter": jitter,
                "larger_model": larger_model,
                "models": models,
                "on_limit": on_limit,
                "providers": providers,
                "strategy": strategy,
            }
        ),
        idempotent=True,
    )


def delete_route(name: str) -> Call[None]:
    """Removes a route.

    Args:
        name: The route's name
    """
    return Call("DELETE", path("/v1/routes/{}", name), type(None))


def call_llm(
    request: Mapping[str, Any],
    route: str,
    *,
    cache: Optional[LlmCacheWishes] = None,
    context: Optional[str] = None,
    context_tags: Optional[Sequence[str]] = None,
    deadline_ms: Optional[int] = None,
    idempotency_key: Optional[str] = None,
    kind: Optional[LlmCallKind] = None,
    priority: Optional[int] = None,
) -> Call[dict[str, Any]]:
    """Calls an AI provider. The answer is that of the provider, in OpenAI's form, with the headers
    `x-tollgate-provider`, `x-tollgate-attempts` and `x-tollgate-cache`.

    Args:
        request: The request to the provider, in OpenAI's form; `model` may be left out.
        route: A route, `route/model`, or a model that one route alone serves.
        cache: Wishes for answers that are kept.
        context: Context of the call, such as the function that makes it. Answers are kept apart for each.
        context_tags: Tags by which its answers can be invalidated.
        deadline_ms: Longest time for the call with all its attempts and waits, in milliseconds. Default:
            that of its route.
        idempotency_key: A call with a key is made once a day: asked again with the same key, it has the
            same answer.
        kind: Kind of the call. Default: by the fields of `request`, `input` being for vectors.
        priority: 1, the highest, to 5. While providers fail, the lowest are refused. Default: never
            refused for that.
    """
    return Call(
        "POST",
        "/v1/llm/call",
        dict[str, Any],
        body=present(
            {
                "cache": cache,
                "context": context,
                "context_tags": context_tags,
                "deadline_ms": deadline_ms,
                "idempotency_key": idempotency_key,
                "kind": kind,
                "priority": priority,
                "request": request,
                "route": route,
            }
        ),
        takes_ms=600_000,
    )


def llm_stats() -> Call[LlmStatsAnswer]:
    """Calls to AI providers at this node since it was started: their errors, their cost, and what was saved."""
    return Call("GET", "/v1/llm/stats", LlmStatsAnswer, idempotent=True)


def invalidate_llm_cache(*, context: Optional[str] = None, tag: Optional[str] = None) -> Call[None]:
    """Has no call get an answer of a provider that was kept before: none at all, or none of a context or with a tag.

    Args:
        context: Only answers to calls of this context
        tag: Only answers to calls with this tag
    """
    return Call("DELETE", "/v1/llm/cache", type(None), query=present({"context": context, "tag": tag}), idempotent=True)


def clean_up_llm() -> Call[LlmCleanupAnswer]:
    """Removes records of calls whose time is over. A node does that by itself every six hours."""
    return Call("POST", "/v1/llm/cleanup", LlmCleanupAnswer, idempotent=True)


def queues() -> Call[QueueList]:
    """All queues, in the order of their names."""
    return Call("GET", "/v1/queues", QueueList, idempotent=True)


def create_queue(
    *,
    attempts: Optional[int] = None,
    keep_results_hours: Optional[int] = None,
    metadata: Optional[Mapping[str, Any]] = None,
    model: Optional[str] = None,
    name: Optional[str] = None,
    on_limit: Optional[JobOnLimit] = None,
    priority: Optional[int] = None,
    providers: Optional[Sequence[str]] = None,
    quota: Optional[QueueQuota] = None,
    route: Optional[str] = None,
    weights: Optional[Mapping[str, int]] = None,
    workers: Optional[WorkerCount] = None,
) -> Call[QueueAnswer]:
    """Makes a queue, whose workers start within a second.

    Args:
        attempts: Most attempts of a message, 1 to 20. Default: 4.
        keep_results_hours: Hours for which results are kept after the end of their batch, up to 8760.
            Default: 168.
        metadata: Any object.
        model: Model of messages that name none.
        name: Name of a new queue: 1 to 64 characters of `A-Z a-z 0-9 _ . -`. It stays as it is.
        on_limit: Treatment of messages that meet a limit.
        priority: Priority of batches that name none, from 1, the highest, to 5. Default: 3.
        providers: Instead of a route: ids of up to 32 providers, of which the first is asked first, and
            the others where it fails or has no units left.
        quota: Most that a tenant may have open.
        route: Route of its calls. Default: each message's model finds its own.
        weights: Shares of tenants, 1 to 1000; 1 for one that is not named.
        workers: Number of workers. Default: one on each node.
    """
    return Call(
        "POST",
        "/v1/queues",
        QueueAnswer,
        body=present(
            {
                "attempts": attempts,
                "keep_results_hours": keep_results_hours,
                "metadata": metadata,
                "model": model,
                "name": name,
                "on_limit": on_limit,
                "priority": priority,
                "providers": providers,
                "quota": quota,
                "route": route,
                "weights": weights,
                "workers": workers,
            }
        ),
    )


def queue(queue: str) -> Call[QueueAnswer]:
    """A queue.

    Args:
        queue: Its name
    """
    return Call("GET", path("/v1/queues/{}", queue), QueueAnswer, idempotent=True)


def change_queue(
    queue: str,
    *,
    attempts: Optional[int] = None,
    keep_results_hours: Optional[int] = None,
    metadata: Optional[Mapping[str, Any]] = None,
    model: Optional[str] = None,
    name: Optional[str] = None,
    on_limit: Optional[JobOnLimit] = None,
    priority: Optional[int] = None,
    providers: Optional[Sequence[str]] = None,
    quota: Optional[QueueQuota] = None,
    route: Optional[str] = None,
    weights: Optional[Mapping[str, int]] = None,
    workers: Optional[WorkerCount] = None,
) -> Call[QueueAnswer]:
    """Changes settings of a queue. Those that are left out stay as they are.

    Args:
        queue: Its name
        attempts: Most attempts of a message, 1 to 20. Default: 4.
        keep_results_hours: Hours for which results are kept after the end of their batch, up to 8760.
            Default: 168.
        metadata: Any object.
        model: Model of messages that name none.
        name: Name of a new queue: 1 to 64 characters of `A-Z a-z 0-9 _ . -`. It stays as it is.
        on_limit: Treatment of messages that meet a limit.
        priority: Priority of batches that name none, from 1, the highest, to 5. Default: 3.
        providers: Instead of a route: ids of up to 32 providers, of which the first is asked first, and
            the others where it fails or has no units left.
        quota: Most that a tenant may have open.
        route: Route of its calls. Default: each message's model finds its own.
        weights: Shares of tenants, 1 to 1000; 1 for one that is not named.
        workers: Number of workers. Default: one on each node.
    """
    return Call(
        "PATCH",
        path("/v1/queues/{}", queue),
        QueueAnswer,
        body=present(
            {
                "attempts": attempts,
                "keep_results_hours": keep_results_hours,
                "metadata": metadata,
                "model": model,
                "name": name,
                "on_limit": on_limit,
                "priority": priority,
                "providers": providers,
                "quota": quota,
                "route": route,
                "weights": weights,
                "workers": workers,
            }
        ),
        idempotent=True,
    )


def delete_queue(queue: str) -> Call[None]:
    """Removes a queue that has nothing to run. Its batches can still be read, and calls of cancelled ones may end.

    Args:
        queue: Its name
    """
    return Call("DELETE", path("/v1/queues/{}", queue), type(None))


def pause_queue(queue: str) -> Call[QueueAnswer]:
    """Pauses a queue: it takes messages, and runs none.

    Args:
        queue: Its name
    """
    return Call("POST", path("/v1/queues/{}/pause", queue), QueueAnswer, idempotent=True)


def resume_queue(queue: str) -> Call[QueueAnswer]:
    """Has a queue run again that was paused or drained.

    Args:
        queue: Its name
    """
    return Call("POST", path("/v1/queues/{}/resume", queue), QueueAnswer, idempotent=True)


def drain_queue(queue: str) -> Call[QueueAnswer]:
    """Drains a queue: it takes no messages, and runs those that it has.

    Args:
        queue: Its name
    """
    return Call("POST", path("/v1/queues/{}/drain", queue), QueueAnswer, idempotent=True)


def clear_queue(queue: str) -> Call[Cleared]:
    """Cancels all batches of a queue that have not ended.

    Args:
        queue: Its name
    """
    return Call("POST", path("/v1/queues/{}/clear", queue), Cleared)


def dead_messages(queue: str, *, after: Optional[str] = None, limit: Optional[int] = None) -> Call[MessageList]:
    """Failed messages of a queue, in the order of their batches.

    Args:
        queue: Name of the queue
        after: Id of the message behind which to begin
        limit: The most messages, up to 1000; 100 if it is left out
    """
    return Call(
        "GET",
        path("/v1/queues/{}/dead", queue),
        MessageList,
        query=present({"after": after, "limit": limit}),
        idempotent=True,
    )


def redrive_messages(
    queue: str, *, batch: Optional[str] = None, class_: Optional[str] = None, messages: Optional[Sequence[str]] = None
) -> Call[RedriveAnswer]:
    """Runs failed messages of a queue again: all of them, or those that the body selects.

    Args:
        queue: Name of the queue
        batch: Those of this batch.
        class_: Those with this class of failure.
        messages: These, by their ids, up to 1,000.
    """
    return Call(
        "POST",
        path("/v1/queues/{}/dead/redrive", queue),
        RedriveAnswer,
        body=present({"batch": batch, "class": class_, "messages": messages}),
    )


def workers(queue: str) -> Call[WorkerList]:
    """The workers of a queue on all nodes.

    Args:
        queue: Name of the queue
    """
    return Call("GET", path("/v1/queues/{}/workers", queue), WorkerList, idempotent=True)


def scale_workers(queue: str, *, per_node: Optional[int] = None, total: Optional[int] = None) -> Call[WorkerList]:
    """Sets the number of a queue's workers, which start or end within seconds. Those that end finish their calls.

    Args:
        queue: Name of the queue
        per_node: So many on each node.
        total: So many in the cluster.
    """
    return Call(
        "PUT",
        path("/v1/queues/{}/workers", queue),
        WorkerList,
        body=present({"per_node": per_node, "total": total}),
        idempotent=True,
    )


def submit_message(
    queue: str,
    *,
    body: Optional[Mapping[str, Any]] = None,
    custom_id: Optional[str] = None,
    key: Optional[str] = None,
    model: Optional[str] = None,
    not_before: Optional[str] = None,
    priority: Optional[int] = None,
    prompt: Optional[str] = None,
    supportive_variable: Optional[Any] = None,
    system_prompt: Optional[str] = None,
    url: Optional[str] = None,
    wait_ms: Optional[int] = None,
    idempotency_key: Optional[str] = None,
) -> Call[MessageAnswer]:
    """Submits one message, which survives any crash from the answer on, and waits for its result if that is asked
    for.

    Args:
        queue: Name of the queue
        body: Request in the form of `url`, instead of `prompt`.
        custom_id: Id that the client knows it by; unique in its batch.
        key: Messages of one key are run one after the other, in their order.
        model: Model; default: that of the queue.
        not_before: Time before which it is not run: RFC 3339.
        priority: 1, the highest, to 5. Default: that of the batch.
        prompt: Text to ask.
        supportive_variable: Any value, which comes back with the result.
        system_prompt: How the model is to answer `prompt`.
        url: Path of a provider's API that takes `body`. Default: `/v1/chat/completions`.
        wait_ms: Milliseconds for which the answer waits for the result, up to ten minutes.
        idempotency_key: Key by which a node recognises a retry.
    """
    return Call(
        "POST",
        path("/v1/queues/{}/messages", queue),
        MessageAnswer,
        body=present(
            {
                "body": body,
                "custom_id": custom_id,
                "key": key,
                "model": model,
                "not_before": not_before,
                "priority": priority,
                "prompt": prompt,
                "supportive_variable": supportive_variable,
                "system_prompt": system_prompt,
                "url": url,
                "wait_ms": wait_ms,
            }
        ),
        idempotency_key=idempotency_key,
        idempotent=idempotency_key is not None,
    )


def submit_batch(
    queue: str,
    *,
    expires_in: Optional[int] = None,
    messages: Optional[Sequence[JobMessage]] = None,
    metadata: Optional[Mapping[str, Any]] = None,
    not_before: Optional[str] = None,
    priority: Optional[int] = None,
    webhook: Optional[BatchWebhook] = None,
    idempotency_key: Optional[str] = None,
) -> Call[BatchAnswer]:
    """Submits a batch of up to 50,000 messages and 200 MiB, which survives any crash from the answer on.

    Args:
        queue: Name of the queue
        expires_in: Seconds after which messages that wait expire, up to 30 days. Default: never.
        messages: The messages, up to 50,000: texts to ask, or objects.
        metadata: Any object.
        not_before: Time before which no message is run: RFC 3339.
        priority: Priority of messages that name none, from 1, the highest, to 5. Default: that of the
            queue.
        webhook: Receiver of the news that the batch has ended.
        idempotency_key: Key by which a node recognises a retry.
    """
    return Call(
        "POST",
        path("/v1/queues/{}/batches", queue),
        BatchAnswer,
        body=present(
            {
                "expires_in": expires_in,
                "messages": messages,
                "metadata": metadata,
                "not_before": not_before,
                "priority": priority,
                "webhook": webhook,
            }
        ),
        idempotency_key=idempotency_key,
        idempotent=idempotency_key is not None,
    )


def batches(*, after: Optional[str] = None, limit: Optional[int] = None) -> Call[BatchList]:
    """Batches of all queues, the latest first.

    Args:
        after: Id of the batch behind which to begin
        limit: The most batches, up to 1000; 100 if it is left out
    """
    return Call("GET", "/v1/batches", BatchList, query=present({"after": after, "limit": limit}), idempotent=True)


def batch(batch: str) -> Call[BatchAnswer]:
    """A batch, and how far it is.

    Args:
        batch: Its id
    """
    return Call("GET", path("/v1/batches/{}", batch), BatchAnswer, idempotent=True)


def delete_batch(batch: str) -> Call[None]:
    """Removes a batch that is over, with its results.

    Args:
        batch: Its id
    """
    return Call("DELETE", path("/v1/batches/{}", batch), type(None))


def cancel_batch(batch: str) -> Call[BatchAnswer]:
    """Cancels a batch: messages that wait are not run, and those that workers have may end.

    Args:
        batch: Its id
    """
    return Call("POST", path("/v1/batches/{}/cancel", batch), BatchAnswer, idempotent=True)


def retry_batch(batch: str) -> Call[BatchAnswer]:
    """Runs the failed messages of a batch again.

    Args:
        batch: Its id
    """
    return Call("POST", path("/v1/batches/{}/retry_failed", batch), BatchAnswer)


def batch_messages(
    batch: str, *, state: Optional[str] = None, after: Optional[str] = None, limit: Optional[int] = None
) -> Call[MessageList]:
    """Messages of a batch in its order, with their results.

    Args:
        batch: Its id
        state: Only those of this status, such as `failed`
        after: Id of the message behind which to begin
        limit: The most messages, up to 1000; 100 if it is left out
    """
    return Call(
        "GET",
        path("/v1/batches/{}/messages", batch),
        MessageList,
        query=present({"state": state, "after": after, "limit": limit}),
        idempotent=True,
    )


def batch_results(batch: str) -> Call[ResultList]:
    """The results of a batch in its order, as far as there are any.

    Args:
        batch: Its id
    """
    return Call("GET", path("/v1/batches/{}/results", batch), ResultList, idempotent=True)


def export_batch_results(batch: str, *, format: Optional[str] = None) -> Call[str]:
    """The results of a batch in its order, as far as there are any.

    Args:
        batch: Its id
        format: `json` (default), `jsonl` or `csv`
    """
    return Call("GET", path("/v1/batches/{}/results", batch), str, query=present({"format": format}), idempotent=True)


def message(message: str) -> Call[MessageAnswer]:
    """A message, and its result as soon as there is one.

    Args:
        message: Its id
    """
    return Call("GET", path("/v1/messages/{}", message), MessageAnswer, idempotent=True)


def cancel_message(message: str) -> Call[MessageAnswer]:
    """Cancels a message, also one that a worker has: its answer will not count.

    Args:
        message: Its id
    """
    return Call("DELETE", path("/v1/messages/{}", message), MessageAnswer, idempotent=True)


def worker(worker: str) -> Call[WorkerAnswer]:
    """A worker.

    Args:
        worker: Its id
    """
    return Call("GET", path("/v1/workers/{}", worker), WorkerAnswer, idempotent=True)


def dismiss_worker(worker: str) -> Call[None]:
    """Has a worker end when its calls have, and its queue have one less.

    Args:
        worker: Its id
    """
    return Call("DELETE", path("/v1/workers/{}", worker), type(None))


def worker_logs(worker: str) -> Call[WorkerLog]:
    """Log of a worker, kept until an hour after its end: each failure, and the number of messages answered.

    Args:
        worker: Its id
    """
    return Call("GET", path("/v1/workers/{}/logs", worker), WorkerLog, idempotent=True)


def webhook_secret() -> Call[WebhookSecretAnswer]:
    """The cluster's own secret, which signs news whose webhook has none of its own, as Standard Webhooks 1.0 has it."""
    return Call("GET", "/v1/webhooks/secret", WebhookSecretAnswer, idempotent=True)


def rotate_secrets() -> Call[RotationAnswer]:
    """Encrypts all keys of providers by the first master key of this node. When it is done, the second is of no more
    use.
    """
    return Call("POST", "/v1/secrets/rotate", RotationAnswer, idempotent=True)


def import_redis(
    *,
    dry_run: Optional[bool] = None,
    fix_tz: Optional[bool] = None,
    keys: Optional[Sequence[str]] = None,
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    prefix: Optional[str] = None,
) -> Call[RedisImportAnswer]:
    """Charges what older limiters have counted in Redis to the buckets of the same requests. Whatever is charged
    already is not charged again.

    Args:
        dry_run: True to look only, and charge nothing.
        fix_tz: True to count requests whose times are hours off, because of a wrong time zone, as if they
            were right.
        keys: Patterns of the keys of counters and tokens, such as `rate_limit:{user}:{window}`: the names
            in braces are those of labels. The number behind `{window}` is that of the window that was
            counted in; without it, a key holds the units that are left.
        labels: Labels that the requests had beside those in their keys.
        prefix: Prefix of the requests.
    """
    return Call(
        "POST",
        "/v1/redis/import",
        RedisImportAnswer,
        body=present({"dry_run": dry_run, "fix_tz": fix_tz, "keys": keys, "labels": labels, "prefix": prefix}),
        idempotent=True,
        takes_ms=60_000,
    )


def health() -> Call[Health]:
    """True if the node can serve, and how each part of it stands."""
    return Call("GET", "/health", Health, idempotent=True, also=503)


def ready() -> Call[bool]:
    """True if every shard has a leader, the limits are loaded, and the disk has not failed."""
    return Call("GET", "/ready", bool, idempotent=True, also=503)


def metrics() -> Call[str]:
    """The metrics, as Prometheus reads them. As long with ten million buckets as with ten."""
    return Call("GET", "/metrics", str, idempotent=True)
