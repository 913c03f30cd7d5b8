"""Treats skips as the Rust tests do: they fail when `CI` is set, and are appended to `TEST_SKIP_LOG` otherwise."""

from __future__ import annotations

import os
from collections.abc import Generator
from pathlib import Path
from typing import TypeVar

import pytest

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _checked((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _checked((yield))


def _checked(report: Report) -> Report:
    # pytest describes a skip by a tuple of file, line and reason. An expected failure is also "skipped", but has run.
    if not report.skipped or not isinstance(report.longrepr, tuple):
        return report

    missing = " ".join(report.longrepr[2].removeprefix("Skipped: ").split())
    if os.environ.get("CI", "").lower() not in ("", "false", "0"):
        report.outcome = "failed"
        report.longrepr = f"missing requirement: {missing}. No test is skipped when CI is set"
    elif log := os.environ.get("TEST_SKIP_LOG"):
        with Path(log).open("a", encoding="utf-8") as file:
            file.write(f"{report.nodeid}\t{missing}\n")
    return report
