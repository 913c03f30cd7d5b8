"""Tests that the optimiser never shares a response that depends on the current web request."""

from __future__ import annotations

from typing import Callable

import flask
import pytest

from tollgate.llm import make_rate_limited_call


@pytest.mark.usefixtures("tollgate_clock")
@pytest.mark.parametrize("ask", [lambda _: flask.request.args["user"], lambda _: flask.globals.request.args["user"]])
def test_each_request_gets_its_own_response(ask: Callable[[str], str]) -> None:
    app = flask.Flask(__name__)
    for user in ("alice", "bob"):
        with app.test_request_context(f"/?user={user}"):
            assert make_rate_limited_call(ask, "greet", args=("model",)) == user
