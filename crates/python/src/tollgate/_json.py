"""Conversion between the models and JSON."""

from __future__ import annotations

import dataclasses
import functools
import json
import typing
from collections.abc import Mapping, Sequence
from typing import Any, Callable, Optional, TypeVar, Union

from tollgate import models

T = TypeVar("T")
Reader = Callable[[Any], Any]


def dumps(value: Any) -> bytes:
    """Serialises a value, which may contain models, to JSON.

    Raises:
        TypeError: The value contains an unsupported type.
        ValueError: The value contains NaN or infinity.
    """
    return _encode(value).encode()


def _plain(value: Any) -> Any:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        kind: type = type(value)
        return {name: inner for attribute, name in _names(kind) if (inner := getattr(value, attribute)) is not None}
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Sequence):
        return list(value)
    raise TypeError(f"{type(value).__name__} is not JSON serializable")


_encode = json.JSONEncoder(default=_plain, allow_nan=False, separators=(",", ":")).encode


def loads(kind: type[T], text: bytes, **extra: Any) -> T:
    """Parses a model from JSON. Unknown fields are ignored for compatibility with newer nodes.

    Raises:
        ValueError: The input is not valid JSON or does not match the model.
    """
    try:
        value = json.loads(text)
        if dataclasses.is_dataclass(kind):
            return typing.cast(T, read_model(kind, value, **extra))
        return typing.cast(T, value)
    except (TypeError, KeyError, AttributeError) as error:
        raise ValueError(f"invalid {kind.__name__}: {error!r}") from error


def read_model(kind: type, value: Mapping[str, Any], **extra: Any) -> Any:
    """Builds a model from a parsed JSON object."""
    known = {attribute: read(value[name]) for attribute, name, read in _plan(kind) if name in value}
    return kind(**known, **extra)


def with_attribute_names(kind: type, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Renames the JSON fields that a model spells differently, such as `except`. Other names are unchanged."""
    attributes = {name: attribute for attribute, name in _names(kind)}
    return {attributes.get(name, name): value for name, value in fields.items()}


@functools.cache
def _plan(kind: type) -> list[tuple[str, str, Reader]]:
    """Returns the attribute name, JSON name and converter of each field of a model."""
    hints = typing.get_type_hints(kind, vars(models))
    return [(field.name, _json_name(field), _reader(hints[field.name])) for field in dataclasses.fields(kind)]


@functools.lru_cache(maxsize=256)
def _names(kind: type) -> list[tuple[str, str]]:
    return [(field.name, _json_name(field)) for field in dataclasses.fields(kind)]


def _json_name(field: dataclasses.Field[Any]) -> str:
    return str(field.metadata.get("name", field.name))


def _reader(hint: Any) -> Reader:
    """Returns the JSON converter for a type. Only models need conversion, including those in lists and dicts."""
    model = _model_within(hint)
    if model is None:
        return _as_it_is
    outer = typing.get_origin(hint)
    if outer is Union:
        inner = _reader(next(kind for kind in typing.get_args(hint) if _model_within(kind)))
        return lambda value: None if value is None else inner(value)
    if outer is list:
        read = _reader(typing.get_args(hint)[0])
        return lambda values: [read(value) for value in values]
    if outer is dict:
        read = _reader(typing.get_args(hint)[1])
        return lambda values: {name: read(value) for name, value in values.items()}
    return functools.partial(read_model, model)


def _as_it_is(value: Any) -> Any:
    return value


def _model_within(hint: Any) -> Optional[type]:
    if isinstance(hint, type) and dataclasses.is_dataclass(hint):
        return hint
    return next((found for kind in typing.get_args(hint) if (found := _model_within(kind))), None)
