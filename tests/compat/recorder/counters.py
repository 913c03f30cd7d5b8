"""Writes the plain counters of Redis clients and of the HTTP API, and raises the alert for a rejected command."""

from __future__ import annotations

from typing import Any

import resp
from clusters import Node
from processes import expect, wait_until

HALF_A_DAY_S = 43_200

#: The value of each round's counter `integer`. The tests look for its bytes in snapshots and logs.
MARKS = {"early": 1_111_111_111_111, "late": 2_222_222_222_222, "restored": 3_333_333_333_333}


def cases(name: str) -> list[tuple[int, str, list[str], str | None, bool]]:
    """The database, key and commands of each counter. Then its value when the data is opened, and if it expires."""
    script = "return(redis.call('INCRBY',KEYS[1],ARGV[1]))"
    return [
        (0, f"{name}-integer", [f"INCRBY KEY {MARKS[name]}"], str(MARKS[name]), False),
        (0, f"{name}-expiring", ["DECRBY KEY 7", f"EXPIRE KEY {HALF_A_DAY_S}"], "-7", True),
        (0, f"{name}-decimal", ["SET KEY 1.50"], "1.50", False),
        (0, f"{name}-expiring-decimal", [f"SET KEY -1.50e+3 EX {HALF_A_DAY_S}"], "-1.50e+3", True),
        (0, f"{name}-tagged:{{42}}", [f"EVAL {script} 1 KEY 5"], "5", False),
        (3, f"{name}-integer", ["INCR KEY"], "1", False),
        (0, f"{name}-deleted", ["INCR KEY", "DEL KEY"], None, False),
        (0, f"{name}-expired", ["SET KEY 1 EX 300"], None, False),
    ]


def http_counter(name: str, user: str) -> dict[str, Any]:
    """The fields that select a counter of the HTTP API."""
    return {"endpoint": "login", "labels": {"user": f"{name}-{user}"}}


def write(node: Node, name: str) -> None:
    """Writes integers and decimals, with and without an expiry."""
    with resp.connect(node.resp) as connection:
        for database, key, commands, _, _ in cases(name):
            for command in [f"SELECT {database}", *(command.replace(" KEY", f" {key}") for command in commands)]:
                reply = connection.call(command)
                expect(not reply[0].startswith("-"), f"{command}: {reply}")

    lasting = {**http_counter(name, "lasting"), "action": "add", "amount": 3}
    expiring = {**http_counter(name, "expiring"), "action": "add", "amount": 3, "ttl_ms": HALF_A_DAY_S * 1000}
    node.call("POST", "/v1/counters", {"operations": [lasting, expiring]})


def redis_counters(node: Node, names: list[str]) -> list[dict[str, Any]]:
    """The replies to `GET` and `TTL` for each counter. Fails unless they show what was written."""
    described = []
    with resp.connect(node.resp) as connection:
        for database, key, _, value, expires in [case for name in names for case in cases(name)]:
            connection.call(f"SELECT {database}")
            reply, ttl_s = connection.call(f"GET {key}")[0], int(connection.call(f"TTL {key}")[0][1:])
            expect(reply == f"${value or -1}" and (ttl_s > 0) == expires, f"{key} is {reply} with the TTL {ttl_s}")
            described.append({"database": database, "key": key, "value": value, "ttl_s": ttl_s})
    return described


def http_counters(node: Node, names: list[str]) -> list[dict[str, Any]]:
    """The operation that reads each counter, and its result. Fails unless that shows what was written."""
    described = []
    for name, user in [(name, user) for name in names for user in ["lasting", "expiring"]]:
        operation = {**http_counter(name, user), "action": "get"}
        result = node.call("POST", "/v1/counters", {"operations": [operation]})["results"][0]
        expect(result.get("count") == 3 and ("ttl_ms" in result) == (user == "expiring"), f"{operation}: {result}")
        described.append({"operation": operation, **result})
    return described


def reject_command(node: Node, name: str) -> dict[str, Any]:
    """Sends an unsupported command, and returns its alert once that fires."""
    with resp.connect(node.resp) as connection:
        connection.call(f"CLIENT SETNAME {name}-client")
        connection.call("SADD key member")

    def firing() -> list[dict[str, Any]]:
        alerts = node.call("GET", "/v1/alerts")["firing"]
        return [alert for alert in alerts if alert["labels"].get("client_name") == f"{name}-client"]

    wait_until("command_rejected fires", firing)
    return {key: firing()[0][key] for key in ["rule", "labels", "since_ms"]}
