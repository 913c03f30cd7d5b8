"""Rate limiting extension for Flask.

```python
app = Flask(__name__)
RateLimit(app, identify=lambda request: {"user": request.remote_addr})
```
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Callable, Optional, Union

import flask

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, UNMATCHED, BlockingGate, Figures, Labels, endpoint_of
from tollgate.client import Client


class RateLimit:
    """Rate limits the requests of an application. Denied requests get a 429."""

    def __init__(
        self,
        app: Optional[flask.Flask] = None,
        *,
        identify: Callable[[flask.Request], Labels],
        url: Union[str, Sequence[str], None] = None,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Policy = "local",
        timeout: float = TIMEOUT,
        client: Optional[Client] = None,
    ) -> None:
        """Creates the extension. Pass `app`, or call `init_app` later.

        For the other arguments, see `tollgate.asgi.RateLimitMiddleware`.
        """
        options = {"excluded": excluded, "limits": limits, "prefix": prefix, "shadow": shadow, "fallback": fallback}
        self._gate = BlockingGate(identify, url, client, timeout, **options)
        if app is not None:
            self.init_app(app)

    def init_app(self, app: flask.Flask) -> None:
        """Registers the rate limit with an application."""
        app.before_request(self._check)

    def _check(self) -> Optional[flask.Response]:
        """Response to a denied request; None if the view may run."""
        request = flask.request
        if self._gate.excludes(request.path):
            return None
        answer = self._gate.decide(request, request.method, _endpoint)
        denial = self._gate.denial(answer)
        if denial is not None:
            return flask.Response(denial.body, denial.status, dict(denial.headers))
        if answer is not None:
            headers = answer.headers

            @flask.after_this_request
            def add_headers(response: flask.Response) -> flask.Response:
                response.headers.update(headers)
                return response

        return None


def _endpoint(request: flask.Request) -> str:
    return UNMATCHED if request.url_rule is None else endpoint_of(request.url_rule.rule)
