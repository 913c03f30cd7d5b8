"""Tests the blocking and asyncio clients against a real node."""

from __future__ import annotations

import asyncio

import pytest
from processes import Node

from tollgate import AsyncClient, Client, RateLimitExceeded, Refused
from tollgate.models import AcquireRequest, JobMessage, LimitDocument


def test_a_denied_answer_is_false_and_says_when_to_retry(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=2, per="1h")
    answers = [client.acquire(endpoint) for _ in range(3)]
    assert [bool(answer) for answer in answers] == [True, True, False]
    denied = answers[-1]
    assert [(limit.name, limit.allowed) for limit in denied.limits] == [(endpoint, False)]
    assert 0 < (denied.retry_after_ms or 0) <= 3_600_000
    assert denied.headers["ratelimit-policy"] == f'"{endpoint}";q=2;w=3600'
    assert int(denied.headers["retry-after"]) * 1000 >= (denied.retry_after_ms or 0)


def test_looking_takes_nothing(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=2, per="1h")
    assert [client.acquire(endpoint, cost=0).remaining for _ in range(3)] == [2, 2, 2]


@pytest.mark.parametrize(("actual", "left"), [(None, 5), (2, 8), (0, 10), (7, 3)])
def test_a_reservation_is_settled_at_the_end_of_its_block(
    client: Client, endpoint: str, actual: int | None, left: int
) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=10, per="1d")
    with client.reserve(endpoint, cost=5) as reservation:
        assert client.acquire(endpoint, cost=0).remaining == 5
        reservation.actual = actual
    assert client.acquire(endpoint, cost=0).remaining == left


def test_tokens_are_reserved_and_settled_beside_requests(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=1000, per="1d", unit="tokens")
    with client.reserve(endpoint, costs={"tokens": 600}) as reservation:
        reservation.actuals = {"tokens": 100}
    assert client.acquire(endpoint, costs={"tokens": 0}).limits[0].remaining == 900


def test_a_block_without_its_reservation_is_not_entered(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=1, per="1h")
    assert client.acquire(endpoint)
    with pytest.raises(RateLimitExceeded, match="retry in") as denied, client.reserve(endpoint):
        pytest.fail("the units were denied")
    assert not denied.value.answer


def test_a_permit_is_given_back_at_the_end_of_its_block(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, algorithm="concurrency", rate=1)
    for _ in range(3):
        with client.reserve(endpoint):
            assert not client.reserve(endpoint)


def test_a_permit_can_be_renewed_until_its_block_ends(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, algorithm="concurrency", rate=1, ttl="1h")
    with client.reserve(endpoint) as reservation:
        reservation.renew()
        assert not client.reserve(endpoint)
    with pytest.raises(Refused, match="released"):
        reservation.renew()


def test_several_inline_limits_are_charged_together_and_listed_by_window(client: Client, endpoint: str) -> None:
    limits = [LimitDocument(rate=10 - days, per=f"{days}d") for days in range(8, 0, -1)]
    answers = [client.acquire(endpoint, limits=limits) for _ in range(4)]
    assert [bool(answer) for answer in answers] == [True, True, False, False]
    assert [limit.remaining for limit in answers[-1].limits] == [7, 6, 5, 4, 3, 2, 1, 0]


def test_an_empty_list_is_no_outage(client: Client) -> None:
    assert list(client.acquire_many([]).results) == []


def test_many_requests_are_decided_independently(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=2, per="1h")
    answer = client.acquire_many([AcquireRequest(endpoint, cost=cost) for cost in (1, 2, 1, 9)])
    assert [(bool(result), result.status) for result in answer.results] == [
        (True, 200),
        (False, 429),
        (True, 200),
        (False, 422),
    ]


def test_a_batch_gets_what_fits_and_learns_from_reports(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=3, per="1h")
    batch = client.acquire_batch(endpoint, items=["a", "b", "c", "d"])
    assert batch.allowed_items == ["a", "b", "c"]
    assert batch.batch_id is not None
    assert client.report(batch.batch_id, 12.5, 3).batch_size >= 1


def test_refusals_name_the_field(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=1, per="1h")
    with pytest.raises(Refused, match="exceeds the capacity") as too_much:
        client.acquire(endpoint, cost=2)
    assert (too_much.value.status, too_much.value.field) == (422, "cost")
    with pytest.raises(Refused) as unknown:
        client.limit("there-is-none")
    assert unknown.value.status == 404


def test_names_are_encoded_and_never_lead_elsewhere(client: Client) -> None:
    with pytest.raises(Refused) as unknown:
        client.limit("a/b?c#d")
    assert unknown.value.status == 404
    for name in ("", ".", ".."):
        with pytest.raises(ValueError, match="is not a valid name"):
            client.limit(name)


def test_the_other_client_answers_alike(node: Node, endpoint: str) -> None:
    async def use() -> list[int | None]:
        async with AsyncClient(node.url) as client:
            await client.put_limit(endpoint, match={"endpoint": endpoint}, rate=5, per="1d")
            assert await client.acquire(endpoint)
            async with client.reserve(endpoint, cost=3) as reservation:
                reservation.actual = 1
            reserved = await client.reserve(endpoint, cost=3)
            assert reserved
            with pytest.raises(RateLimitExceeded):
                async with client.reserve(endpoint):
                    pytest.fail("the units were denied")
            return [(await client.acquire(endpoint, cost=0)).remaining]

    assert asyncio.run(use()) == [0]


def test_every_part_of_the_api_answers(client: Client) -> None:
    assert client.ready() is True
    assert client.health().status == "ok"
    assert client.cluster().nodes[0].alive
    assert client.stats().windows.last_1m.denied >= 0
    assert "rate_limiter_tokens_consumed" in client.metrics()
    assert client.mode().mode == "normal"
    assert client.alerts().firing == []
    assert client.routes().routes == []


def test_a_batch_of_messages_can_be_submitted_and_repeated(client: Client) -> None:
    client.add_provider("openai_compatible", id="nowhere", base_url="http://127.0.0.1:1/v1")
    client.create_queue(name="letters", providers=["nowhere"], model="any")
    client.pause_queue("letters")
    submitted = [
        client.submit_batch("letters", messages=[JobMessage(prompt="Hi")], idempotency_key="one") for _ in range(2)
    ]
    assert submitted[0].id == submitted[1].id
    assert submitted[0].request_count == 1
    assert client.cancel_batch(submitted[0].id).cancelled == 1
    assert [result.status for result in client.batch_results(submitted[0].id).results] == ["cancelled"]
    assert client.export_batch_results(submitted[0].id, format="csv").count("cancelled") == 1
