"""Records configurations, after checking with the binary that they omit no key and no enumerated value."""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from archives import pack, write_json
from processes import Binary, expect
from settings import CONFIGURATIONS, FOR_VARIABLES, NAMED_FILES, VARIABLES

#: Resembles no key and no value, so the binary responds with the list of those that it knows.
UNKNOWN = "zzzzzzzzzzzzzzzzzzzzzzzz"

#: The list of values in the error for an unknown one.
ENUMERATION = r"(?:must be|expected) one of (`?\w+`?(?:, `?\w+`?)+)"

#: Maps whose keys the user chooses.
NAMED_ENTRIES = {"rate_limits", "models", "rules", "prices"}

KeyPath = tuple[str | int, ...]


def record(binary: Binary, work: Path, out: Path) -> None:
    """Writes the configurations, the files that they name, and the cases for variables."""
    folder = work / "configuration"
    folder.mkdir()
    for name, text in NAMED_FILES.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    for name, document in {**CONFIGURATIONS, "for-variables": FOR_VARIABLES}.items():
        (folder / f"{name}.yaml").write_text("".join(yaml_lines(document)))
        checked = binary.run(["config", "check", f"{name}.yaml"], cwd=folder)
        expect(checked.returncode == 0, checked.stderr)

    for name, (valid, invalid) in VARIABLES.items():
        good, bad = (binary.run(["config", "check", "for-variables.yaml"], {name: v}, folder) for v in (valid, invalid))
        expect(good.returncode == 0, f"{name}: {good.stderr}")
        expect(bad.returncode == 2 and name in bad.stderr, f"{name} is not read: {bad.stderr}")
    cases = [{"name": name, "valid": valid, "invalid": invalid} for name, (valid, invalid) in VARIABLES.items()]
    write_json(folder / "variables.json", cases)

    used = {item for document in CONFIGURATIONS.values() for item in used_items(document)}
    known = {item for document in CONFIGURATIONS.values() for item in known_items(binary, folder, document)}
    expect("cluster.shards" in known, "the binary's errors no longer list the keys")
    expect(known <= used, f"settings.py omits {sorted(known - used)}")
    (folder / "keys.txt").write_text("".join(f"{item}\n" for item in sorted(known)))
    pack(out / "configuration.tar.xz", folder, sorted(folder.iterdir()))


def yaml_lines(value: Any, indent: str = "") -> Iterator[str]:
    """Maps and lists of maps in block style, and everything else as JSON."""
    entries = (
        [(f"{key}:", entry) for key, entry in value.items()] if isinstance(value, dict) else [("-", v) for v in value]
    )
    for lead, entry in entries:
        if isinstance(entry, dict) or (isinstance(entry, list) and isinstance(entry[0], dict)):
            yield f"{indent}{lead}\n"
            yield from yaml_lines(entry, indent + "  ")
        else:
            yield f"{indent}{lead} {json.dumps(entry)}\n"


def walk(value: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Any]]:
    """Every value of a document, with its path."""
    yield path, value
    if isinstance(value, (dict, list)):
        for key, entry in value.items() if isinstance(value, dict) else enumerate(value):
            yield from walk(entry, (*path, key))


def general(path: KeyPath) -> str:
    """A path with `*` for indexes and for names that the user chooses."""
    is_free = [isinstance(key, int) or parent in NAMED_ENTRIES for parent, key in zip(("", *path), path)]
    return ".".join("*" if free else str(key) for free, key in zip(is_free, path))


def used_items(document: dict[str, Any]) -> Iterator[str]:
    """The keys and values that a document uses."""
    for path, value in walk(document):
        yield general(path)
        yield f"{general(path)} = {value}"


def known_items(binary: Binary, folder: Path, document: dict[str, Any]) -> Iterator[str]:
    """The keys that the binary accepts in each map of a document, and the values for each of its enumerations."""

    def error_with(path: KeyPath, value: object) -> str:
        changed = parent = copy.deepcopy(document)
        for key in path[:-1]:
            parent = parent[key]  # type: ignore[index]
        parent[path[-1]] = value  # type: ignore[index]
        probe = folder.parent / "probe.yaml"
        probe.write_text(json.dumps(changed))
        return binary.run(["config", "check", str(probe)], cwd=folder).stderr

    for path, value in walk(document):
        if isinstance(value, dict) and (keys := re.search("expected one of (.*)", error_with((*path, UNKNOWN), 1))):
            yield from (general((*path, key)) for key in keys[1].split(", "))
        if isinstance(value, str) and (values := re.search(ENUMERATION, error_with(path, UNKNOWN))):
            yield from (f"{general(path)} = {name.strip('`')}" for name in values[1].split(", "))
