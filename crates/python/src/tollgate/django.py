"""Middleware and decorators for Django.

```python
MIDDLEWARE = [..., "tollgate.django.RateLimitMiddleware"]
TOLLGATE = {"default_limits": "600/minute"}


@limit("5/minute; 100/day")
def login(request): ...
```

The keys of `TOLLGATE` are the arguments of `tollgate.asgi.RateLimitMiddleware`, except for `endpoint`. `identify` takes
the request, and can be a dotted path. `urlconfs` lists the URLconfs besides `ROOT_URLCONF` that `limits` refers to.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Callable, Optional, cast

from asgiref.sync import iscoroutinefunction, sync_to_async
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.urls import get_resolver, is_valid_path
from django.utils.module_loading import import_string

from tollgate._gate import Gate, Placed
from tollgate._web import plan
from tollgate._web.addresses import PEER_ADDRESS
from tollgate._web.callbacks import Labels, require_blocking, run_blocking
from tollgate._web.django_responses import INTERRUPTED, Interrupted, denied, finish, rejected, respond, status_of
from tollgate._web.django_routes import Target, target_of, targets
from tollgate._web.invocation import Invocation
from tollgate._web.limit import Limit, LimitOptions, Rates
from tollgate._web.passage import PASSAGE, Arrival, Passage
from tollgate._web.plan import Checkpoint, F
from tollgate._web.resets import reset_passage, reset_route
from tollgate._web.responses import Denial, is_preflight
from tollgate._web.rest_framework import is_api_exception
from tollgate._web.route import UNMATCHED
from tollgate.client import Client

if TYPE_CHECKING:
    from typing_extensions import Unpack

#: The request that the middleware is serving, for limited functions that do not take it.
_request: ContextVar[Optional[HttpRequest]] = ContextVar("tollgate_request", default=None)


class RateLimitMiddleware:
    """Rate limits the requests of all views. Denied requests get a 429."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        """Reads the settings, and checks them against the routes."""
        if not hasattr(settings, "TOLLGATE"):
            raise ImproperlyConfigured('TOLLGATE: is missing; set it to options such as {"default_limits": "5/second"}')
        self._get_response = get_response
        _gate.cache_clear()
        self._gate = _gate()
        self._gate.is_installed = True
        classes = [import_string(path) for path in settings.MIDDLEWARE]
        ours = [index for index, each in enumerate(classes) if each is type(self)]
        #: True if another middleware can respond between `process_view` and the view.
        self._is_intercepted = any(hasattr(each, "process_view") for each in classes[min(ours, default=-1) + 1 :])

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        """Handles a request, and adds the headers of the decision to the response."""
        if PASSAGE in vars(request):
            return self._get_response(request)
        passage = Passage()
        serving = functools.partial(_serving, request, passage)
        try:
            with serving():
                response = self._get_response(request)
                # Only now is it certain that the path is unknown: an inner middleware can serve it, or set the URLconf.
                if response.status_code == 404 and _is_unmatched(request):
                    denial = self._check(request, Target(UNMATCHED, None))
                    response = response if denial is None else denial
                return respond(passage, request, response, serving)
        except BaseException as error:
            finish(passage, error)
            raise

    def process_exception(self, request: HttpRequest, error: Exception) -> Optional[HttpResponse]:
        """Response to a request that a function below its view has denied."""
        return denied(request, error.denial) if isinstance(error, Interrupted) else None

    def process_view(self, request: HttpRequest, *_: Any) -> Optional[HttpResponse]:
        """Response to a denied request; None if the view may run.

        Django has resolved the route at this point.
        """
        return self._check(request, target_of(request, None))

    def _check(self, request: HttpRequest, target: Target) -> Optional[HttpResponse]:
        arrival, passage = _arrival(request, target), vars(request).setdefault(PASSAGE, Passage())
        is_skipped = self._gate.skips(request.path, request.path_info)
        if is_skipped or target.is_automatic(arrival.method):
            return None
        arrival = arrival._replace(is_intercepted=self._is_intercepted or plan.dispatches(target.view))
        try:
            run_blocking(passage.enter(arrival, _limits_on(self._gate, target, arrival.method, arrival.plan)))
        except Denial as denial:
            return denied(request, denial)
        except Exception as error:
            if not is_api_exception(error):
                raise
            return rejected(error)
        request.tollgate_headers = passage.headers
        return None


def limit(figures: Optional[Rates] = None, **options: Unpack[LimitOptions]) -> Callable[[F], F]:
    """Creates a decorator for a view or a method of a view. For the arguments, see `tollgate.web.Limit`."""
    checkpoint = Checkpoint(_gate, Limit(figures, **options))
    require_blocking(*checkpoint.limit.functions)

    def decorate(view: F) -> F:
        plan.require_function(view)
        # The `dispatch` method of an asynchronous class is a plain function that returns a coroutine.
        instance = getattr(getattr(view, "func", view), "__self__", None)
        is_async = iscoroutinefunction(view) or getattr(instance, "view_is_async", False)

        def wrapper(*args: Any, **kwargs: Any) -> Any:
            call = _ViewCall(checkpoint, marked, (*args, *kwargs.values()))
            run = call.run_async if args and getattr(args[0], "view_is_async", False) else call.run
            return run(lambda: view(*args, **kwargs))

        async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
            return await _ViewCall(checkpoint, marked, (*args, *kwargs.values())).run_async(
                lambda: view(*args, **kwargs)
            )

        marked: F = plan.mark(async_wrapper if is_async else wrapper, view, checkpoint)
        return marked

    return decorate


def exempt(view: F) -> F:
    """Exempts a view from the default limits, the application's limits and the cluster's limits."""
    if isinstance(view, type):
        return cast(F, plan.exempt(view))

    # Mark a wrapper, because a URLconf may also route to the view without the exemption.
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return view(*args, **kwargs)

    async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
        return await view(*args, **kwargs)

    return cast(F, plan.exempt(functools.wraps(view)(async_wrapper if iscoroutinefunction(view) else wrapper)))


def reset(route: str, caller: Labels) -> int:
    """Refills a caller's buckets on a route, and returns their number.

    Args:
        route: A key as in `limits`, such as `"POST /login"` or `"*"`.
        caller: The result of `identify` for the caller.
    """

    def limits_on(target: Target, method: str) -> list[Placed]:
        steps = plan.plan_of(target.view, method)
        return _limits_on(_gate(), target, method, steps) + [target.placed(step) for step in steps if step]

    return run_blocking(reset_route(route, caller, [(target.route, target) for target in _targets()], limits_on))


def reset_request(request: HttpRequest) -> int:
    """Refills the route's buckets that a request was charged to, and returns their number."""
    return run_blocking(reset_passage(getattr(request, PASSAGE, None)))


class _ViewCall:
    """A request at a decorator. Without the middleware, the outermost decorator completes the response."""

    def __init__(self, checkpoint: Checkpoint, view: object, args: tuple[Any, ...]) -> None:
        requests = [each for each in (*args, _request.get()) if hasattr(each, "META")]
        if not requests:
            raise TypeError(f"{view!r} has a limit, so it must be called with the request")
        self._checkpoint, self._view, self._request = checkpoint, view, requests[0]
        # Django REST framework wraps the request.
        self._state = vars(getattr(self._request, "_request", self._request))
        self._is_outermost = PASSAGE not in self._state
        self._passage: Passage = self._state.setdefault(PASSAGE, Passage())
        self._call = Invocation(self._passage, checkpoint, view)

    def run(self, view: Callable[[], Any]) -> Any:
        try:
            denial = self._check()
            with self._call.running():
                response = view() if denial is None else denial
            return self._complete(response)
        except BaseException as error:
            if not self._is_outermost:
                raise
            return self._fail(error)

    async def run_async(self, view: Callable[[], Any]) -> Any:
        try:
            # In a thread, `identify` can use the ORM, for example through `request.user`.
            denial = await sync_to_async(self._check)()
            with self._call.running():
                response = await view() if denial is None else denial
            return await sync_to_async(self._complete)(response) if self._is_outermost else response
        except BaseException as error:
            if not self._is_outermost:
                raise
            return await sync_to_async(self._fail, thread_sensitive=isinstance(error, Exception))(error)

    def _check(self) -> Optional[HttpResponse]:
        checkpoint, target = self._checkpoint, target_of(self._request, self._view)
        if self._is_outermost and target.resolver is not None and _gate().needs_middleware:
            raise ImproperlyConfigured("TOLLGATE: its limits need `tollgate.django.RateLimitMiddleware` in MIDDLEWARE")
        arrival = _arrival(self._request, target)
        if target.is_automatic(arrival.method):
            return None
        try:
            run_blocking(self._passage.reach(arrival, checkpoint, self._call))
        except Denial as denial:
            is_view = target.resolver is not None and checkpoint in arrival.plan and not self._call.is_further
            if self._is_outermost or is_view:
                return denied(self._request, denial)
            # This is not the view, so its caller would take a response for its result.
            self._state[INTERRUPTED] = True
            raise Interrupted(denial) from None
        except Exception as error:
            # Once Django REST framework has wrapped the request, its exception handler applies.
            if not is_api_exception(error) or hasattr(self._request, "_request"):
                raise
            return rejected(error)
        return None

    def _complete(self, response: Any) -> Any:
        if not self._is_outermost:
            return response
        self._state.pop(PASSAGE, None)
        if not isinstance(response, HttpResponseBase):
            raise TypeError(
                f"{self._view!r} has a limit, so it must return a response, or run below `RateLimitMiddleware`"
            )
        return respond(self._passage, self._request, response)

    def _fail(self, error: BaseException) -> HttpResponseBase:
        """Counts a request whose view raised. The exception continues to Django unless the request is denied."""
        response = self._complete(stand_in := HttpResponse(status=status_of(error)))
        if response is stand_in or not isinstance(error, Exception):
            raise error
        return response


@contextlib.contextmanager
def _serving(request: HttpRequest, passage: Passage) -> Iterator[None]:
    """Lets limited functions find the request and its passage."""
    vars(request)[PASSAGE] = passage
    token = _request.set(request)
    try:
        yield
    finally:
        _request.reset(token)
        vars(request).pop(PASSAGE, None)


def _is_unmatched(request: HttpRequest) -> bool:
    """True for a request without a route, except a preflight or one that `APPEND_SLASH` redirects."""
    if request.resolver_match is not None or is_preflight(request.method or "", request.META):
        return False
    return not (settings.APPEND_SLASH and is_valid_path(f"{request.path_info}/", getattr(request, "urlconf", None)))


def _arrival(request: HttpRequest, target: Target) -> Arrival:
    method = request.method or ""
    steps, preflight = plan.as_charged(plan.plan_of(target.view, method)), is_preflight(method, request.META)
    return Arrival(lambda: request, target.route, method, steps, is_preflight=preflight, place=target.placed)


def _limits_on(gate: Gate, target: Target, method: str, steps: plan.Plan) -> list[Placed]:
    own = plan.own_limits(steps, _gate(), method) if steps else []
    return gate.limits_on(target.route, method, is_exempt=target.is_exempt(method), own=own)


def _targets() -> list[Target]:
    urlconfs = (None, *getattr(settings, "TOLLGATE", {}).get("urlconfs", ()))
    return [target for urlconf in urlconfs for target in targets(get_resolver(urlconf))]


@functools.cache
def _gate() -> Gate:
    options = {name: value for name, value in getattr(settings, "TOLLGATE", {}).items() if name != "urlconfs"}
    identify = options.pop("identify", PEER_ADDRESS)
    gate = Gate(Client, import_string(identify) if isinstance(identify, str) else identify, **options)
    gate.table.bind([target.route for target in _targets()] if gate.table.names_routes else [])
    return gate


def _reload(setting: str, **_: object) -> None:
    if setting in ("TOLLGATE", "ROOT_URLCONF"):
        _gate.cache_clear()


setting_changed.connect(_reload)
