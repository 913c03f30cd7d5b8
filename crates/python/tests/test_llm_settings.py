"""Tests that the optimiser notices a changed setting, however a function reads it."""

from __future__ import annotations

import sys
from contextvars import ContextVar
from types import ModuleType
from typing import Any

import pytest
from applications import configure_django
from django.test.utils import override_settings
from test_llm_cache import Ask, ask, system  # noqa: F401 - fixtures

from tollgate.llm import optimize_api_call

# ruff: noqa: F811

SOURCE = """
import functools, importlib, inspect, operator, string, sys, app_config as config
from importlib import import_module as load
from django.conf import settings

NAME, TEMPLATE, MODULES, calls = "LANGUAGE", "{0.LANGUAGE}", [config], []
getter, lookup = operator.attrgetter(NAME), getattr
class Defaults: pass
class Forwarding:
    def __getattr__(self, name): return getattr(config, name)
    def __getitem__(self, name): return vars(config)[name]
defaults, forwarding = Defaults(), Forwarding()
def language_of(source): return source.LANGUAGE
def setting(name): return getattr(config, name, "en")
@functools.lru_cache
def stored(): return type("Stored", (), {})()
stored()

def run(prompt):
    calls.append(prompt)
    %s
"""
KNOWABLE = [
    'return getattr(config, "LANGUAGE", "en")',
    'return config.LANGUAGE if hasattr(config, "LANGUAGE") else "en"',
    'return getattr(config, "LANGUAGE" if prompt else "OTHER")',
    "return getattr(config, NAME)",
    "return setting(NAME)",
    "return lookup(MODULES[0], NAME)",
    "return vars(config)[NAME]",
    "return config.__dict__.get(NAME)",
    "return getter(MODULES[0])",
    "return dict(inspect.getmembers(config))[NAME]",
    "return language_of(MODULES[0])",
    "return TEMPLATE.format(config)",
    "import app_config; return TEMPLATE.format(app_config)",
    'return getattr(Defaults, "LANGUAGE")',
    "return getattr(defaults, NAME)",
    "return TEMPLATE.format(defaults)",
    "return forwarding.LANGUAGE",
    "return forwarding[NAME]",
    "return stored().LANGUAGE",
    "return string.LANGUAGE",
    "return getattr(string, NAME)",
    'return getattr(settings, "LANGUAGE", "en")',
    "from django.conf import settings; return settings.LANGUAGE",
]
UNKNOWABLE = [
    "return globals()[NAME]",
    'return eval("config.LANGUAGE")',
    'return sys.modules["app_config"].LANGUAGE',
    'return importlib.import_module("app_config").LANGUAGE',
    'return load("app_config").LANGUAGE',
    'return __import__("app_config").LANGUAGE',
    "return getattr(settings, NAME)",
]


@pytest.fixture
def config(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    configure_django()
    monkeypatch.setitem(sys.modules, "app_config", ModuleType("app_config"))
    return sys.modules["app_config"]


def program(body: str) -> Any:
    module = ModuleType("program")
    exec(SOURCE % body, vars(module))
    return module


@pytest.mark.parametrize("body", [*KNOWABLE, *UNKNOWABLE])
def test_a_changed_setting_changes_the_response(
    ask: Ask, config: ModuleType, body: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    module = program(body)
    # Only the place that the function reads changes, so that no other can alter the key.
    places = {"efaults": module.Defaults, "stored": module.stored(), "string": module.string, "globals": module}
    owner = next((place for word, place in places.items() if word in body), config)
    for language in ("de", "fr"):
        if "settings" not in body:
            monkeypatch.setattr(owner, "LANGUAGE", language, raising=False)
        with override_settings(LANGUAGE=language):
            assert [ask(module.run, "x") for _ in range(2)] == [language] * 2
    assert len(module.calls) == (2 if body in KNOWABLE else 4)
    assert caplog.text.count("`cache_key`") == (body in UNKNOWABLE)


@pytest.mark.parametrize(
    "body",
    [
        'import os.path; return os.path.expandvars("$APP_LANGUAGE")',
        'from starlette.config import Config; return Config()("APP_LANGUAGE")',
    ],
)
@pytest.mark.usefixtures("config")
def test_a_library_may_read_the_environment(ask: Ask, body: str, monkeypatch: pytest.MonkeyPatch) -> None:
    module = program(body)
    for language in ("de", "de", "fr", "fr"):
        monkeypatch.setenv("APP_LANGUAGE", language)
        assert ask(module.run, "x") == language
    assert len(module.calls) == 2


def test_a_setting_that_appears_replaces_its_default(ask: Ask, config: ModuleType) -> None:
    module = program(KNOWABLE[0])
    assert ask(module.run, "x") == "en"
    vars(config)["UNRELATED"] = 1
    assert (ask(module.run, "x"), len(module.calls)) == ("en", 1)
    vars(config)["LANGUAGE"] = "fr"
    assert ask(module.run, "x") == "fr"


@pytest.mark.parametrize("form", ["value", "function", "function of the arguments"])
def test_a_given_key_replaces_the_inspection(ask: Ask, config: Any, form: str) -> None:
    module = program('return prompt + eval("config.LANGUAGE")')
    for config.LANGUAGE in ("de", "fr"):
        key = {"value": config.LANGUAGE, "function": lambda: config.LANGUAGE}.get(form, lambda _: config.LANGUAGE)
        assert [ask(module.run, each, cache_key=key) for each in "aba"] == [each + config.LANGUAGE for each in "aba"]
    assert module.calls == list("abab")


@pytest.mark.parametrize(
    "key",
    [
        "lambda lang=config.LANGUAGE: lang",
        "lambda text, lang=config.LANGUAGE: lang",
        "lambda name='LANGUAGE': getattr(config, name, None)",
        "lambda prompt=None, user=None: user and config.LANGUAGE",
        "lambda *args, **kwargs: args[1] and kwargs['model'] and config.LANGUAGE",
        "variable.get",
    ],
)
def test_a_key_function_gets_only_the_arguments_that_it_asks_for(ask: Ask, config: Any, key: str) -> None:
    variable: ContextVar[str] = ContextVar("language")
    calls: list[object] = []

    def run(prompt: str, user: str, model: str) -> Any:
        calls.append((prompt, user, model))
        return config.LANGUAGE

    for config.LANGUAGE in ("de", "de", "fr", "fr"):
        variable.set(config.LANGUAGE)
        given = eval(key, {"config": config, "variable": variable})
        assert ask(run, "x", "ann", kwargs={"model": "m"}, cache_key=given) == config.LANGUAGE
    assert len(calls) == 2


@pytest.mark.usefixtures("tollgate_clock")
def test_the_decorator_takes_a_key(endpoint: str) -> None:
    calls: list[int] = []
    decorate = optimize_api_call(endpoint, cache_key="v1")
    first, second = decorate(lambda: calls.append(1)), decorate(lambda: calls.append(2))
    functions: list[Any] = [first, second, first]
    for function in functions:
        function()
    assert calls == [1, 2]
