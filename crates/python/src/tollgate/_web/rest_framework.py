"""Recognizes the views, URL patterns and exceptions of Django REST framework without importing it."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterable
from typing import Any

#: The endings that `format_suffix_patterns` appends to a `path` and to a `re_path`.
_FORMAT_SUFFIX = re.compile(r"(?:<drf_format_suffix[^:]*:\w+>|\\\.\(\?P<\w+>[^<>]+\)/\?\$)$")


def is_api_view(view_class: object) -> bool:
    """True for a subclass of `APIView`."""
    return isinstance(view_class, type) and issubclass(view_class, _imported("views", "APIView"))


def is_api_exception(error: Exception) -> bool:
    """True for an `APIException`."""
    return isinstance(error, _imported("exceptions", "APIException"))


def function_behind(method: Any) -> Any:
    """The function that a method created by `api_view` calls, or None. Only the method's closure refers to it."""
    if getattr(method, "__module__", None) != "rest_framework.decorators":
        return None
    handler = inspect.unwrap(method)
    cell = dict(zip(handler.__code__.co_freevars, handler.__closure__ or ())).get("func")
    return cell.cell_contents if cell else None


def without_format_suffix(pattern: Any, siblings: Iterable[Any]) -> Any:
    """The URL pattern that `format_suffix_patterns` derived `pattern` from, or else `pattern`."""
    stem, has_suffix = _FORMAT_SUFFIX.subn("", str(pattern.pattern))
    if not has_suffix:
        return pattern
    same_view = (each for each in siblings if getattr(each, "callback", None) is pattern.callback)
    return next((each for each in same_view if str(each.pattern).rstrip("$").rstrip("/") == stem), pattern)


def _imported(module: str, name: str) -> Any:
    """A class of the framework, or an empty tuple of classes if the application has not imported it."""
    return getattr(sys.modules.get(f"rest_framework.{module}"), name, ())
