"""Parses the `Retry-After` header (RFC 9110)."""

from __future__ import annotations

import math
from datetime import datetime, timezone
from email.utils import parsedate_to_datetime
from typing import Optional


def retry_after_seconds(value: object, now: Optional[datetime] = None) -> Optional[float]:
    """Converts a number of seconds or an HTTP date to a delay from `now`, which defaults to the current time.

    Returns None if the value is missing or malformed. A delay is never negative.
    """
    try:
        seconds = float(str(value))
    except ValueError:
        try:
            moment = parsedate_to_datetime(str(value))
        except (TypeError, ValueError):  # Python 3.9 raises TypeError
            return None
        moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
        seconds = (moment - (now or datetime.now(timezone.utc))).total_seconds()
    return max(seconds, 0.0) if math.isfinite(seconds) else None
