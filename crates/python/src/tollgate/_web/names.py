"""Names the rates of a route by what they count, and by period and algorithm. No I/O.

A node selects a bucket by the name, the label and the unit of an inline limit. All three derive from one name, which
therefore depends neither on the rate, nor on the order in which limits are written, nor on limits of another kind.
"""

from __future__ import annotations

import inspect
from typing import Any

from tollgate._limit_validation import UNIT_MS, length_ms
from tollgate._matching import key_kind
from tollgate._web.callbacks import digest
from tollgate.models import LimitDocument

#: Maximum length of a name. A label has 64 characters, which include `bucket.` and a digest of `by`.
MAX_NAME = 48
_ALGORITHMS = {"sliding_window": "", "token_bucket": ".bucket", "leaky_bucket": ".leaky", "fixed_window": ".fixed"}


def kind_of(rate: LimitDocument) -> str:
    """The end of a rate's name, such as `.1h` or `.fixed.1d`. It changes only if a node selects another bucket."""
    suffix = f".{digest(rate.name, 8)}" if rate.name else ""
    suffix += f".by-{digest(repr(sorted(rate.by)), 4)}" if rate.by else ""
    if rate.algorithm == "concurrency":
        return f".permits{suffix}"
    return f"{_ALGORITHMS[key_kind(rate)]}.{_period(rate)}{suffix}"


def _period(rate: LimitDocument) -> str:
    """The period in its largest unit, so that `60m` and `1h` are the same."""
    if rate.calendar:
        return f"{rate.per}-calendar"
    length = length_ms("per", rate.per or "1m")
    return next(f"{length // unit_ms}{unit}" for unit, unit_ms in UNIT_MS.items() if length % unit_ms == 0)


def numbered(name: str, index: int) -> str:
    """Returns `limit`, `limit-2`, `limit-3` and so on."""
    return f"{name}-{index + 1}" if index else name


def fitted(name: str, length: int = MAX_NAME) -> str:
    """Replaces the end of a long name by a digest."""
    return name if len(name) <= length else f"{name[: length - 9]}.{digest(name, 8)}"


def quota_of(rate: LimitDocument) -> int:
    """The number of units per period. It orders only rates that are otherwise alike."""
    return int(rate.rate or rate.requests_per_minute or rate.burst_limit or 0)


def description_of(function: Any) -> str:
    """Describes a function in the same way in every process, wherever it stands in its file."""
    if function is None:
        return ""
    function = inspect.unwrap(getattr(function, "func", function))
    name = str(getattr(function, "__qualname__", type(function).__qualname__))
    if not (inspect.isfunction(function) and name.endswith("<lambda>")):
        return name
    code = function.__code__
    return repr((code.co_names, [each for each in code.co_consts if isinstance(each, str)]))
