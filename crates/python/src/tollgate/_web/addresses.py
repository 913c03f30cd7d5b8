"""Finds the client's address behind trusted proxies."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping, Sequence
from typing import Any, Callable, Optional, Union

#: The address of a peer that has none, such as a proxy on a Unix socket.
UNKNOWN = "unknown"
_WITH_PORT = re.compile(r"\[(.+)\](?::\d+)?|([^:]+):\d+")


class ClientAddress:
    """An `identify` function for any framework. It returns the label `ip`.

    The label has the whole address, which the cluster's limits match. Limits in code group IPv6 addresses by /64.
    """

    def __init__(self, trusted_proxies: Union[int, Sequence[str]] = ()) -> None:
        """Validates the proxies.

        Args:
            trusted_proxies: Addresses or networks of the proxies that append to `X-Forwarded-For`, or the number of
                proxies that every request passes. Default: the header is ignored.
        """
        if isinstance(trusted_proxies, (str, bool)) or (isinstance(trusted_proxies, int) and trusted_proxies < 0):
            raise TypeError('trusted_proxies: must be a list such as ["10.0.0.0/8"], or the number of proxies')
        self._hops = trusted_proxies if isinstance(trusted_proxies, int) else 0
        try:
            self._networks = [] if isinstance(trusted_proxies, int) else [*map(ipaddress.ip_network, trusted_proxies)]
        except ValueError as error:
            raise ValueError(f"trusted_proxies: {error}") from None

    def __call__(self, request: Any) -> dict[str, str]:
        """Takes a request, an ASGI scope or a WSGI environment."""
        peer, forwarded = _peer_and_forwarded(request)
        if not self._hops and not self._networks and ":" not in peer:
            return {"ip": peer or UNKNOWN}
        address = _parse(peer)
        # Read from the right: the client controls everything before the entry of the outermost trusted proxy.
        for hop, entry in enumerate(reversed(forwarded.split(","))):
            is_trusted = hop < self._hops or (address is not None and any(address in each for each in self._networks))
            if not is_trusted or (earlier := _parse(entry.strip())) is None:
                break
            address = earlier
        return {"ip": str(address or peer or UNKNOWN)}


def client_address(request: Any, trusted_proxies: Union[int, Sequence[str]] = ()) -> str:
    """Returns the address that `ClientAddress` finds, for the label `ip` of another `identify` function."""
    return ClientAddress(trusted_proxies)(request)["ip"]


#: The default of `identify`.
PEER_ADDRESS = ClientAddress()
#: For an application that has not named its proxies. A peer in a private network is most likely one, and its address
#: would put all visitors into one bucket.
_PUBLIC_ADDRESS = ClientAddress(
    ["10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "::1", "fc00::/7"]
)


def is_address(identify: object) -> bool:
    """True for an `identify` function that reads only the address. A subclass may read more."""
    return type(identify) is ClientAddress


def _names_proxies(identify: object) -> bool:
    return is_address(identify) and identify is not PEER_ADDRESS


def visitor_address(identify: Callable[[Any], dict[str, str]], request: Any) -> dict[str, str]:
    """Identifies an unknown visitor. `identify` is that of the middleware, which may name the proxies."""
    if _names_proxies(identify):
        return identify(request)
    # A peer without an address is a proxy on a Unix socket.
    peer, forwarded = _peer_and_forwarded(request)
    return _PUBLIC_ADDRESS({"REMOTE_ADDR": peer if _parse(peer) else "127.0.0.1", "HTTP_X_FORWARDED_FOR": forwarded})


def known_address(identify: Callable[[Any], dict[str, str]], request: Any) -> Optional[str]:
    """The address of a caller whose labels lack `ip`. `identify` is as in `visitor_address`.

    None behind a proxy that it does not name. A limit that exempts the proxy's network would exempt every visitor.
    """
    if _names_proxies(identify):
        return identify(request)["ip"]
    peer, forwarded = _peer_and_forwarded(request)
    address = PEER_ADDRESS(request)
    return address["ip"] if peer and (not forwarded or _PUBLIC_ADDRESS(request) == address) else None


def _peer_and_forwarded(request: Any) -> tuple[str, str]:
    fields = request if isinstance(request, Mapping) else request.META if hasattr(request, "META") else request.environ
    if fields.get("type") in ("http", "websocket"):
        values = [value for name, value in fields.get("headers", ()) if name == b"x-forwarded-for"]
        return (fields.get("client") or [""])[0], b",".join(values).decode("latin-1")
    return fields.get("REMOTE_ADDR") or "", fields.get("HTTP_X_FORWARDED_FOR", "")


def _parse(text: str) -> Optional[Union[ipaddress.IPv4Address, ipaddress.IPv6Address]]:
    parts = _WITH_PORT.fullmatch(text)
    try:
        address = ipaddress.ip_address(((parts[1] or parts[2]) if parts else text).partition("%")[0])
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address
