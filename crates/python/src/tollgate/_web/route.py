"""A route of any framework, and the spellings of its template."""

from __future__ import annotations

import functools
import re
from typing import NamedTuple, Optional

#: Route parameters: `{id}`, `{id:int}`, `<id>`, `<int:id>`, and `(?P<id>…)` of Django's regular expressions.
PARAMETER = re.compile(r"\{(\w+)(?::\w+)?\}|<(?:[^<>:]+:)?(\w+)>")
NAMED_GROUP = re.compile(r"\(\?P<(\w+)>(?:[^()]|\([^()]*\))*\)")
ENDPOINT = re.compile(r"[A-Za-z0-9._/-]{1,128}")
METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT", "QUERY")
#: Size of each cache that has an entry per route.
MAX_CACHED = 4096


class Route(NamedTuple):
    """The route that serves a request. All fields are the same in every process."""

    template: str
    #: The endpoint that configured limits match. Different routes can have the same one.
    endpoint: str
    #: Selects the buckets of default limits.
    identity: str
    #: None if the handler runs for every method.
    methods: Optional[frozenset[str]] = None
    name: Optional[str] = None
    host: str = ""
    #: The mounts that contain the route, outermost first.
    mounts: tuple[Route, ...] = ()

    def effective_method(self, method: str) -> str:
        """Returns GET for a HEAD request that the GET handler serves."""
        return "GET" if method == "HEAD" and (self.methods is None or "GET" in self.methods) else method


#: Shared by all requests that match no route, so that a scanner cannot create an endpoint per path.
UNMATCHED = Route("unmatched", "unmatched", "")


def custom_route(endpoint: str) -> Route:
    """The route for an endpoint that the application names."""
    return Route(endpoint, endpoint if ENDPOINT.fullmatch(endpoint) else endpoint_of(endpoint), endpoint)


@functools.lru_cache(MAX_CACHED)
def endpoint_of(template: str) -> str:
    """Endpoint of a route: its template without the leading `/`, or `/` for the root.

    Parameters such as `{id}` or `<int:id>` become `_id`. Other invalid characters are replaced by `_`.
    """
    named = NAMED_GROUP.sub(r"_\1", template.lstrip("^").rstrip("$"))
    named = PARAMETER.sub(lambda match: f"_{match[1] or match[2]}", named)
    return re.sub(r"[^A-Za-z0-9._/-]", "_", named.lstrip("/"))[:128] or "/"


def shape_of(template: str) -> str:
    """A template without its parameter names, anchors, escapes and outer slashes."""
    anonymous = PARAMETER.sub("{}", NAMED_GROUP.sub("{}", template))
    return re.sub(r"(?<=/):\w+", "{}", anonymous).replace("\\", "").lstrip("^/").rstrip("$?/")
