"""Tests the parser of `Retry-After`."""

from __future__ import annotations

from datetime import datetime, timezone

import pytest

from tollgate._retry_after import retry_after_seconds


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        *(("7", 7), (" 1.5 ", 1.5), (3, 3), ("-1", 0), ("604800", 604_800)),
        *(("Mon, 01 Jan 2024 00:01:00 GMT", 60), ("Mon Jan  1 00:00:30 2024", 30)),
        ("Sun, 31 Dec 2023 00:00:00 GMT", 0),
        *((value, None) for value in (None, "", "soon", "nan", "inf", "Mon, 41 Jan 2024 00:00:00 GMT")),
    ],
)
def test_seconds_and_dates_become_a_delay(value: object, seconds: float | None) -> None:
    assert retry_after_seconds(value, datetime(2024, 1, 1, tzinfo=timezone.utc)) == seconds
