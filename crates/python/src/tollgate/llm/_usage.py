"""Finds how a function uses the variables and attributes outside it."""

from __future__ import annotations

import dis
import functools
from collections import deque
from dataclasses import dataclass
from types import CodeType

#: Methods that add to a collection without reading it.
APPENDS = ("append", "appendleft", "add", "extend")
LOADS = ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "LOAD_ATTR", "LOAD_METHOD")
#: Instructions that only some Python versions put between the operands of an expression.
PADDING = ("PUSH_NULL", "EXTENDED_ARG", "NOP", "PRECALL")


@dataclass(frozen=True)
class Usage:
    """Names of variables and attributes, by use."""

    #: Global variables that are loaded.
    global_names: frozenset[str] = frozenset()
    #: Names whose content is used, other than to append to it or to take its length.
    read: frozenset[str] = frozenset()
    appended: frozenset[str] = frozenset()
    #: Targets of `+=`.
    incremented: frozenset[str] = frozenset()

    def __or__(self, other: Usage) -> Usage:
        return Usage(**{name: names | vars(other)[name] for name, names in vars(self).items()})

    def is_bookkeeping(self, name: str, value: object) -> bool:
        """True for a counter or an append-only log, which records calls rather than feeding them."""
        if name in self.incremented:
            counts = value.values() if isinstance(value, dict) else value if isinstance(value, list) else [value]
            return all(type(count) in (int, float) for count in counts)
        return name in self.appended and name not in self.read and isinstance(value, (list, set, deque))


@functools.lru_cache(maxsize=4096)
def usage_of(code: CodeType) -> Usage:
    """Analyses a function and the functions and comprehensions nested in it."""
    steps = [step for step in dis.get_instructions(code) if step.opname not in PADDING]
    read, appended, incremented = set(), set(), set()
    for place, step in enumerate(steps):
        if step.opname in LOADS:
            after = steps[place + 1]
            if after.opname in ("LOAD_ATTR", "LOAD_METHOD") and after.argval in APPENDS:
                appended.add(step.argval)
            elif not _is_measured(steps, place):
                read.add(step.argval)
        elif step.opname == "INPLACE_ADD" or (step.opname, step.argrepr) == ("BINARY_OP", "+="):
            incremented.add(_target(steps, place))

    global_names = {step.argval for step in steps if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")}
    usage = Usage(frozenset(global_names), frozenset(read), frozenset(appended), frozenset(incremented))
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            usage |= usage_of(constant)
    return usage


def _is_measured(steps: list[dis.Instruction], place: int) -> bool:
    """True if the value loaded at `place` is the argument of `len`."""
    if not steps[place + 1].opname.startswith("CALL") or steps[place + 1].arg != 1:
        return False
    while steps[place].opname == "LOAD_ATTR":
        place -= 1
    return (steps[place - 1].opname, steps[place - 1].argval) == ("LOAD_GLOBAL", "len")


def _target(steps: list[dis.Instruction], place: int) -> str:
    """Returns the name that the `+=` at `place` changes, or an empty string if it is local or unknown."""
    store = next(step for step in steps[place:] if step.opname.startswith("STORE_"))
    if store.opname != "STORE_SUBSCR":
        return str(store.argval) if store.opname in ("STORE_GLOBAL", "STORE_DEREF", "STORE_ATTR") else ""

    # `counts[key] += 1` loads the collection and the key, and then duplicates both.
    copies = ("COPY", "DUP_TOP_TWO")
    while place > 1 and (steps[place].opname not in copies or steps[place - 1].opname in copies):
        place -= 1
    collection, key = steps[place - 2], steps[place - 1]
    is_simple = key.opname.startswith("LOAD_") and key.opname != "LOAD_ATTR"
    return str(collection.argval) if is_simple and collection.opname in LOADS else ""
