"""Rate limiting extension for Flask.

```python
app = Flask(__name__)
limiter = RateLimit(app, default_limits="600/minute")


@app.post("/login")
@limiter.limit("5/minute; 100/day")
def login(): ...
```
"""

from __future__ import annotations

import contextlib
import inspect
import weakref
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, Union, cast

import flask
from werkzeug.routing import RequestRedirect, Rule

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, Gate, MiddlewareOptions, Placed
from tollgate._web import plan
from tollgate._web.addresses import PEER_ADDRESS
from tollgate._web.callbacks import Labels, require_blocking, run_blocking
from tollgate._web.flask_request import current_arrival, current_passage, denied, finish, http_exception, route_of
from tollgate._web.invocation import Invocation
from tollgate._web.limit import Figures, Limit, LimitOptions, Rates
from tollgate._web.passage import PASSAGE
from tollgate._web.plan import Checkpoint
from tollgate._web.resets import reset_passage, reset_route
from tollgate._web.responses import Denial
from tollgate.client import Client

if TYPE_CHECKING:
    from typing_extensions import Unpack

_Target = TypeVar("_Target", bound=Union[Callable[..., Any], flask.Blueprint])


class RateLimit:
    """Rate limits the requests of an application. Denied requests get a 429."""

    def __init__(
        self,
        app: Optional[flask.Flask] = None,
        *,
        identify: Union[Callable[[flask.Request], Labels], Callable[[], Labels]] = PEER_ADDRESS,
        url: Union[str, Sequence[str], None] = None,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Optional[Policy] = None,
        timeout: float = TIMEOUT,
        client: Optional[Client] = None,
        **options: Unpack[MiddlewareOptions],
    ) -> None:
        """Creates the extension. Pass `app`, or call `init_app` later.

        For the other arguments, see `tollgate.asgi.RateLimitMiddleware`.
        """
        self._gate = Gate(
            Client,
            identify,
            url,
            client,
            timeout,
            excluded=excluded,
            limits=limits,
            prefix=prefix,
            shadow=shadow,
            fallback=fallback,
            **options,
        )
        self._apps: weakref.WeakSet[flask.Flask] = weakref.WeakSet()
        self._is_validated = False
        self._blueprints: dict[object, list[Checkpoint]] = {}
        self._exempt_blueprints: set[object] = set()
        if app is not None:
            self.init_app(app)

    def init_app(self, app: flask.Flask) -> None:
        """Registers the rate limit with an application."""
        extensions = app.extensions.setdefault("tollgate", [])
        if self in extensions:
            return
        extensions.append(self)
        if len(extensions) > 1:
            self._gate.suffix = f".{len(extensions)}"
        self._gate.is_installed, self._is_validated = True, False
        self._apps.add(app)
        app.before_request(self._check)
        app.teardown_request(finish)

    def validate(self) -> None:
        """Checks the limits against the routes. Flask has no startup event, so the first request also calls this.

        Raises:
            ValueError: A key of `limits` matches no route, or a limit is above the decorator of its route.
        """
        if not self._apps:
            raise RuntimeError("RateLimit has no application: call `init_app(app)`")
        self._gate.table.bind([route_of(rule) for app in self._apps for rule in app.url_map.iter_rules()])
        plan.require_decorator_order(view for app in self._apps for view in app.view_functions.values())
        self._is_validated = True

    @property
    def enabled(self) -> bool:
        """Set to False to stop counting and denying requests."""
        return self._gate.enabled

    @enabled.setter
    def enabled(self, value: bool) -> None:
        self._gate.enabled = value

    def limit(self, figures: Optional[Rates] = None, **options: Unpack[LimitOptions]) -> Callable[[_Target], _Target]:
        """Creates a decorator for a view or a blueprint. For the arguments, see `tollgate.web.Limit`."""
        checkpoint = Checkpoint(lambda: self._gate, Limit(figures, **options))
        require_blocking(*checkpoint.limit.functions)

        def decorate(target: Any) -> Any:
            if isinstance(target, flask.Blueprint):
                if target not in self._blueprints and not self._apps:
                    target.before_request(self._require_app)
                self._blueprints.setdefault(target, []).append(checkpoint)
                return target
            return self._wrap(checkpoint, target)

        return plan.declaring(decorate, checkpoint)

    def exempt(self, target: _Target) -> _Target:
        """Exempts a view or a blueprint from the limits of the application, outer blueprints and the cluster.

        Its own limits and a key of `limits` that names it still apply. The cluster's limits then apply with them.
        """
        if isinstance(target, flask.Blueprint):
            self._exempt_blueprints.add(target)
            return cast(_Target, target)
        # Flask-RESTful applies `method_decorators` during the request, after the exemption has taken effect.
        return target if inspect.ismethod(target) and flask.has_request_context() else plan.exempt(target)

    plan.declaring(exempt, None)

    def reset(self, route: str, caller: Labels) -> int:
        """Refills a caller's buckets on a route, and returns their number.

        Args:
            route: A key as in `limits`, such as `"POST /login"` or `"*"`.
            caller: The result of `identify` for the caller.
        """

        def limits_on(target: tuple[flask.Flask, Rule], method: str) -> list[Placed]:
            app, rule = target
            view = app.view_functions.get(rule.endpoint)
            steps = plan.plan_of(view, method)
            own = [step.placed(plan.checkpoints_of(view), rule.endpoint) for step in steps if step]
            return self._limits_on(app, rule, method, steps) + own

        self.validate()
        routes = [(route_of(rule), (app, rule)) for app in self._apps for rule in app.url_map.iter_rules()]
        return run_blocking(reset_route(route, caller, routes, limits_on))

    def reset_request(self) -> int:
        """Refills the route's buckets that the current request was charged to, and returns their number."""
        return run_blocking(reset_passage(vars(flask.request).get(PASSAGE)))

    def _check(self) -> Optional[flask.Response]:
        """Response to a denied request; None if the view may run."""
        if not self._is_validated:
            self.validate()
        app, request, arrival = flask.current_app, flask.request, current_arrival()
        rule, preflight = request.url_rule, arrival.is_preflight
        is_automatic = arrival.method == "OPTIONS" and getattr(
            rule, "provide_automatic_options", preflight and not rule
        )
        if is_automatic or isinstance(request.routing_exception, RequestRedirect):
            return None

        is_skipped = self._gate.skips(request.path)
        limits = [] if is_skipped else self._limits_on(app, rule, arrival.method, arrival.plan)
        passage, is_last = current_passage(), app.extensions["tollgate"][-1] is self
        arrival = arrival._replace(is_intercepted=bool(arrival.plan) and self._is_intercepted())
        try:
            run_blocking(passage.enter(arrival, limits) if is_last else passage.collect(arrival, limits))
        except Denial as denial:
            return denied(denial)
        return None

    def _is_intercepted(self) -> bool:
        """True if the application's code runs between `_check` and the limits of the view."""
        app, request = flask.current_app, flask.request
        hooks = [hook for name in (None, *request.blueprints) for hook in app.before_request_funcs.get(name, ())]
        # A subclass can override `dispatch_request`.
        is_custom = app.__class__ is not flask.Flask
        view = app.view_functions.get(request.endpoint or "")
        return is_custom or hooks[-1:] != [self._check] or plan.dispatches(view)

    def _limits_on(self, app: flask.Flask, rule: Optional[Rule], method: str, steps: plan.Plan) -> list[Placed]:
        """The limits of the application and the blueprints. An inner limit replaces the outer ones."""
        gate, endpoint = self._gate, rule.endpoint if rule else ""
        name, _, view = endpoint.rpartition(".")
        is_static = view == "static" and app.blueprints.get(name, app).has_static_folder
        is_exempt = is_static or plan.is_exempt(app.view_functions.get(endpoint), method)
        own = plan.own_limits(steps, gate, method)

        inherited: list[Checkpoint] = []
        placed = []
        while name:
            blueprint = app.blueprints.get(name)
            checkpoints = self._blueprints.get(blueprint, [])
            added = [each for each in dict.fromkeys(checkpoints) if each not in inherited]
            inherited += plan.ranked(added)
            placed += [
                each.placed(inherited, endpoint, f"blueprint{gate.suffix}")._replace(replaced_by=tuple(own))
                for each in added
                if not (is_exempt or each in steps)
            ]
            own += plan.own_limits(checkpoints, gate, method)
            is_exempt |= blueprint in self._exempt_blueprints
            name = name.rpartition(".")[0]
        return gate.limits_on(route_of(rule), method, is_exempt=is_exempt, own=own) + placed

    def _require_app(self) -> None:
        if self.enabled and self not in flask.current_app.extensions.get("tollgate", ()):
            raise RuntimeError("this application has limits but no RateLimit extension: call `init_app(app)`")

    def _wrap(self, checkpoint: Checkpoint, view: plan.F) -> plan.F:
        plan.require_function(view)

        def wrapper(*args: Any, **kwargs: Any) -> Any:
            with self._reach(checkpoint, view):
                return view(*args, **kwargs)

        async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
            # Flask gives each request its own event loop, so blocking it delays no other request.
            with self._reach(checkpoint, view):
                return await view(*args, **kwargs)

        return plan.mark(async_wrapper if inspect.iscoroutinefunction(view) else wrapper, view, checkpoint)

    def _reach(self, checkpoint: Checkpoint, function: object) -> contextlib.AbstractContextManager[None]:
        """Passes a limit, and returns the context in which its function runs."""
        if not self.enabled and not flask.has_request_context():
            return contextlib.nullcontext()
        self._require_app()
        passage = current_passage()
        call = Invocation(passage, checkpoint, function)
        try:
            run_blocking(passage.reach(current_arrival(), checkpoint, call))
        except Denial as denial:
            raise http_exception(denial) from None
        return call.running()
