"""Limits requests with redis-py or Flask-Limiter, through Sentinel. See ../sentinel.rs."""

import sys
from collections.abc import Callable

from flask import Flask
from flask_limiter import Limiter
from redis.sentinel import Sentinel

library, limit, token, *addresses = sys.argv[1:]


def redis_py() -> Callable[[], bool]:
    sentinels = [(host, int(port)) for host, port in (address.split(":") for address in addresses)]
    master = Sentinel(sentinels, min_other_sentinels=2, socket_timeout=10).master_for("tollgate", password=token)
    return lambda: master.incr("ann") <= int(limit)


def flask_limiter() -> Callable[[], bool]:
    app = Flask(__name__)
    app.testing = True
    uri = f"redis+sentinel://:{token}@{','.join(addresses)}/mymaster"

    # The headers make the limiter read from a replica.
    Limiter(lambda: "ann", app=app, storage_uri=uri, default_limits=[f"{limit}/day"], headers_enabled=True)
    app.add_url_rule("/", "index", lambda: "")
    return lambda: app.test_client().get("/").status_code == 200


hit = {"redis-py": redis_py, "Flask-Limiter": flask_limiter}[library]()
for _ in sys.stdin:
    try:
        print("allowed" if hit() else "denied", flush=True)
    except Exception as error:  # noqa: BLE001 - each library has its own errors
        print(repr(error), flush=True)
