"""Tests that the `.pth` file and the pytest plugin do not affect programs that do not use the package."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest


def run(folder: Path, *arguments: str) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_importing_limits_loads_no_other_module(tmp_path: Path) -> None:
    program = "import limits; limits.storage.storage_from_string('memory://'); print(sorted(sys.modules))"
    unhook = "sys.meta_path[:] = [each for each in sys.meta_path if 'tollgate' not in repr(each)]"
    assert run(tmp_path, "-c", f"import sys; {program}") == run(tmp_path, "-c", f"import sys; {unhook}; {program}")


@pytest.mark.parametrize("scheme", ["tollgate", "async+tollgate"])
def test_the_first_use_of_a_scheme_loads_its_storage(tmp_path: Path, scheme: str) -> None:
    program = f"import limits; print(type(limits.storage.storage_from_string('{scheme}://', timeout=9)).__name__)"
    assert run(tmp_path, "-c", program).strip() == f"{'Async' * ('+' in scheme)}TollgateStorage"


def test_a_module_named_tollgate_is_never_run(tmp_path: Path) -> None:
    (tmp_path / "tollgate.py").write_text("raise SystemExit('imported')")
    (tmp_path / "test_own.py").write_text("""
import limits, pytest

def test_limits():
    assert limits.storage.storage_from_string("memory://").check()
    with pytest.raises(limits.errors.ConfigurationError, match="tollgate.py hides it"):
        limits.storage.storage_from_string("tollgate://")
""")
    assert "1 passed" in run(tmp_path, "-m", "pytest", "-p", "no:locust", "test_own.py")


def test_another_hook_can_wrap_the_finders(tmp_path: Path) -> None:
    program = """
import sys, types
sys.meta_path[:] = [types.SimpleNamespace(find_spec=each.find_spec) for each in sys.meta_path]
import limits
print("tollgate" in limits.storage.SCHEMES)
"""
    assert run(tmp_path, "-c", program).strip() == "True"
