"""Tests that skipped tests fail in CI and are logged elsewhere."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

SKIPS = {
    "test_it.py::test": "def test(): pytest.skip('a\\n program')",
    "test_it.py::test_marked": "@pytest.mark.skip(reason='a program')\ndef test_marked(): ...",
    "test_it.py": "pytest.skip('a program', allow_module_level=True)",
}


def run_pytest(folder: Path, source: str, ci: str) -> subprocess.CompletedProcess[str]:
    (folder / "test_it.py").write_text(f"import pytest\n{source}\n")
    environment = {"PYTHONPATH": str(Path(__file__).parent), "CI": ci, "TEST_SKIP_LOG": str(folder / "log")}
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    command = [sys.executable, "-m", "pytest", "-p", "skips"]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("name", SKIPS)
def test_a_skip_fails_in_ci_and_is_logged_otherwise(tmp_path: Path, name: str) -> None:
    in_ci = run_pytest(tmp_path, SKIPS[name], "true")
    assert in_ci.returncode in (pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.INTERRUPTED)
    assert "missing requirement: a program" in in_ci.stdout
    assert not (tmp_path / "log").exists()

    assert "1 skipped" in run_pytest(tmp_path, SKIPS[name], "false").stdout
    assert (tmp_path / "log").read_text() == f"{name}\ta program\n"


def test_these_tests_run_with_the_hooks(pytestconfig: pytest.Config) -> None:
    assert pytestconfig.pluginmanager.has_plugin("skips")
