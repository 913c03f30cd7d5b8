"""Calls the node at the URL in the first argument with redis-py."""

import sys
from typing import Any

import redis

for protocol in (2, 3):
    client: Any = redis.Redis.from_url(sys.argv[1], protocol=protocol, db=protocol, client_name="shop")
    key = f"user{protocol}"
    assert client.ping()
    assert client.info()["loading"] == 0
    assert "increx" in client.command()
    assert client.execute_command("CL.THROTTLE", key, 15, 1, 9000)[:4] == [0, 16, 15, -1]

    for transaction in (True, False):
        pipeline = client.pipeline(transaction=transaction)
        for _ in range(3):
            pipeline.execute_command("INCREX", f"{key}{transaction}", "UBOUND", 2, "EX", 9000, "ENX")
        counter = f"{key}{transaction}"
        pipeline.get(counter).exists(counter).unlink(counter).get(counter).pttl(counter)
        assert pipeline.execute() == [[1, 1], [2, 1], [2, 0], b"2", 1, 1, None, -2]

        pipeline.set(counter, 0, ex=9000, nx=True).incr(counter, 2).expire(counter, 9, nx=True).mget(counter, "missing")
        assert pipeline.execute() == [True, 2, False, [b"2", None]]

    *_, reservation = client.execute_command("TG.RESERVE", "chat", "COST", 8, "LABEL", "user", key)
    assert client.execute_command("TG.RESERVE", "chat", "COST", 8, "LABEL", "user", key)[5] is None
    assert client.execute_command("TG.SETTLE", reservation, 3) == [8, 3, 5, 0]

    try:
        redis.Redis.from_url(sys.argv[1].replace("@", "x@"), protocol=protocol).ping()
    except redis.AuthenticationError:
        continue
    sys.exit("a wrong token was accepted")
