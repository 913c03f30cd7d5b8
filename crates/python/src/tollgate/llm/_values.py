"""Inspects and copies the values that pass through a call."""

from __future__ import annotations

import contextlib
import copy
import dis
import gc
from collections import deque
from enum import Enum
from types import CellType, FunctionType, MemberDescriptorType
from typing import Any, Callable, Optional

ATOMS = (type(None), bool, int, float, complex, str, bytes)
COLLECTIONS = (list, tuple, set, frozenset, deque)
#: Methods of iterators, streams, awaitables, files, sockets and queues.
CONSUMING = ("__next__", "__anext__", "__aiter__", "__await__", "read", "recv", "get_nowait")


def is_consumable(value: object) -> bool:
    """True if using the value may use it up."""
    return any(hasattr(type(value), name) for name in CONSUMING)


def attributes(value: object) -> dict[str, Any]:
    """Returns an object's instance variables and slots, without evaluating its properties."""
    found = dict(getattr(value, "__dict__", ()))
    for kind in type(value).__mro__:
        for name, slot in vars(kind).items() if "__slots__" in vars(kind) else ():
            if isinstance(slot, MemberDescriptorType):
                with contextlib.suppress(AttributeError):
                    found[name] = slot.__get__(value)
    return found


def bag_of(value: object) -> Optional[dict[Any, Any]]:
    """Returns the content of an object that serves its attributes from one dictionary, such as Starlette's `State`."""
    held = list(attributes(value).values()) if hasattr(type(value), "__getattr__") else []
    return held[0] if len(held) == 1 and type(held[0]) is dict else None


def held_by_cache(cached: object) -> list[object]:
    """Returns the objects that an `lru_cache` holds, including its results, in an order that hits do not change."""
    held = [each for each in gc.get_referents(cached) if each is not vars(cached)]
    # A bounded cache refers to its results before its table. An unbounded one has them in the table.
    table = next(each for each in reversed(held) if type(each) is dict)
    return sorted((each for each in (*held, *table.values()) if each is not table), key=id)


def snapshot(result: Any) -> Optional[tuple[Any]]:
    """Returns a deep copy of a result in a tuple, or None if the result cannot be returned twice."""
    try:
        return (copy.deepcopy(result),) if _is_data(result, set()) else None
    except Exception:  # noqa: BLE001 - copying may raise anything
        return None


def _is_data(value: Any, seen: set[int]) -> bool:
    if type(value) in ATOMS or isinstance(value, (type, Enum)) or id(value) in seen:
        return True
    if (
        is_consumable(value)
        or callable(value)
        or any(hasattr(type(value), name) for name in ("__enter__", "__aenter__"))
    ):
        return False
    seen.add(id(value))
    items = value.values() if isinstance(value, dict) else value if isinstance(value, COLLECTIONS) else ()
    return all(_is_data(part, seen) for part in (*items, *attributes(value).values()))


def with_current_variables(func: Callable[..., Any]) -> Optional[Callable[..., Any]]:
    """Returns a copy of a function that keeps its variables' current values, even if the caller's loop moves on.

    Returns None if a variable is unassigned. The variables that the function itself assigns stay shared.
    """
    if not isinstance(func, FunctionType):
        return func
    code = func.__code__
    stores = {step.argval: step.opname for step in dis.get_instructions(code) if step.opname.startswith("STORE_")}
    try:
        named = zip(code.co_freevars, func.__closure__ or ())
        cells = tuple(cell if name in stores else CellType(cell.cell_contents) for name, cell in named)
    except ValueError:
        return None
    scope = func.__globals__ if "STORE_GLOBAL" in stores.values() else dict(func.__globals__)
    fixed = FunctionType(code, scope, func.__name__, func.__defaults__, cells)
    fixed.__kwdefaults__ = func.__kwdefaults__
    return fixed
