"""The pytest plugin. pytest loads it in every project, so it imports the package only when a test uses the fixture."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tollgate.testing import Clock


@pytest.fixture
def tollgate_clock() -> Iterator[Clock]:
    """Decides the calls of all Tollgate clients in memory, with full buckets and a clock that the test moves."""
    from tollgate._memory.registry import registry
    from tollgate.testing import Clock

    with registry.capture() as clock:
        yield Clock(clock)
