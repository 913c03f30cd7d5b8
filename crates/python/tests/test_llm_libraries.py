"""Tests the optimiser with settings in installed packages, in nested objects and beside unrelated reflection."""

from __future__ import annotations

import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from applications import configure_django
from django.test.utils import override_settings
from test_llm_cache import Ask, ask, system  # noqa: F401 - fixtures

# ruff: noqa: F811

INSTALLED = """
import functools
OPTIONS, language = {"lang": "en"}, "en"
class Defaults: LANGUAGE = "en"
class Options:
    def __init__(self): self.lang = "en"
options, defaults = Options(), Defaults()

class Store:
    def __init__(self): self._store = {"LANGUAGE": "en"}
    def get(self, name): return self._store[name]
class Lazy:
    def __init__(self): self._wrapped = Store()
    def __getattr__(self, name): return self._wrapped._store.get(name) or getattr(self._wrapped, name)
    def __getitem__(self, name): return self._wrapped.get(name)
    def __dir__(self): return list(self._wrapped._store)
lazy = Lazy()

class Chat:
    def create(self, prompt): return prompt
class Client:
    @functools.cached_property
    def chat(self): return Chat()
class StandIn:
    __class__ = property(lambda self: 1 / 0)
    def __getattr__(self, name): return getattr(Chat(), name)
chat = StandIn()
"""
CONFIG = """
import dataclasses, pathlib
@dataclasses.dataclass
class Model: lang: str = "en"
class Nested: LANGUAGE = "en"
llm, MODEL, BASE_DIR = Model(), "m", pathlib.Path("base")
"""
SOURCE = """
import functools, sys, types, fastapi, flask, jinja2, app_config as config, installed_sdk as sdk
from django.conf import settings
from installed_sdk import defaults, lazy

app, api, client, calls, NAME = flask.Flask("app"), fastapi.FastAPI(), sdk.Client(), [], "language"
app.config["UPLOADS"] = api.state.uploads = config.BASE_DIR
api.state.jobs = iter(())
@functools.lru_cache
def get(env="prod"): return config.Model()
@functools.lru_cache(maxsize=None)
def load(env): return {}
@functools.lru_cache
def embed(text): return [len(text)]
@functools.lru_cache
def connect(model): return sdk.Client()
def field(source, name): return getattr(source, name)
def language_of(source): return source.language

def run(prompt, given=None):
    calls.append(prompt)
    %s
"""
#: Each setting with ways to read it.
READS = {
    'app.config["M"]': ['return app.config["M"]', 'return app.config.get("M")', 'return given.config["M"]'],
    "api.state.language": [
        "return api.state.language",
        "return given.state.language",
        "return getattr(api.state, NAME)",
        "return language_of(api.state)",
    ],
    "config.llm.lang": [
        'return "{0.llm.lang}".format(config)',
        'return jinja2.Template("{{ c.llm.lang }}").render(c=config)',
        'import app_config as c; return "{0.llm.lang}".format(c)',
    ],
    "config.Nested.LANGUAGE": ['return "{0.Nested.LANGUAGE}".format(config)'],
    "config.language": [
        "import app_config as c; return getattr(c, NAME)",
        'return getattr(config, "__dict__")[NAME]',
        "return config.MODEL and field(config, NAME)",
    ],
    'sdk.OPTIONS["lang"]': ['return getattr(sdk, "OPTIONS")["lang"]'],
    "sdk.options.lang": ["return sdk.options.lang"],
    "sdk.Defaults.LANGUAGE": [
        'return getattr(sdk.Defaults, "LANGUAGE", "en")',
        "return getattr(sdk.Defaults, NAME.upper())",
        "return defaults.LANGUAGE",
    ],
    "sdk.language": [
        "return getattr(sdk, NAME)",
        "return language_of(sdk)",
        "import installed_sdk as s; return getattr(s, NAME)",
    ],
    'lazy._wrapped._store["LANGUAGE"]': [
        'return lazy.get("LANGUAGE")',
        "return lazy.get(NAME.upper())",
        'return lazy["LANGUAGE"]',
    ],
    "get().lang": ['return getattr(get(), "lang", "en")'],
    'load("prod")["lang"]': ['return load("prod")["lang"]'],
}


@pytest.fixture(autouse=True)
def modules(monkeypatch: pytest.MonkeyPatch) -> None:
    configure_django()
    for name, folder, source in (("installed_sdk", "site-packages", INSTALLED), ("app_config", "app", CONFIG)):
        module = ModuleType(name)
        module.__file__ = f"/{folder}/{name}.py"
        monkeypatch.setitem(sys.modules, name, module)
        exec(source, vars(module))


def program(body: str) -> Any:
    module = ModuleType("program")
    exec(SOURCE % body, vars(module))
    return module


@pytest.mark.parametrize(("setting", "body"), [(setting, body) for setting in READS for body in READS[setting]])
def test_a_changed_setting_changes_the_response(ask: Ask, setting: str, body: str) -> None:
    module = program(body)
    given = vars(module)[setting[:3]] if "given" in body else None
    for language in ("de", "fr"):
        exec(f"{setting} = {language!r}", vars(module))
        assert [ask(module.run, "x", given) for _ in range(2)] == [language] * 2
    assert len(module.calls) == 2


@pytest.mark.parametrize(
    "body",
    [
        "return dict(types.SimpleNamespace(text=config.MODEL).__dict__)",
        'return field(types.SimpleNamespace(text=config.MODEL), "text")',
        'return field(types.SimpleNamespace(text=settings.DEBUG), "text")',
        'return field(config, "MODEL")',
        'import logging; return getattr(logging, "info".upper())',
        "return client.chat.create(prompt)",
        "return sdk.chat.create(prompt)",
        'return connect("m").chat.create(prompt), embed(prompt)',
        'print(end="", file=sys.stderr); return prompt',
    ],
)
def test_what_a_function_does_not_read_leaves_it_cached(ask: Ask, body: str) -> None:
    module = program(body)
    for prompt in "abab":
        ask(module.run, prompt)
    assert module.calls == ["a", "b"]


@pytest.mark.parametrize(
    "body",
    [
        "return config.BASE_DIR.read_text()",
        'return getattr(config, "base_dir".upper()).read_text()',
        'return app.config["UPLOADS"].read_text()',
        "return api.state.uploads.read_text()",
    ],
)
def test_a_path_that_is_read_prevents_caching(ask: Ask, body: str, tmp_path: Path) -> None:
    path = vars(sys.modules["app_config"])["BASE_DIR"] = tmp_path / "prompt"
    module = program(body)
    for text in "ab":
        path.write_text(text)
        assert ask(module.run, "x") == text


@pytest.mark.parametrize(("read", "calls"), [("st.LANGUAGE", 2), ("getattr(st, NAME.upper())", 4)])
def test_settings_may_be_imported_under_another_name(ask: Ask, read: str, calls: int) -> None:
    module = program(f"from django.conf import settings as st; return {read}")
    for language in ("de", "fr"):
        with override_settings(LANGUAGE=language):
            assert [ask(module.run, "x") for _ in range(2)] == [language] * 2
    assert len(module.calls) == calls
