"""Tests the legacy import paths, the load test and the documentation examples."""

from __future__ import annotations

import csv
import importlib
import os
import re
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest
from processes import Node, free_port

ROOT = Path(__file__).parent.parent
GUIDES = ROOT.parent.parent / "docs/guides"
PAGES = [
    ROOT / "README.md",
    *(GUIDES / f"{name}.md" for name in ("python", "optimiser", "adaptive-batching")),
    GUIDES.parent / "reference/clients.md",
]


def test_the_table_of_imports_is_true() -> None:
    imports = r"^\| `from (\S+) import (\w+)` \| `from (\S+) import (\w+)` \|$"
    rows = re.findall(imports, (GUIDES / "migration.md").read_text(), re.MULTILINE)
    assert len(rows) >= 6
    for old_module, old_name, new_module, new_name in rows:
        shim = importlib.import_module(f"tollgate.compat.{old_module}")
        assert getattr(shim, old_name) is getattr(importlib.import_module(new_module), new_name)


def examples(page: Path) -> list[str]:
    """The complete programs on a page."""
    blocks: list[str] = re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL)
    programs = [block for block in blocks if block.startswith(("import", "from"))]
    assert programs, f"{page} has no examples"
    return programs


@pytest.mark.parametrize(
    "example", [example for page in PAGES for example in examples(page)], ids=lambda text: text.split("\n")[0]
)
def test_the_documented_examples_run(example: str, node: Node) -> None:
    environment = {**os.environ, "TOLLGATE_URL": node.url, "RATE_LIMIT_DELAY": "0"}
    run = subprocess.run(
        [sys.executable, "-W", "error", "-c", example], env=environment, capture_output=True, text=True, check=False
    )
    assert (run.returncode, run.stderr) == (0, "")


def test_it_installs_from_a_git_url(tmp_path: Path) -> None:
    checkout, target = tmp_path / "checkout", tmp_path / "installed"
    shutil.copytree(ROOT, checkout / "crates/python", ignore=shutil.ignore_patterns(".*_cache", "__pycache__"))
    author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    for words in (["init", "-q"], ["add", "."], [*author, "commit", "-qm", "Test"]):
        subprocess.run(["git", *words], cwd=checkout, check=True)

    (requirement,) = re.findall(r'pip install "(git\+\S+)"', (GUIDES / "python.md").read_text())
    pip = [sys.executable, "-m", "pip", "-q", "install", "--no-deps", "--no-build-isolation", "--target", str(target)]
    subprocess.run([*pip, requirement.replace("$REPOSITORY", checkout.as_uri())], check=True)
    program = f"import tollgate; assert tollgate.__file__.startswith({str(target)!r}); tollgate.Client('memory://')"
    subprocess.run([sys.executable, "-c", program], env={"PYTHONPATH": str(target)}, cwd=tmp_path, check=True)


def test_the_wheel_needs_nothing_but_what_it_requires(node: Node, tmp_path: Path) -> None:
    pip = [sys.executable, "-m", "pip", "-q", "--disable-pip-version-check"]
    # The build backend is one of the test requirements.
    subprocess.run([*pip, "wheel", "--no-deps", "--no-build-isolation", "-w", str(tmp_path), str(ROOT)], check=True)
    (wheel,) = tmp_path.glob("*.whl")
    venv.create(tmp_path / "empty")
    python = str(tmp_path / "empty" / "bin" / "python")
    subprocess.run([*pip, "--python", python, "install", str(wheel)], check=True)
    program = """
import importlib.resources
import tollgate.asgi, tollgate.llm, tollgate.wsgi, tollgate.compat.src.utils.rate_limiter

assert tollgate.Client().acquire("users")
assert tollgate.Client("memory://").acquire("users", labels={"tier": "basic"}).remaining == 19
assert (importlib.resources.files(tollgate) / "py.typed").is_file()
"""
    subprocess.run([python, "-I", "-c", program], env={"TOLLGATE_URL": node.url}, cwd=tmp_path, check=True)

    # Borrow pytest from this environment. Its directory comes last, so the wheel's package and entry point are used.
    (packages,) = (tmp_path / "empty").glob("lib/*/site-packages")
    (packages / "borrowed.pth").write_text(str(Path(pytest.__file__).parent.parent))
    (example,) = (each for each in examples(GUIDES / "python.md") if "tollgate_clock" in each)
    (tmp_path / "test_guide.py").write_text(
        f"{example}\nimport tollgate\nassert tollgate.__file__.startswith({str(packages)!r})\n"
    )
    command = [python, "-I", "-m", "pytest", "-q", "-W", "error", "-p", "no:locust", "test_guide.py"]
    subprocess.run(command, env={"TOLLGATE_URL": f"http://127.0.0.1:{free_port()}"}, cwd=tmp_path, check=True)


def test_the_load_test_runs_without_failures(node: Node, tmp_path: Path) -> None:
    options = ["--headless", "--users", "20", "--spawn-rate", "20", "--run-time", "10s", "--host", node.url]
    command = [
        sys.executable,
        "-m",
        "locust",
        "-f",
        str(ROOT / "locustfile.py"),
        *options,
        "--csv",
        str(tmp_path / "load"),
    ]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr
    with (tmp_path / "load_stats.csv").open() as file:
        total = list(csv.DictReader(file))[-1]
    assert int(total["Request Count"]) > 100
    assert int(total["Failure Count"]) == 0
