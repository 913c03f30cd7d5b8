"""Records a session of a Redis client that uses every command."""

from __future__ import annotations

import hashlib
import json
import re
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from archives import write_compressed
from processes import TIMEOUT_S, Binary, expect, free_address, wait_until

#: The periods are so long that the duration of the session is a negligible part of every time in a reply.
LIMITS = {
    "chat": {"match": {"endpoint": "chat"}, "by": ["user"], "rate": 10, "per": "100d"},
    "tokens": {"match": {"endpoint": "chat"}, "by": ["user"], "rate": 1000, "per": "100d", "unit": "tokens"},
    "permits": {"match": {"endpoint": "permits"}, "algorithm": "concurrency", "burst_limit": 1, "ttl": "7d"},
    "ban": {"match": {"endpoint": "ban"}, "requests_per_minute": 0},
}
TOKEN = {"name": "client", "scopes": ["acquire"], "prefixes": ["app", "shop"]}


@dataclass(frozen=True)
class Step:
    """A command, whose words are separated by spaces. `<name>` stands for a variable."""

    command: str
    #: The elements of the reply that differ between runs, by index, each with the variable that it sets.
    varying: dict[int, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Connection:
    """A connection to the Redis protocol listener."""

    socket: socket.socket
    replies: BinaryIO

    def call(self, command: str) -> list[str]:
        """Returns the elements of the reply in wire order, each with its type marker: `["*2", ":1", "$text"]`."""
        words = command.split(" ")
        self.socket.sendall((f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode())
        return list(self._elements())

    def _elements(self) -> Iterator[str]:
        line = self.replies.readline().decode().removesuffix("\r\n")
        if line[0] == "$" and line != "$-1":
            yield "$" + self.replies.read(int(line[1:]) + 2)[:-2].decode()
            return
        yield line
        if line[0] in "*%":
            for _ in range(int(line[1:]) * (2 if line[0] == "%" else 1)):
                yield from self._elements()


@contextmanager
def connect(address: str) -> Iterator[Connection]:
    """Connects to a host and port."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as stream, stream.makefile("rb") as replies:
        yield Connection(stream, replies)


def steps(*commands: str) -> list[Step]:
    """Commands whose replies are the same in every run."""
    return [Step(command) for command in commands]


def connection_commands() -> list[Step]:
    """Authentication, and what client libraries and tools send when they connect."""
    return [
        *steps("TG.ACQUIRE chat", "AUTH wrong", "AUTH <token>", "AUTH default <token>", "TG.ACQUIRE chat PREFIX other"),
        *steps("PING", "ping hello", "ECHO hello", "ECHO", "SELECT 1", "SELECT 16", "SELECT 0", "HELLO 4"),
        *steps("CLIENT GETNAME", "CLIENT SETNAME worker", "CLIENT GETNAME", "CLIENT SETINFO LIB-NAME fixture"),
        *steps("CONFIG GET save", "CONFIG GET appendonly", "CONFIG GET databases", "CONFIG GET unknown"),
        *steps("INFO persistence", "INFO replication", "INFO cluster", "COMMAND INFO unknown"),
        Step("INFO", {0: "info"}),
        Step("CLIENT ID", {0: "id"}),
        Step("COMMAND COUNT", {0: "count"}),
        Step("COMMAND DOCS ping", {4: "summary"}),
    ]


def decisions(user: str) -> list[Step]:
    """Each decision command: allowed, denied and invalid."""
    cell, throttle, label = f"CL.THROTTLE {user} 4 1 864000", f"THROTTLE {user} 5 1 864000", f"LABEL user {user}"
    counter = "UBOUND 5 EX 864000"
    return [
        *steps(cell, f"{cell} 3", f"{cell} 2", f"{cell} 0", f"{cell} -1", f"{cell} 9", f"{cell} many"),
        *steps(throttle, f"{throttle} 3", f"{throttle} 2", f"{throttle} -1"),
        *steps(f"INCREX {user} {counter} ENX", f"INCREX {user} BYINT 3 {counter} ENX", f"INCREX {user}"),
        *steps(f"INCREX {user} BYINT 2 {counter}", f"INCREX {user} BYINT 0 {counter}"),
        *steps(f"INCREX {user} UBOUND 5 PX 864000000", f"INCREX {user} {counter} SATURATE"),
        *steps(*(f"{name} {user}" for name in ("GET", "EXISTS", "TTL", "PTTL", "DEL", "UNLINK", "GET", "TTL"))),
        *steps(f"TG.ACQUIRE chat {label}", f"TG.ACQUIRE chat PREFIX shop COST 2 WAIT 10 {label} UNIT tokens 900"),
        *steps(f"TG.ACQUIRE chat COST 10 {label}", "TG.ACQUIRE unlimited", "TG.ACQUIRE ban", "TG.ACQUIRE chat COST"),
        *steps(f"TG.PEEK chat {label}", f"TG.PEEK chat PREFIX shop {label} UNIT tokens"),
        Step(f"TG.RESERVE chat TTL 600000 COST 3 {label} UNIT tokens 100", {6: "reservation"}),
        *steps("TG.SETTLE <reservation> 1 UNIT tokens 150", "TG.SETTLE <reservation> 1", "TG.SETTLE unknown 1"),
        Step(f"TG.RESERVE chat COST 10 {label}"),
        Step("TG.ACQUIRE permits", {6: "permit"}),
        Step("TG.SETTLE <permit> 1"),
        *steps("MULTI", f"INCREX {user}-multi {counter}", "PING", "EXEC", "MULTI", "PING", "DISCARD", "EXEC"),
    ]


def counters(user: str) -> list[Step]:
    """Each command on plain counters, with its options and its errors."""
    key, other, days_s, days_ms = f"hits:{{{user}}}", f"bans:{{{user}}}", 864_000, 864_000_000
    # A time in 2065, whose distance is never read.
    far_s = 3_000_000_000
    return [
        *steps(f"GET {key}", f"INCR {key}", f"INCRBY {key} 5", f"DECR {key}", f"DECRBY {key} 2", f"INCRBY {key} many"),
        *steps(f"GET {key}", f"MGET {key} missing", f"EXISTS {key} missing", f"TTL {key}", f"PTTL {key}"),
        *steps(*(f"EXPIRE {key} {days_s} {option}" for option in ["XX", "NX", "NX"]), f"TTL {key}"),
        *steps(f"PEXPIRE {key} {2 * days_ms} LT", f"PEXPIRE {key} {2 * days_ms} GT", f"PTTL {key}"),
        *steps(f"EXPIREAT {key} {far_s}", f"PEXPIREAT {key} {far_s}000", f"PERSIST {key}", f"PERSIST {key}"),
        *steps(f"SETEX {key} {days_s} 7", f"PSETEX {key} {days_ms} 8", f"SETNX {key} 9", f"SET {key} 9 NX"),
        *steps(f"SET {key} 1.50 XX GET KEEPTTL", f"GET {key}", f"TTL {key}", f"INCR {key}", f"SET {key} text"),
        *steps(f"SET {key} 1 EXAT {far_s}", f"SET {key} 2 PXAT {far_s}000", f"SET {key} 3 PX {days_ms}"),
        *steps(f"SET {key} 4 EX {days_s}", f"RENAME {key} {other}", f"RENAME {key} {other}", f"RENAME {other} apart"),
        *steps("SELECT 3", f"GET {other}", "SELECT 0", f"DEL {other} missing"),
        *steps(f"HSET {key} b 1 a 2", f"HMSET {key} b 3", f"HSETNX {key} c 4", f"HINCRBY {key} a 1", f"HLEN {key}"),
        *steps(f"HINCRBYFLOAT {key} c 0.5", f"HGET {key} c", f"HMGET {key} a d", f"HGETALL {key}", f"HEXISTS {key} d"),
        *steps(f"HDEL {key} a b c", f"INCRBYFLOAT {other} 0.5", "FLUSHDB", "FLUSHALL"),
        *steps("MULTI", f"INCR {key}", f"EXPIRE {key} {days_s}", "EXEC", "MULTI", "INCR", "EXEC"),
        *steps(f"INCR {user}-multi", f"INCR {user}-plain", f"INCREX {user}-plain UBOUND 5 EX {days_s}"),
        Step("TIME", {1: "seconds", 2: "microseconds"}),
    ]


def scripts(user: str) -> list[Step]:
    """Each command on scripts. The scripts have no spaces, because those separate the words of a step."""
    write, read = "return(redis.call('INCRBY',KEYS[1],ARGV[1]))", "return{redis.call('GET',KEYS[1]),true,1.5}"
    write_digest, read_digest = (
        hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest() for text in (write, read)
    )
    keys = f"1 {user}-script"
    return [
        *steps(f"EVALSHA {write_digest} {keys} 2", f"SCRIPT LOAD {write}", f"EVALSHA {write_digest} {keys} 2"),
        *steps(f"EVAL {write} {keys} 3", f"EVAL_RO {read} {keys}", f"EVALSHA_RO {read_digest} {keys}"),
        *steps(f"EVAL_RO {write} {keys} 1", f"EVAL {write} 2 one two 1", "EVAL return( 0"),
        *steps("SCRIPT KILL", f"SCRIPT EXISTS {write_digest}", "SCRIPT FLUSH", f"SCRIPT EXISTS {write_digest}"),
    ]


def session(names: list[str]) -> list[Step]:
    """The decisions in RESP2 and in RESP3, after a description of each command."""
    identity = {4: "version", 8: "id"}
    return [
        *connection_commands(),
        *steps(*(f"COMMAND INFO {name}" for name in names)),
        Step("HELLO 2", identity),
        *decisions("ada"),
        *counters("ada"),
        *scripts("ada"),
        Step("HELLO 3 AUTH default <token> SETNAME worker", identity),
        *decisions("bob"),
        *counters("bob"),
        *scripts("bob"),
        *steps("CONFIG GET databases", "QUIT"),
    ]


def record(binary: Binary, work: Path, out: Path) -> None:
    """Has the session with a new node, and checks that it uses every command that the node lists."""
    environment = {
        "TOLLGATE_CLUSTER__SHARDS": "1",
        "TOLLGATE_CLUSTER__DEADLINE": "5s",
        "TOLLGATE_JOBS__GROUPS": "0",
    }
    http, resp, peer = (free_address(f"127.29.{network}.1") for network in (44, 45, 43))
    arguments = ["serve", "--http", http, "--resp", resp, "--peer", peer, "--data", str(work / "resp")]

    with binary.serving(http, arguments, environment) as node:
        wait_until("the node is ready", lambda: node.responds("/ready"))
        for name, limit in LIMITS.items():
            node.call("PUT", f"/v1/limits/{name}", limit)
        variables = {"token": node.call("POST", "/v1/tokens", TOKEN)["token"]}
        # The first admin token ends anonymous access.
        node.call("POST", "/v1/tokens", {"name": "admin", "scopes": ["admin"]})

        with connect(resp) as connection:
            connection.call(f"AUTH {variables['token']}")
            # After the header, each command has its name and a map with two entries.
            names = [name[1:] for name in connection.call("COMMAND DOCS")[1::6]]
        with connect(resp) as connection:
            exchanges = [exchange(connection, step, variables) for step in session(names)]

    unused = set(names) - {step.command.split(" ")[0].lower() for step in session(names)}
    expect(not unused, f"resp.py omits {sorted(unused)}")
    recording = {"environment": environment, "limits": LIMITS, "token": TOKEN, "exchanges": exchanges}
    write_compressed(out / "resp.json.xz", json.dumps(recording, indent=1))


def exchange(connection: Connection, step: Step, variables: dict[str, str]) -> dict[str, object]:
    """Sends a command, and returns it with its reply. A varying element becomes its type marker and `<name>`."""
    reply = connection.call(re.sub(r"<(\w+)>", lambda name: variables[name[1]], step.command))
    expect(not reply[0].startswith("-TRYAGAIN"), f"{step.command}: {reply}")
    for index, name in step.varying.items():
        variables[name] = reply[index][1:]
        reply[index] = f"{reply[index][0]}<{name}>"
    return {"command": step.command, "reply": reply}
