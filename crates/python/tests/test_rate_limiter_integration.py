"""Tests that usage recorded through the legacy limiter interfaces survives restarts."""

from __future__ import annotations

import asyncio
from pathlib import Path

from processes import PATIENCE, Node, running

from tollgate import BaseRateLimiter, RateLimiter


def test_state_is_kept_across_calls_limiters_and_event_loops(endpoint: str) -> None:
    def acquire() -> bool:
        return asyncio.run(RateLimiter(requests_per_minute=3, timeout=PATIENCE).acquire(endpoint))

    assert [acquire() for _ in range(4)] == [True, True, True, False]


def test_state_is_kept_over_a_restart_of_the_node(tmp_path: Path) -> None:
    # An hour for each token, so that none comes back while the node restarts.
    def acquire(node: Node) -> bool:
        limiter = BaseRateLimiter(requests_per_minute=1, burst_limit=1, nodes=node.url, timeout=PATIENCE)
        return asyncio.run(limiter.acquire("users"))

    with running([Node(tmp_path)]) as (node,):
        assert acquire(node)
        node.stop()
    with running([Node(tmp_path)]) as (node,):
        assert not acquire(node)
