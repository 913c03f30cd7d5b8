"""Hashes the values that a function can reach."""

from __future__ import annotations

import builtins
import functools
import hashlib
import importlib.util
import inspect
import itertools
import logging
import operator
import os
import pickle
import sys
import sysconfig
from collections import deque
from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from dataclasses import replace
from enum import Enum
from pathlib import Path
from types import BuiltinMethodType, CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any, Optional

from tollgate.llm._usage import ANY, Usage, result_of, usage_of
from tollgate.llm._values import ATOMS, COLLECTIONS, attributes, is_consumable

#: Maximum number of values in a key. A call that reaches more has no key.
MAX_VALUES = 20_000
#: Attributes of a library's client, public or private, that determine whom it calls and as which user.
CLIENT_SETTINGS = ("auth", "base_url", "client", "cookies", "custom_headers", "headers", "params")
#: Methods that Python calls without naming them.
IMPLICIT = frozenset(
    f"__{name}__" for name in ("call", "init", "get", "getattr", "getattribute", "getitem", "missing", "str", "format")
)
#: Built-in functions, and other functions and attributes, through which code can read any state of the process.
OPAQUE_BUILTINS = frozenset(("eval", "exec", "globals", "__import__"))
OPAQUE = frozenset(("import_module", "resolve_name", "import_string", "_getframe", "currentframe", "__globals__"))
_DYNAMIC = "it looks up modules or variables by name"
_CACHED = functools._lru_cache_wrapper
_GETTERS = (operator.attrgetter, operator.methodcaller)


class UnidentifiableError(Exception):
    """The inputs of a call cannot be determined. The message says why."""


@functools.lru_cache(maxsize=4096)
def _is_library(module: str) -> bool:
    """True for a module of the standard library or of an installed package."""
    package = module.partition(".")[0]
    if module in sys.builtin_module_names or package == "tollgate":
        return True
    path = getattr(sys.modules.get(module), "__file__", None) or ""
    if path.startswith(sysconfig.get_path("stdlib")) or "site-packages" in path or "dist-packages" in path:
        return True

    # `pip install --target` puts packages anywhere, with their metadata beside them.
    folders = getattr(sys.modules.get(package), "__path__", ())
    return any(any(Path(folder).parent.glob(f"{package}[-_]*.dist-info")) for folder in folders)


class Walk:
    """Hashes a graph of values.

    `usage` describes the code through which a value was reached. It is None for an argument, which has no bookkeeping.
    """

    def __init__(self, home: Optional[str], inputs: set[str], known: Usage) -> None:
        self.hash = hashlib.blake2b(digest_size=32)
        self.pinned: list[object] = []
        self.temperatures: list[float] = []
        self.flows: set[tuple[str, str]] = set()
        #: Names left out as bookkeeping. Those in `inputs` never are.
        self.skipped: set[str] = set()
        #: The usage of each function found, and the names of the members of modules and classes that were left out.
        #: `ANY` stands for members whose names are unknown.
        self.usages: list[Usage] = []
        self.omitted: set[str] = set()
        self._inputs = inputs
        #: The usage of all functions that an earlier walk found.
        self._known = known
        #: IDs of the modules and classes that are handed to other code, which may read any of their settings.
        self._exposed: set[int] = set()
        #: Module of the called function, which is application code wherever it is installed.
        self._home = home
        #: Each visited value's number, and the value, so that its ID is not reused.
        self._seen: dict[tuple[int, Optional[Usage]], tuple[int, object]] = {}
        self._left = MAX_VALUES

    def add(self, value: Any, usage: Optional[Usage]) -> None:
        """Adds a value with its type, because 1, 1.0 and True are equal."""
        self._left -= 1
        if self._left < 0:
            raise UnidentifiableError(f"it reaches more than {MAX_VALUES} values")
        visit = id(value), None if type(value) is FunctionType else usage
        if type(value) in ATOMS:
            self._write(value)
        elif visit in self._seen:
            self._write(("seen", self._seen[visit][0]))
        else:
            self._seen[visit] = len(self._seen), value
            self._pin(type(value))
            self._content(value, usage)
            self._write(("end",))

    def add_identity(self, func: object) -> None:
        """Adds which function is called on which object, without their state."""
        if isinstance(func, (MethodType, BuiltinMethodType)):
            self._pin(func.__self__)
            self._write(func.__qualname__)
            func = getattr(func, "__func__", None)
        self._pin(func.__code__ if isinstance(func, FunctionType) else func)
        if inner := isinstance(func, FunctionType) and vars(func).get("__wrapped__"):
            self.add_identity(inner)

    def add_environment(self) -> None:
        """Adds all environment variables, because any library may read them."""
        self._write(repr(sorted(os.environ.items())))

    def _write(self, plain: object) -> None:
        self.hash.update(pickle.dumps(plain))

    def _pin(self, value: object) -> None:
        self.pinned.append(value)
        self._write(("id", id(value)))

    def _is_own(self, module: Optional[str]) -> bool:
        return module is None or module == self._home or not _is_library(module)

    def _content(self, value: Any, usage: Optional[Usage]) -> None:
        if _is_proxy(value):
            # A proxy such as `flask.request` stands for another object in each request.
            raise UnidentifiableError("it reads the current request")
        if value is sys.modules or any(value is vars(builtins)[name] for name in OPAQUE_BUILTINS):
            raise UnidentifiableError(_DYNAMIC)
        if any(value is each for each in (getattr, hasattr, vars)) or isinstance(value, _GETTERS):
            self.usages.append(Usage(read=frozenset({ANY})))
        self._by_kind(value, usage)

    def _by_kind(self, value: Any, usage: Optional[Usage]) -> None:
        if isinstance(value, FunctionType):
            self._function(value)
        elif isinstance(value, (type, ModuleType)):
            self._namespace(value, usage or Usage(), is_exposed=usage is None or id(value) in self._exposed)
        elif (parts := _wrapped(value)) is not None:
            self.add(parts, usage and usage | _usage_by(value))
        elif isinstance(value, (Enum, logging.Logger)) or (usage and isinstance(value, itertools.count)):
            self._pin(value)
        elif is_consumable(value) or isinstance(value, os.PathLike):
            raise UnidentifiableError(f"the content of a {type(value).__name__} is unknown")
        elif isinstance(value, (Mapping, *COLLECTIONS)):
            self._collection(value, usage)
        else:
            self._object(value, usage)

    def _collection(self, value: Any, usage: Optional[Usage]) -> None:
        if isinstance(value, Mapping):
            for name, item in value.items():
                self._entry(name, item, usage)
        else:
            for item in value:
                self.add(item, usage)
        if self._is_own(type(value).__module__):
            self._variables(attributes(value).items(), usage)

    def _entry(self, name: object, value: object, usage: Optional[Usage]) -> None:
        if isinstance(name, str) and name.lower() == "temperature" and isinstance(value, (int, float)):
            self.temperatures.append(value)
        if isinstance(name, str) and (code := _code_of(value)):
            self.flows.add((result_of(code), name))
        self.add(name, usage)
        self.add(value, usage)

    def _variables(self, variables: Iterable[tuple[str, Any]], usage: Optional[Usage]) -> None:
        self._write(("variables",))
        for name, value in variables:
            self._variable(name, value, usage)

    def _variable(self, name: str, value: Any, usage: Optional[Usage]) -> bool:
        """Adds a variable without its bookkeeping. Returns False if nothing is left of it."""
        if usage and self._skips(name, value, usage):
            return False
        if usage and usage.uses_whole(name):
            self._exposed |= {id(value), id(type(value))}
        is_table = isinstance(value, (dict, list)) and not self._is_own(type(value).__module__)
        if usage and is_table and any(each.partition("[")[0] == name for each in usage.incremented):
            self._pin(value)
            items, value = value.items() if isinstance(value, dict) else enumerate(value), {}
            for key, item in items:
                label = f"{name}[{key!r}]"
                if not self._skips(
                    label if label in usage.read | usage.assigned | usage.incremented else name, item, usage
                ):
                    value[key] = item
        self._entry(name, value, usage)
        return True

    def _skips(self, name: str, value: object, usage: Usage) -> bool:
        """True for a counter, a log, a write-only value or a list of errors to raise, which feed no response."""
        is_counter = name in usage.incremented and type(value) in (int, float)
        is_log = name in usage.appended and isinstance(value, (list, set, deque))
        is_record = is_log or (name in usage.assigned and type(value) in ATOMS)
        is_raised = name in usage.raised and type(value) is list and all(isinstance(e, BaseException) for e in value)
        if name in self._inputs or not (is_counter or is_raised or (is_record and name not in usage.read)):
            return False
        self.skipped.add(name)
        return True

    def _function(self, func: FunctionType) -> None:
        if not self._is_own(func.__globals__.get("__name__")):
            if func.__name__ in OPAQUE:
                raise UnidentifiableError(_DYNAMIC)
            self._pin(func)
            self.add(getattr(func, "__wrapped__", None), Usage())
            return

        usage, scope = usage_of(func.__code__), func.__globals__
        if (usage.global_names - scope.keys()) & OPAQUE_BUILTINS or usage.read & OPAQUE:
            raise UnidentifiableError(_DYNAMIC)
        self.usages.append(usage)
        self._pin(func.__code__)
        self._pin(scope)
        self.flows |= usage.flows
        self._imports(usage, scope.get("__package__"))
        self.add((func.__defaults__, func.__kwdefaults__), usage)
        self._variables(vars(func).items(), usage)
        self._variables(((name, scope[name]) for name in sorted(usage.global_names) if name in scope), usage)
        for name, cell in zip(func.__code__.co_freevars, func.__closure__ or ()):
            if not self._variable(name, cell.cell_contents, usage):
                self._pin(cell)

    def _imports(self, usage: Usage, package: Optional[str]) -> None:
        for imported in sorted(usage.imports):
            module = importlib.util.resolve_name(imported, package)
            for name in (module, module.partition(".")[0]):
                # A library without settings is left out, so that its first import does not change the key.
                if name in sys.modules and (self._is_own(name) or self._settings_of(sys.modules[name], usage)):
                    self._variable(name, sys.modules[name], usage)

    def _namespace(self, value: Any, usage: Usage, *, is_exposed: bool) -> None:
        """Adds a module or class, with the members that any code may read."""
        self._pin(value)
        if isinstance(value, type):
            usage = self._with_methods(value, usage)
            members = self._members(value)
            is_exposed |= usage.uses_whole("self") or usage.uses_whole("cls")
            if self._is_own(type(value).__module__):
                self.add(type(value), usage)
        elif self._is_own(value.__name__):
            members = vars(value)
        else:
            # An application's settings may be in an installed package too.
            constants = {name: each for name, each in vars(value).items() if name.isupper() and type(each) in ATOMS}
            members = {**constants, **self._settings_of(value, usage)}

        named = (usage.read | IMPLICIT) & members.keys()
        self._variables(((name, members[name]) for name in sorted(named)), usage)
        others = {name for name in members.keys() - named if not name.startswith("__")}
        if ANY not in self._known.read:
            read = {name for name in others if name in self._known.read or (is_exposed and _is_setting(members[name]))}
            self.omitted |= others - read
            others = read
        if others:
            self._variables(((name, members[name]) for name in sorted(others)), usage | self._known)

    def _settings_of(self, library: ModuleType, usage: Usage) -> dict[str, Any]:
        """A library's members are constant, except its settings and those such as `flask.request`."""
        members = vars(library)
        return {
            name: members[name] for name in (usage.read | self._known.read) & members.keys() if _may_vary(members[name])
        }

    def _members(self, kind: type) -> dict[str, Any]:
        own = (base for base in reversed(kind.__mro__) if self._is_own(base.__module__))
        return {name: member for base in own for name, member in vars(base).items()}

    def _with_methods(self, kind: type, usage: Usage) -> Usage:
        """Adds the usage of a class's methods. Only those that the call can reach define its counters."""
        # A data class reads all its fields in `__eq__` and `__repr__`, including its logs.
        members = self._members(kind)
        left = {name: _usage_by(members[name]) for name in members.keys() - {"__eq__", "__repr__"}}
        while reached := (usage.read | {"__call__"}) & left.keys():
            for name in reached:
                usage |= left.pop(name)
        read = usage.read.union(*(each.read for each in left.values()))
        return replace(usage, read=read, appended=usage.appended.union(*(each.appended for each in left.values())))

    def _object(self, value: object, usage: Optional[Usage]) -> None:
        kind: Any = type(value)
        has_identity = kind.__eq__ is object.__eq__
        if has_identity:
            self._pin(value)

        if self._is_own(kind.__module__) or kind is SimpleNamespace:
            self.add(kind, usage)
            self._variables(attributes(value).items(), usage and self._with_methods(kind, usage))
            if kind is not SimpleNamespace and any(map(_is_native, kind.__mro__[:-1])):
                self._write(value)
        elif usage and "_wrapped" in attributes(value):
            self._lazy_settings(value, usage)
        else:
            self._library_object(value, usage, has_identity=has_identity)

    def _library_object(self, value: object, usage: Optional[Usage], *, has_identity: bool) -> None:
        """Adds data by its pickled content, and a client or lock by its identity and public settings."""
        found = attributes(value)
        if isinstance(value, BaseException):
            found["args"] = value.args
        if isinstance(value, _CACHED) and value.cache_info().currsize and not inspect.signature(value).parameters:
            # The function returns its stored object, such as the settings, which the program can change.
            self.add(value(), usage)
        if usage is None or not has_identity:
            try:
                self._write(value)
            except Exception:
                if usage is None and not (has_identity and found):
                    raise
                self._pin(value)
        for name, item in found.items():
            is_setting = type(item) in (*ATOMS, *COLLECTIONS, dict) or self._is_own(type(item).__module__)
            if (
                name == "__wrapped__"
                or name.lstrip("_") in CLIENT_SETTINGS
                or (is_setting and not name.startswith("_"))
            ):
                self._entry(name, item, usage)

    def _lazy_settings(self, value: object, usage: Usage) -> None:
        """Adds an object such as Django's `settings`, whose attributes come from another one."""
        if ANY in self._known.read or id(value) in self._exposed:
            raise UnidentifiableError("it reads settings by a computed name")
        self._pin(value)
        names = sorted(name for name in usage.read | self._known.read if name.isidentifier() and name[0] != "_")
        self._variables(((name, getattr(value, name)) for name in names if hasattr(value, name)), usage)
        self.omitted.add(ANY)


def _is_setting(member: object) -> bool:
    """True for plain data, as opposed to code, clients and files."""
    return type(member) in (*ATOMS, *COLLECTIONS, dict, SimpleNamespace) or isinstance(member, Enum)


def _is_proxy(value: object) -> bool:
    return hasattr(type(value), "_get_current_object")


def _may_vary(member: object) -> bool:
    """True for a setting, a context-local value, the table of modules, or a submodule that may hold one."""
    if _is_proxy(member) or type(member) in (*ATOMS, ContextVar, ModuleType) or member is sys.modules:
        return True
    return "_wrapped" in getattr(member, "__dict__", ())


def _is_native(kind: type) -> bool:
    """True for a class such as `str`, whose instances hold content outside their attributes."""
    return isinstance(vars(kind).get("__new__"), BuiltinMethodType)


def _wrapped(value: object) -> Optional[list[object]]:
    """Returns the parts of a method, partial, property or context variable, or None for any other value."""
    if isinstance(value, MethodType):
        return [value.__func__, value.__self__]
    if isinstance(value, BuiltinMethodType):
        return [value.__qualname__, value.__self__]
    if isinstance(value, functools.partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, (staticmethod, classmethod)):
        return [value.__func__]
    if isinstance(value, property):
        return [value.fget]
    return [value.get(None)] if isinstance(value, ContextVar) else None


def _usage_by(member: object) -> Usage:
    """Returns the usage of the function behind a method or property. It is empty for any other value."""
    code = _code_of(member)
    return usage_of(code) if code else Usage()


def _code_of(member: object) -> Optional[CodeType]:
    func = (_wrapped(member) or [member])[0]
    inner = inspect.unwrap(func) if isinstance(func, FunctionType) else None
    return inner.__code__ if isinstance(inner, FunctionType) else None
