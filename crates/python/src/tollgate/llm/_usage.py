"""Finds how a function uses the variables and attributes outside it."""

from __future__ import annotations

import dis
import functools
import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from types import CodeType
from typing import Any, NamedTuple

#: Destination of a value that can select a response: an argument, an index, a condition or any unknown use.
INPUT = "<input>"
#: Methods that add to a collection without reading it.
APPENDS = ("append", "appendleft", "add", "extend")
#: Functions whose arguments affect nothing but their result and the program's output.
TRANSPARENT = ("len", "str", "format", "dict", "SimpleNamespace", "print")
#: Functions that take an object and the name of one of its attributes.
LOOKUPS = ("getattr", "hasattr")
#: Functions and attributes that can reach any attribute of an object.
REFLECTIVE = frozenset(
    ("vars", "dir", "__dict__", "__getattribute__", "attrgetter", "methodcaller", "getmembers", "getattr_static")
)
#: Attributes that give access to all others of their owner.
OPENERS = ("__dict__", "__getattribute__", "__getattr__")
#: Stands for the attributes that a function reads by a computed name.
ANY = "<any>"
#: Instructions that move no value of the program.
PADDING = re.compile("PUSH_NULL|EXTENDED_ARG|NOP|PRECALL|KW_NAMES|RESUME|POP_BLOCK|GET_AWAITABLE|END_SEND|.*_INTERRUPT")
#: Instructions of some Python versions, expressed in those of others. `MERGE` combines values into one.
EQUIVALENTS = {
    "DUP_TOP": [("COPY", 1)],
    "DUP_TOP_TWO": [("COPY", 2), ("COPY", 2)],
    "ROT_TWO": [("SWAP", 2)],
    "ROT_THREE": [("SWAP", 3), ("SWAP", 2)],
    **{name: [("ADD", 2)] for name in ("BINARY_ADD", "INPLACE_ADD", "+", "+=")},
    **{name: [("MERGE", 2)] for name in ("BINARY_MODULO", "%", "COMPARE_OP", "FORMAT_WITH_SPEC", "SEND", "YIELD_FROM")},
    **{name: [("MERGE", 1)] for name in ("FORMAT_SIMPLE", "CONVERT_VALUE", "TO_BOOL")},
    "[]": [("BINARY_SUBSCR", 2)],
}


@dataclass(frozen=True)
class Usage:
    """Names of variables, attributes and items such as `stats['calls']`, by use."""

    #: Global variables that are loaded.
    global_names: frozenset[str] = frozenset()
    #: Modules that are imported, with leading dots if relative.
    imports: frozenset[str] = frozenset()
    #: Each imported name with the variable that it is bound to.
    aliases: frozenset[tuple[str, str]] = frozenset()
    #: String constants, which may be the names of settings.
    literals: frozenset[str] = frozenset()
    #: Names whose content is used, other than to append to it or to take its length.
    read: frozenset[str] = frozenset()
    appended: frozenset[str] = frozenset()
    assigned: frozenset[str] = frozenset()
    incremented: frozenset[str] = frozenset()
    raised: frozenset[str] = frozenset()
    #: Each name with a destination of its value: a local variable, the function that returns it, or `INPUT`.
    flows: frozenset[tuple[str, str]] = frozenset()

    @property
    def names(self) -> frozenset[str]:
        """All that the code names, as an attribute or in a string."""
        return self.read | self.literals

    def uses_whole(self, name: str) -> bool:
        """True if a global or local variable is used other than to read one of its attributes."""
        names = {name, *(alias for imported, alias in self.aliases if imported == name)}
        if "locals" in self.global_names and any(imported == name for imported, _ in self.aliases):
            return True
        return any(source.endswith(".*") and source[:-2].rpartition(">")[2] in names for source, _ in self.flows)

    def __or__(self, other: Usage) -> Usage:
        return Usage(**{name: names | vars(other)[name] for name, names in vars(self).items()})


def inputs_of(flows: Collection[tuple[str, str]]) -> set[str]:
    """Returns the names whose values reach `INPUT`."""
    found = {INPUT}
    while more := {source for source, target in flows if target in found} - found:
        found |= more
    return found


@functools.lru_cache(maxsize=4096)
def usage_of(code: CodeType) -> Usage:
    """Analyses a function and the functions and comprehensions nested in it."""
    trace = _Trace(code)
    for place in range(len(trace.steps)):
        trace.follow(place)
    if trace.unresolved_lookups or trace.found["read"] & REFLECTIVE:
        trace.found["read"].add(ANY)
    trace.found["literals"].update(constant for constant in code.co_consts if isinstance(constant, str))
    usage = Usage(**{name: frozenset(names) for name, names in trace.found.items()})
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            usage |= usage_of(constant) | Usage(flows=frozenset({(result_of(constant), INPUT)}))
    return usage


def result_of(code: CodeType) -> str:
    """Returns the name of a function's result. It is also the prefix of its local variables."""
    return f"<{code.co_name}:{code.co_firstlineno}>"


def _steps(code: CodeType) -> Iterator[tuple[str, Any]]:
    """Yields instructions and their arguments in a form that is the same for all Python versions."""
    previous = ""
    for step in dis.get_instructions(code):
        op, count = step.argrepr if step.opname == "BINARY_OP" else step.opname, step.arg or 0
        if op in EQUIVALENTS:
            yield from EQUIVALENTS[op]
        elif parts := re.findall("(?:LOAD|STORE)_FAST", op):
            names = step.argval if len(parts) > 1 else [step.argval]
            yield from zip(parts, (result_of(code) + name for name in names))
        elif re.fullmatch("CALL(_FUNCTION|_METHOD)?(_KW)?", op):
            yield "CALL", count + op.endswith("_KW")
        elif re.fullmatch("BUILD_(STRING|TUPLE|LIST|MAP|CONST_KEY_MAP)", op):
            yield "MERGE", {"BUILD_MAP": 2 * count, "BUILD_CONST_KEY_MAP": count + 1}.get(op, count)
        elif op == "FORMAT_VALUE":
            yield "MERGE", 2 if count & 4 else 1
        elif not PADDING.fullmatch(op) and (previous, op) != ("SEND", "YIELD_VALUE"):
            yield {"LOAD_METHOD": "LOAD_ATTR", "LOAD_SMALL_INT": "LOAD_CONST"}.get(op, op), step.argval
        previous = op


class _Value(NamedTuple):
    name: str = ""
    #: The names from which the value was computed.
    sources: frozenset[str] = frozenset()
    #: `repr` of a constant.
    literal: str = ""


class _Trace:
    """Follows values across the stack. A branch or an unknown instruction makes all of them inputs."""

    def __init__(self, code: CodeType) -> None:
        self.steps = list(_steps(code))
        self.found: dict[str, set[Any]] = {name: set() for name in vars(Usage())}
        #: Uses of `LOOKUPS`, less the calls whose attribute name is a constant.
        self.unresolved_lookups = 0
        self._result = result_of(code)
        self._stack: list[_Value] = []

    def follow(self, place: int) -> None:
        """Applies one instruction."""
        (op, arg), stack = self.steps[place], self._stack
        if op == "LOAD_CONST":
            stack.append(_Value(literal=repr(arg)))
        elif re.fullmatch("LOAD_(GLOBAL|NAME|DEREF|FAST|ATTR)|IMPORT_FROM", op):
            self._load(op, arg, self.steps[place + 1])
        elif re.fullmatch("STORE_(GLOBAL|DEREF|FAST|ATTR|SUBSCR)", op):
            last = next(name for name, _ in reversed([("", 0), *self.steps[:place]]) if not re.match("LOAD|SWAP", name))
            self._store(op, arg, is_sum=last == "ADD")
        elif op == "BINARY_SUBSCR":
            stack.append(self._item(*self._pop(2)))
            self.found["read"].add(stack[-1].name)
        elif op in ("MERGE", "ADD"):
            stack.append(_merge(self._pop(arg)))
        elif op in ("COPY", "SWAP"):
            top = self._pop(arg)
            stack += [*top, top[0]] if op == "COPY" else [top[-1], *top[1:-1], top[0]]
        elif op == "CALL":
            self._call(*self._pop(arg + 1))
        else:
            self._consume(place)

    def _consume(self, place: int) -> None:
        op, arg = self.steps[place]
        exits = (name for name, _ in self.steps[place + 1 :] if re.search("JUMP|RETURN|RAISE|STORE", name))
        # A condition that only raises selects no response.
        if op == "POP_TOP" or (op.startswith("POP_JUMP") and next(exits, "") == "RAISE_VARARGS"):
            self._pop(1)
        elif op == "RAISE_VARARGS":
            self.found["raised"] |= _merge(self._pop(arg)).sources
        elif op == "IMPORT_NAME":
            self.found["imports"].add("." * int(self._pop(2)[0].literal) + arg)
            self._binds(arg.partition(".")[0], self.steps[place + 1])
        else:
            self._flow(_merge(self._pop(len(self._stack))).sources, self._result if op == "RETURN_VALUE" else INPUT)

    def _pop(self, count: int) -> list[_Value]:
        return [self._stack.pop() if self._stack else _Value() for _ in range(count)][::-1]

    def _flow(self, sources: Collection[str], target: str) -> None:
        self.found["flows"].update((source, target) for source in sources)

    def _load(self, op: str, name: str, after: tuple[str, Any]) -> None:
        owner = self._pop(1)[0] if op == "LOAD_ATTR" else _Value()
        self.unresolved_lookups += name in LOOKUPS
        if op in ("LOAD_GLOBAL", "LOAD_NAME"):
            self.found["global_names"].add(name)
        if after[0] == "LOAD_ATTR" and after[1] in APPENDS:
            self.found["appended"].add(name)
        elif not (after == ("CALL", 1) and self._stack and self._stack[-1].name == "len"):
            self.found["read"].add(name)
        # Binding an import to a variable is not a use of the whole value.
        is_binding = op == "IMPORT_FROM" and self._binds(name, after)
        sources = _merge([owner]).sources if name in OPENERS else owner.sources
        self._stack.append(_Value("" if is_binding else name, sources | {name}))

    def _binds(self, imported: str, after: tuple[str, Any]) -> bool:
        """Records the local variable that receives an import. False if there is none."""
        if after[0] not in ("STORE_FAST", "STORE_DEREF"):
            return False
        self.found["aliases"].add((imported, after[1].rpartition(">")[2]))
        return True

    def _call(self, func: _Value, *args: _Value) -> None:
        if func.name in LOOKUPS and len(args) > 1 and (name := args[1].literal.strip("'")).isidentifier():
            self.unresolved_lookups -= 1
            self.found["read"].add(name)
            owner = _merge(args[:1]) if name in OPENERS else args[0]
            self._stack.append(_Value(name, owner.sources | _merge(args[2:]).sources | {name}))
            return
        if func.name not in TRANSPARENT:
            self._flow(_merge(args).sources, INPUT)
        self._stack.append(_merge([func, *args]))

    def _item(self, owner: _Value, key: _Value) -> _Value:
        self._flow(key.sources, INPUT)
        if not key.literal or not owner.name.isidentifier():
            return owner
        name = f"{owner.name}[{key.literal}]"
        self._flow([name], owner.name)
        return _Value(name, owner.sources - {owner.name} | {name})

    def _store(self, op: str, name: str, *, is_sum: bool) -> None:
        own = {name}
        if op == "STORE_SUBSCR":
            owner, key = self._pop(2)
            name = self._item(owner, key).name
            own = {name, owner.name}
        elif op == "STORE_ATTR":
            self._flow([name], f"{self._pop(1)[0].name}.*")
        sources = _merge(self._pop(1)).sources
        if op == "STORE_FAST":
            self._flow(sources, name)
        elif is_sum and own & sources:
            self.found["incremented"].add(name)
            self._flow(sources, name)
        else:
            self.found["assigned"].add(name)
            self._flow(sources, INPUT)


def _merge(values: Collection[_Value]) -> _Value:
    """Combines values. Using an object `x` as a whole uses `x.*`, which stands for its attributes."""
    wholes = frozenset(f"{value.name}.*" for value in values if value.name)
    return _Value(sources=wholes.union(*(value.sources for value in values)))
