"""The calls that manage configured limits and their buckets."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tollgate._labels import label_text
from tollgate._matching import Request, algorithm_of, bucket_key
from tollgate._memory.clock import millis
from tollgate._memory.limiter import Limiter, Match
from tollgate._memory.rule import Rule
from tollgate._memory.validation import Body, check_scope, parse_rule, require
from tollgate.errors import Refused
from tollgate.models import Algorithm, BucketAnswer, LimitDocument, LimitList

#: Maximum number of configured limits, as in a cluster.
MAX_LIMITS = 10_000
#: The limits of a node without a configuration.
TIERS = [
    Rule.of(
        name, LimitDocument(name=name, match={"tier": name}, by=["user"], requests_per_minute=rate, burst_limit=burst)
    )
    for name, rate, burst in (("basic", 100, 20), ("pro", 500, 100), ("enterprise", 1000, 200))
]


class Definitions:
    """Serves `/v1/limits` and `/v1/buckets`."""

    def __init__(self, limiter: Limiter) -> None:
        self._limiter = limiter

    def listing(self) -> LimitList:
        """All limits, by name."""
        rules = (rule for _, rule in sorted(self._limiter.rules.items()))
        return LimitList([replace(rule.canonical(), source="file" if rule in TIERS else "api") for rule in rules])

    def find(self, name: str) -> Rule:
        """The limit of a name. Raises `Refused` if there is none."""
        if name not in self._limiter.rules:
            raise Refused(404, f'limit "{name}" not found')
        return self._limiter.rules[name]

    def put(self, name: str, fields: Body, now: int, *, is_edit: bool = True) -> LimitDocument:
        """Adds or replaces a limit."""
        old = self._limiter.rules.get(name)
        if old and is_edit:
            fields = _completed(fields, old)
        rule = parse_rule({**fields, "name": name})
        require(not rule.document.shared_strict, "shared_strict", "needs a Tollgate server with Redis, not memory://")
        self._check_replaces(rule)
        if old is None and len(self._limiter.rules) >= MAX_LIMITS:
            raise Refused(409, f"memory:// has reached its maximum of {MAX_LIMITS} limits")

        # Another order of the same labels would select other buckets.
        if old and set(old.document.by or ()) == set(rule.document.by or ()):
            rule = replace(rule, document=replace(rule.document, by=old.document.by))
        self._limiter.put(rule, now)
        return rule.canonical()

    def _check_replaces(self, rule: Rule) -> None:
        rules, pending = self._limiter.rules, list(rule.document.replaces or ())
        reached: set[str] = set()
        while pending:
            name = pending.pop()
            require(name != rule.name, "replaces", "forms a cycle, in which no limit would apply")
            if name in rules and name not in reached:
                reached.add(name)
                pending += rules[name].document.replaces or ()

        # The name of a limit that has been deleted since does not prevent an edit.
        known = rules[rule.name].document.replaces if rule.name in rules else None
        for name in rule.document.replaces or ():
            if name not in rules and name in (known or ()):
                continue
            require(name in rules, "replaces", f"there is no limit `{name}`: define it first")
            problem = f"`{name}` counts {rules[name].unit}, and this limit {rule.unit}: use the same `unit`"
            require(rules[name].unit == rule.unit, "replaces", problem)

    def delete(self, name: str) -> None:
        """Removes a limit."""
        self._limiter.delete(self.find(name).name)

    def bucket(self, name: str, query: Request, now: int) -> BucketAnswer:
        """The state of one bucket."""
        match, scope = self._select(name, query)
        status = self._limiter.check(match, now).status
        return BucketAnswer(
            name=name,
            limit=status.limit,
            used=self._limiter.used(match, now),
            credits=0,
            remaining=status.remaining,
            reset_after_ms=millis(status.reset),
            retry_after_ms=status.wait and millis(status.wait),
            **scope,
        )

    def reset_bucket(self, name: str, query: Request) -> None:
        """Clears the usage of one bucket."""
        self._limiter.reset(self._select(name, query)[0].key)

    def _select(self, name: str, query: Request) -> tuple[Match, dict[str, Any]]:
        rule = self.find(name).scaled(self._limiter.permille)
        by = [label.partition("/")[0] for label in rule.document.by or ()]
        labels = {label: str(label_text(value)) for label, value in query.items()}
        scope = {"prefix": "app" if "prefix" in by else labels.pop("prefix", "app"), "labels": labels}
        missing = [label for label in by if label not in labels]
        for label in labels:
            fix = f"replace the label `{label}` with `{missing[0]}`" if missing else f"remove the label `{label}`"
            require(label in by, label, f"limit {name} is keyed by: {', '.join(by) or 'no label'}; {fix}")
        check_scope(scope)
        return Match(rule, bucket_key(rule.document, {**scope, "endpoint": labels.get("endpoint")}), 0), scope


def _completed(fields: Body, old: Rule) -> Body:
    """An edit without `prefix`, `match` and `by` keeps what it omits, unless it is an edited copy of a response."""
    stored = {name.rstrip("_"): value for name, value in vars(old.document).items()}
    scope = {name: stored[name] for name in ("prefix", "match", "by")}
    is_copy = not any(scope.values()) and {"algorithm", "ttl", "consistency", "on_unavailable", "shadow"} <= {*fields}
    if is_copy or any(fields.get(name) not in (None, {}, []) for name in scope):
        return fields

    algorithm = fields.get("algorithm") or _edited_algorithm(fields, old)
    is_kept = dict.fromkeys(("rate", "per", "requests_per_minute"), False) | {
        # A burst that equals the rate follows it.
        "burst_limit": old.is_paced and algorithm in ("token_bucket", "leaky_bucket") and old.capacity != old.rate,
        "calendar": algorithm == "fixed_window",
        # For permits, `per` is another name of `ttl`.
        "ttl": old.is_of_permits and "per" not in fields if algorithm == "concurrency" else not old.is_of_permits,
    }
    kept = {name: value for name, value in stored.items() if value is not None and is_kept.get(name, True)}
    return {**kept, **fields, **scope, "algorithm": algorithm}


def _edited_algorithm(fields: Body, old: Rule) -> Algorithm:
    """As in a new limit, a burst makes a plain rate a token bucket, and a long period makes it a window."""
    if old.algorithm == "sliding_window" and "burst_limit" in fields:
        return "token_bucket"
    is_plain = old.capacity == old.rate and algorithm_of(LimitDocument(per=old.document.per)) == "token_bucket"
    if old.algorithm != "token_bucket" or not is_plain:
        return old.algorithm
    edit = parse_rule({**fields, "name": old.name})
    return old.algorithm if edit.is_ban else edit.algorithm
