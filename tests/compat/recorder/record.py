"""Records the stored data, backups and interfaces of a release.

Usage: python3 -B tests/compat/recorder/record.py BINARY tests/fixtures/COMMIT

BINARY is built from this checkout. The recorder needs Linux, Python 3.10, libfaketime, and root for a mount namespace.
It does not overwrite a fixture, and appends the checksums of the new files to SHA256SUMS beside the new folder.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import re
import shutil
import tempfile
from pathlib import Path

import configuration
import exchanges
import resp
import restores
import stored_data
from archives import write_compressed
from clusters import ONE_NODE, THREE_NODES
from processes import Binary, expect


def main() -> None:
    """Records into a temporary folder, so that a failure leaves no partial fixture."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["binary", "fixture"]:
        parser.add_argument(name, type=lambda path: Path(path).resolve())
    arguments = parser.parse_args()
    fixture: Path = arguments.fixture
    expect(fixture.parent.is_dir(), f"{fixture.parent} is not a folder")
    expect(not fixture.exists(), f"{fixture} exists, and recorded fixtures are never rewritten")

    with tempfile.TemporaryDirectory() as temporary:
        work, out = Path(temporary), Path(temporary) / "fixture"
        out.mkdir()
        # The help texts contain the name of the file.
        binary = Binary(Path(shutil.copy(arguments.binary, work / "tollgate")))
        (out / "version.json").write_text(binary.run(["version", "--json"]).stdout)
        write_compressed(out / "help.json.xz", json.dumps(help_texts(binary, []), indent=1))
        configuration.record(binary, work, out)
        exchanges.record(binary, work, out)
        resp.record(binary, work, out)
        stored_data.record(binary, ONE_NODE, work, out)
        restores.record(binary, THREE_NODES, stored_data.record(binary, THREE_NODES, work, out), work, out)
        shutil.copytree(out, fixture, copy_function=shutil.copyfile)

    with (fixture.parent / "SHA256SUMS").open("a") as checksums:
        for file in sorted(fixture.iterdir()):
            checksum = hashlib.sha256(file.read_bytes()).hexdigest()
            checksums.write(f"{checksum}  tests/fixtures/{fixture.name}/{file.name}\n")


def help_texts(binary: Binary, command: list[str]) -> dict[str, str]:
    """The output of `-h` for a command and all of its subcommands."""
    text = binary.run([*command, "-h"]).stdout
    texts = {" ".join(["tollgate", *command]): text}
    section = "".join(re.findall(r"[Cc]ommands:\n((?:  .*\n)+)", text))
    for name in re.findall(r"^  (\S+)", section, re.MULTILINE):
        if name != "help":
            texts.update(help_texts(binary, [*command, name]))
    return texts


if __name__ == "__main__":
    main()
