"""Single-pass parser for the most common response: an allowed request, exactly as a node formats it.

It bypasses the JSON parser, and the constructors of frozen dataclasses, which make one call per field.
"""

from __future__ import annotations

import re
from typing import Optional

from tollgate.models import AcquireAnswer, LimitAnswer

_NUMBER = "([0-9]{1,20})"
_STATE = f'"remaining":{_NUMBER},"retry_after_ms":0,"reset_after_ms":{_NUMBER}'
# The name is printable ASCII without escapes. The last group is a comma if another limit follows.
_LIMIT = rf'\{{"name":"([ !#-\[\]-~]*)","allowed":true,"limit":{_NUMBER},{_STATE},"shard":{_NUMBER}\}}(?:\]\}}\Z|(,))'
_match_start = re.compile(
    rf"HTTP/1\.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {_NUMBER}\r\n"
    r"ratelimit-policy: ([ -~]+)\r\nratelimit: ([ -~]+)\r\n(?:strict-transport-security: [ -~]+\r\n|)date: [ -~]+\r\n"
    rf'\r\n(?=((?s:.*)))\{{"allowed":true,{_STATE},"degraded":false,"limits":\[{_LIMIT}'
).match
_match_next = re.compile(_LIMIT).match
_new, _set = object.__new__, object.__setattr__
_DEFAULT_LIMIT = {
    **vars(LimitAnswer(allowed=True, limit=0, name="", remaining=0, reset_after_ms=0, retry_after_ms=0, shard=0))
}
_DEFAULT_ANSWER = {
    **vars(AcquireAnswer(allowed=True, degraded=False, limits=[], remaining=0, reset_after_ms=0, retry_after_ms=0))
}


class _Constants(dict[str, int]):
    """Parses the numbers that recur in responses: lengths, capacities and shards. A lookup is faster than `int`."""

    MAX_SIZE = 1024

    def __missing__(self, digits: str) -> int:
        if len(self) >= self.MAX_SIZE:
            self.clear()
        number = self[digits] = int(digits)
        return number


_constants = _Constants()


def read_admission(data: bytes) -> Optional[AcquireAnswer]:
    """Returns the decision, or None unless `data` is exactly one response in the expected format."""
    match = _match_start(data.decode("latin-1"))
    if match is None:
        return None
    length, policy, quota, body, least, longest, name, capacity, remaining, reset, shard, comma = match.groups()
    if len(body) != _constants[length]:
        return None

    # The decision repeats the figures of one of its limits.
    limits, least_units, longest_ms = [], int(least), int(longest)
    while True:
        limit, fields = _new(LimitAnswer), _DEFAULT_LIMIT.copy()
        fields["name"], fields["limit"], fields["shard"] = name, _constants[capacity], _constants[shard]
        fields["remaining"] = least_units if remaining == least else int(remaining)
        fields["reset_after_ms"] = longest_ms if reset == longest else int(reset)
        _set(limit, "__dict__", fields)
        limits.append(limit)
        if comma is None:
            break
        match = _match_next(match.string, match.end())
        if match is None:
            return None
        name, capacity, remaining, reset, shard, comma = match.groups()

    answer, fields = _new(AcquireAnswer), _DEFAULT_ANSWER.copy()
    fields["headers"] = {"ratelimit": quota, "ratelimit-policy": policy}
    fields["remaining"], fields["reset_after_ms"], fields["limits"] = least_units, longest_ms, limits
    _set(answer, "__dict__", fields)
    return answer
