"""Helpers for the middleware of every framework."""

from tollgate._web.addresses import ClientAddress, client_address
from tollgate._web.limit import Limit
from tollgate._web.responses import Denial

__all__ = ["ClientAddress", "Denial", "Limit", "client_address"]
