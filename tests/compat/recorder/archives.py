"""Writes the files of a fixture."""

from __future__ import annotations

import json
import lzma
import tarfile
from collections.abc import Iterable
from pathlib import Path


def write_json(file: Path, value: object) -> None:
    """Writes indented JSON."""
    file.write_text(json.dumps(value, indent=1) + "\n")


def write_compressed(file: Path, text: str) -> None:
    """Writes text in the xz format."""
    file.write_bytes(lzma.compress(text.encode()))


def pack(archive: Path, root: Path, paths: Iterable[Path]) -> None:
    """Writes a tar.xz of `paths`, named relative to `root`, without owners and times."""

    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    with tarfile.open(archive, "x:xz", preset=9) as tar:
        for path in paths:
            tar.add(path, path.relative_to(root), filter=anonymous)
