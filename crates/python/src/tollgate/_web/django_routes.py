"""Describes Django's URL patterns independently of the active language."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Iterator
from typing import Any, NamedTuple, Optional

from django.conf import settings
from django.http import HttpRequest
from django.urls import LocalePrefixPattern, URLResolver, get_resolver
from django.utils import translation
from django.views import View

from tollgate._gate import Placed
from tollgate._web.plan import Checkpoint, checkpoints_of, is_exempt
from tollgate._web.rest_framework import without_format_suffix
from tollgate._web.route import MAX_CACHED, UNMATCHED, Route, endpoint_of

STATIC_VIEWS = ("django.views.static", "django.contrib.staticfiles.views")


class Target(NamedTuple):
    """A route and its view."""

    route: Route
    view: Any
    #: The root of the URLconf, or None if the view was called directly.
    resolver: Any = None

    def is_exempt(self, method: str) -> bool:
        """True if default limits do not apply."""
        return getattr(self.view, "__module__", "") in STATIC_VIEWS or is_exempt(self.view, method)

    def is_automatic(self, method: str) -> bool:
        """True if Django answers an OPTIONS request without running the code of the view."""
        view_class = getattr(self.view, "view_class", None)
        if method != "OPTIONS" or view_class is None or view_class.options is not View.options:
            return False
        return bool(inspect.unwrap(view_class.dispatch).__module__.startswith("django."))

    def placed(self, checkpoint: Checkpoint) -> Placed:
        """Names a limit after the first route of its view, so that all paths of the view share the bucket."""
        if self.resolver is None:
            return checkpoint.placed(checkpoints_of(self.view), self.route.identity)
        return checkpoint.placed(*_limits_and_owner(self))


def target_of(request: HttpRequest, view: Any) -> Target:
    """The route that Django has resolved. `view` stands in if there is none."""
    match = request.resolver_match
    if match is None or not match.tried:
        name = f"{getattr(view, '__module__', '')}.{getattr(view, '__qualname__', '')}"
        return Target(UNMATCHED._replace(identity=name), view)
    return _target(get_resolver(getattr(request, "urlconf", None)), tuple(match.tried[-1]))


def targets(resolver: Any, parents: tuple[Any, ...] = ()) -> Iterator[Target]:
    """All routes of a URLconf."""
    for pattern in (parents[-1] if parents else resolver).url_patterns:
        if isinstance(pattern, URLResolver):
            yield from targets(resolver, (*parents, pattern))
        else:
            yield _target(resolver, (*parents, pattern))


@functools.lru_cache(MAX_CACHED)
def _target(resolver: Any, chain: tuple[Any, ...]) -> Target:
    with translation.override(None):
        chain = (*chain[:-1], without_format_suffix(chain[-1], (resolver, *chain)[-2].url_patterns))
        parts = [str(each.pattern) for each in chain if not isinstance(each.pattern, LocalePrefixPattern)]
    template = "".join(part.removeprefix("^") for part in parts)
    with translation.override(_default_language()):
        endpoint = endpoint_of("".join(str(each.pattern).removeprefix("^") for each in chain))

    view, name = chain[-1].callback, chain[-1].name
    name = name and ":".join([*(each.namespace for each in chain[:-1] if each.namespace), name])
    urlconf = getattr(resolver.urlconf_name, "__name__", resolver.urlconf_name)
    host = urlconf if resolver is not get_resolver() and isinstance(urlconf, str) else ""
    return Target(Route(template, endpoint, f"{host}/{template}", _methods(view), name, host), view, resolver)


def _default_language() -> Any:
    try:
        return translation.get_supported_language_variant(settings.LANGUAGE_CODE)
    except LookupError:
        return settings.LANGUAGE_CODE


def _methods(view: Any) -> Optional[frozenset[str]]:
    view_class = getattr(view, "view_class", None)
    if view_class is None or inspect.unwrap(view_class.dispatch) is not View.dispatch:
        return None
    methods = frozenset(name.upper() for name in view_class.http_method_names if hasattr(view_class, name))
    return methods | {"HEAD"} if "GET" in methods else methods


@functools.lru_cache(MAX_CACHED)
def _limits_and_owner(target: Target) -> tuple[list[Checkpoint], str]:
    paths = [*(each for each in targets(target.resolver) if _handler(each.view) == _handler(target.view)), target]
    among = dict.fromkeys(checkpoint for path in paths for checkpoint in checkpoints_of(path.view))
    return list(among), paths[0].route.identity


def _handler(view: Any) -> object:
    """The code behind a view. Each call of `as_view` or of a decorator creates a new function for it."""
    if hasattr(view, "view_class"):
        return view.view_class, view.view_initkwargs
    if hasattr(view, "actions"):
        # A view set of Django REST framework adds `head` to its actions during the first request.
        return view.cls, set(view.actions.values())
    return inspect.unwrap(view)
