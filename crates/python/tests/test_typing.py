"""Tests that type checkers accept what the guides allow. mypy checks this file as part of the tests."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from wsgiref.simple_server import demo_app

import fastapi
import flask

import tollgate.asgi
import tollgate.fastapi
import tollgate.flask
import tollgate.wsgi


def user() -> str:
    return "ann"


def user_of(request: flask.Request) -> str:
    return request.headers["x-user"]


def declare_each_form_of_identify() -> None:
    tollgate.flask.RateLimit(identify=user).limit(1, identify=user)
    tollgate.flask.RateLimit(identify=user_of)
    tollgate.flask.RateLimit(identify=lambda: flask.request.remote_addr)
    tollgate.flask.RateLimit(identify=lambda request: request.remote_addr)
    tollgate.wsgi.RateLimitMiddleware(demo_app, user, endpoint="shop")
    tollgate.asgi.RateLimitMiddleware(fastapi.FastAPI(), user)
    tollgate.fastapi.limit(1, identify=user)
    tollgate.fastapi.limit(1, identify=lambda request: request.url.path)


def test_pyright_accepts_each_form_of_identify() -> None:
    declare_each_form_of_identify()
    command = [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable, __file__]
    checked = subprocess.run(command, cwd=Path(__file__).parent, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
