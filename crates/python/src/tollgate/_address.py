"""Parses and validates node URLs."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from typing import Optional, Union
from urllib.parse import urlsplit

DEFAULT_URL = "http://127.0.0.1:8080"
#: Decides in the process, without a server.
MEMORY_URL = "memory://"
_EXPECTED = f"expected a URL such as {DEFAULT_URL}, or {MEMORY_URL}"
_NO_CREDENTIALS = "url: must not contain a username or password; use `token` or TOLLGATE_TOKEN"


def parse_urls(urls: Union[str, Sequence[str], None]) -> tuple[str, ...]:
    """Parses a single URL, a comma-separated string of URLs, or a list of URLs.

    Raises:
        TypeError: `urls` is not a string or a list of strings.
        ValueError: A URL is invalid, or there are no URLs.
    """
    given: Iterable[str] = urls.split(",") if isinstance(urls, str) else urls or (DEFAULT_URL,)
    parsed = tuple(dict.fromkeys(_parse_url(url) for url in given))
    if not parsed:
        raise ValueError(f"url: must not be empty; {_EXPECTED}")
    if MEMORY_URL in parsed and len(parsed) > 1:
        raise ValueError(f"url: {MEMORY_URL} cannot be combined with other URLs")
    return parsed


def _parse_url(url: str) -> str:
    if not isinstance(url, str):
        raise TypeError(f"url: must be a string, not {type(url).__name__}")
    if url.strip().lower() == MEMORY_URL:
        return MEMORY_URL
    # Text before an `@` may be a password, and the parser's errors quote it too.
    has_credentials = "@" in url
    try:
        parts = urlsplit(url.strip())
        has_address = parts.scheme in ("http", "https") and parts.hostname and (parts.port or 1)
    except ValueError as error:
        message = f"url: {url!r} is not a valid node URL: {error}; {_EXPECTED}"
        raise ValueError(_NO_CREDENTIALS if has_credentials else message) from None
    if not has_address or parts.query or parts.fragment or "@" in parts.netloc:
        raise ValueError(_NO_CREDENTIALS if has_credentials else f"url: {url!r} is not a valid node URL; {_EXPECTED}")
    return f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"


def reachable(http: Optional[str], seeds: Sequence[str]) -> Optional[str]:
    """Returns the URL of a discovered node, or None if it is invalid or wrongly points to the client's host.

    A node in a container or behind a load balancer may advertise `127.0.0.1:8080` or `0.0.0.0:8080`. On another host,
    that address belongs to a different service, which must not receive the token.
    """
    seed = urlsplit(seeds[0])
    try:
        url = _parse_url(f"{seed.scheme}://{http}")
    except ValueError:
        return None
    host = urlsplit(url).hostname or ""
    is_local = any(_is_loopback(urlsplit(seed).hostname or "") for seed in seeds)
    return None if _is_unspecified(host) or (_is_loopback(host) and not is_local) else url


def is_name(host: str) -> bool:
    """True if `host` is a DNS name, which may resolve to several addresses."""
    return _ip(host) is None


def _is_loopback(host: str) -> bool:
    address = _ip(host)
    return host == "localhost" or (address is not None and address.is_loopback)


def _is_unspecified(host: str) -> bool:
    address = _ip(host)
    return address is not None and address.is_unspecified


def _ip(host: str) -> Union[ipaddress.IPv4Address, ipaddress.IPv6Address, None]:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None
