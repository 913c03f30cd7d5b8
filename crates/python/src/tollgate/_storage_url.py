"""Parses the URL and options of a storage for the `limits` package."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Callable
from urllib.parse import parse_qsl, unquote

from tollgate._limit_validation import validate_prefix

DEFAULT_PORT = 8080
#: The options that a query can set, each with its parser.
_PARSERS: dict[str, Callable[[str], object]] = {
    "prefix": str,
    "token": str,
    "ca_file": str,
    "fallback": str,
    "timeout": float,
    "attempts": int,
    "discover": lambda text: {"true": True, "1": True, "false": False, "0": False}[text.lower()],
}


def parse_storage_url(url: str, options: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
    """Returns the prefix and the client arguments for `tollgate[s]://[:token@]host:port[,host:port][?options]`.

    Raises:
        ValueError: The URL is invalid. The message does not contain the token.
    """
    # `urlsplit` rejects a list of IPv6 addresses.
    scheme, _, rest = url.partition("://")
    location, _, query = rest.partition("?")
    credentials, _, hosts = location.rstrip("/").rpartition("@")
    if "/" in hosts:
        raise ValueError("url: must not have a path; select a namespace with `?prefix=`")

    arguments = {name: _option(name, text) for name, text in parse_qsl(query, keep_blank_values=True)}
    if credentials:
        user, _, password = credentials.partition(":")
        arguments["token"] = unquote(password or user)
    arguments.update(options)

    uses_tls = scheme.lower().endswith("tollgates")
    if uses_tls and not hosts:
        raise ValueError("url: `tollgates://` needs a host")
    if hosts and not uses_tls and (arguments.get("ca_file") or arguments.get("ssl_context")):
        raise ValueError("url: `ca_file` and `ssl_context` need the scheme `tollgates://`")
    if hosts:
        arguments["url"] = [
            f"{'https' if uses_tls else 'http'}://{_with_port(host.strip())}" for host in hosts.split(",")
        ]
    prefix = arguments.pop("prefix", "app")
    validate_prefix(prefix)
    return prefix, arguments


def _with_port(host: str) -> str:
    return host if ":" in host.rpartition("]")[2] else f"{host}:{DEFAULT_PORT}"


def _option(name: str, text: str) -> Any:
    if name not in _PARSERS:
        raise ValueError(f"url: unknown option {name!r}; use {', '.join(_PARSERS)}")
    try:
        return _PARSERS[name](text)
    except (KeyError, ValueError):
        raise ValueError(f"{name}: invalid value {text!r}") from None
