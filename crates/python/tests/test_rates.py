"""The spellings of a limit."""

from __future__ import annotations

import itertools
from datetime import timedelta
from typing import Any

import limits
import pytest

from tollgate._limit_validation import InvalidLimit, length_ms
from tollgate._rates import parse_limits
from tollgate.models import LimitDocument


def test_strings_mean_the_same_as_in_the_limits_package() -> None:
    words = ["second", "Minutes", "HOUR", "days", "month", "year"]
    tails = ["", " ", ";1/day", " , 1/day", "|1/day", ":;1/day"]
    for parts in itertools.product(["0", " 05"], ["/", " / ", "per", " PER "], ["", "0", "2 "], words, tails):
        text = "".join(parts)
        expected = [(item.amount, item.get_expiry() * 1000) for item in limits.parse_many(text)]
        assert [(limit.rate, length_ms("per", limit.per)) for limit in parse_limits(text)] == expected, text


def test_a_list_mixes_all_forms_and_keeps_names() -> None:
    named = LimitDocument(name="own", rate=1, per="1s")
    windows = [LimitDocument(algorithm="sliding_window", rate=3, per=per) for per in ("1h", "1s", "1m")]
    assert parse_limits([60, "3/h; 3/s; 3/min", named]) == [LimitDocument(requests_per_minute=60), *windows, named]


@pytest.mark.parametrize(
    ("per", "expected"), [("minute", "1m"), ("2 Hours", "2h"), (timedelta(days=1), "1d"), (0.1, "100ms"), (60, 60)]
)
def test_periods_are_normalised(per: object, expected: object) -> None:
    assert parse_limits({"rate": 1, "per": per})[0].per == expected


@pytest.mark.parametrize(
    ("figures", "field"),
    [
        *((text, "rate") for text in ("", "5", "5/fortnight", "-1/s", "1.5/s", "5/s 6/m")),
        *((figures, "limit") for figures in (None, (), 1.5, b"5/s")),
        (True, "requests_per_minute"),
        ({"rate": 1, "per": timedelta(0)}, "per"),
        ({"rate": 1, "per": "1s", "burst": 2}, "burst"),
    ],
)
def test_an_error_names_the_field(figures: Any, field: str) -> None:
    with pytest.raises(InvalidLimit) as raised:
        parse_limits(figures)
    assert raised.value.field == field
