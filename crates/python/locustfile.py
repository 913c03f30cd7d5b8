"""Locust load test with sustained traffic and bursts.

    locust --headless --users 50 --spawn-rate 50 --run-time 10s

It targets the node at TOLLGATE_URL or `--host`. A 429 response does not count as a failure.
"""

from __future__ import annotations

import os
import random

from locust import FastHttpUser, constant, task

USERS = 10_000
TIERS = ("basic", "pro", "enterprise")


class Client(FastHttpUser):
    """A service that checks the rate limits of its users."""

    abstract = True
    host = os.environ.get("TOLLGATE_URL", "http://127.0.0.1:8080")
    default_headers = (
        {"authorization": f"Bearer {os.environ['TOLLGATE_TOKEN']}"} if "TOLLGATE_TOKEN" in os.environ else {}
    )

    def acquire(self, user: int) -> None:
        """Sends one acquire request for a user."""
        labels = {"user": str(user), "tier": TIERS[user % len(TIERS)]}
        request = {"endpoint": "users", "labels": labels}
        with self.client.post("/v1/acquire", json=request, catch_response=True) as answer:
            if answer.status_code == 429:
                answer.success()


class SustainedTraffic(Client):
    """Steady traffic spread across many users."""

    weight = 9
    wait_time = constant(0.01)

    @task
    def request(self) -> None:
        """Sends a request for a random user."""
        self.acquire(random.randrange(USERS))


class Bursts(Client):
    """Bursts of 100 requests from a single user."""

    wait_time = constant(1)

    @task
    def burst(self) -> None:
        """Sends a burst that exceeds every tier except the highest."""
        user = random.randrange(USERS)
        for _ in range(100):
            self.acquire(user)
