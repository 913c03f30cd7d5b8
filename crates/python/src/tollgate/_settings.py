"""Settings of a client, from arguments and the environment."""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence
from typing import Optional, Union, get_args

from tollgate._address import parse_urls
from tollgate._call import Policy
from tollgate._exchange import Settings
from tollgate._retries import Backoff

#: Longest pause before the first repeat, in seconds. Three attempts with 50 and 100 ms reach across a restart of the
#: connection, not of the node.
FIRST_BACKOFF = 0.05


def settings(
    url: Union[str, Sequence[str], None],
    token: Optional[str],
    timeout: float,
    attempts: int,
    fallback: Optional[Policy],
    breaker: tuple[int, float],
    discover: bool,
    failover_timeout: Optional[float],
) -> Settings:
    """Checks the arguments of a client, and reads TOLLGATE_URL and TOLLGATE_TOKEN where there are none.

    Raises:
        TypeError: An argument is of another type.
        ValueError: An argument cannot be used. The message begins with its name.
    """
    if not timeout > 0:
        raise ValueError(f"timeout: must be more than 0 seconds, not {timeout!r}")
    if failover_timeout is not None and not failover_timeout >= timeout:
        raise ValueError(f"failover_timeout: must be at least `timeout`, not {failover_timeout!r}")
    if attempts < 1:
        raise ValueError(f"attempts: must be 1 or more, not {attempts!r}")
    if fallback not in (None, *get_args(Policy)):
        raise ValueError(f"fallback: must be None, 'local', 'allow' or 'deny', not {fallback!r}")
    return Settings(
        urls=parse_urls(url or os.environ.get("TOLLGATE_URL")),
        timeout=timeout,
        failover_timeout=failover_timeout or timeout,
        backoff=Backoff(attempts, FIRST_BACKOFF),
        fallback=fallback,
        breaker_threshold=breaker[0],
        breaker_interval=breaker[1],
        discovers=discover,
        headers=_credentials(token or os.environ.get("TOLLGATE_TOKEN")),
    )


def _credentials(token: Optional[str]) -> dict[str, str]:
    if not token:
        return {}
    if not token.strip().isascii() or not token.strip().isprintable():
        raise ValueError("token: has characters that no token has")
    return {"authorization": f"Bearer {token.strip()}"}


def tls_context(urls: Sequence[str], ca_file: Optional[str]) -> ssl.SSLContext:
    """TLS context that trusts the authorities in `ca_file` or TOLLGATE_CA_FILE, or else those of the system."""
    if any(url.startswith("https:") for url in urls):
        return ssl.create_default_context(cafile=ca_file or os.environ.get("TOLLGATE_CA_FILE"))
    # Without TLS there is no need to load the certificates of the system, which takes longer than a call.
    return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
