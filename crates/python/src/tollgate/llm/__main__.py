"""Command-line replacement for the legacy optimiser's `utilities.py`. Commands apply to the whole cluster."""

from __future__ import annotations

import argparse
import json
import sys
import time
from pathlib import Path
from typing import Optional

from tollgate.errors import TollgateError
from tollgate.llm._optimiser import PREFIX
from tollgate.llm._system import AdvancedRateLimitSystem, get_advanced_rate_limiter

EXAMPLES = """examples:
  python -m tollgate.llm emergency                       put the cluster in emergency mode for an hour
  python -m tollgate.llm normal                          put the cluster in normal mode for an hour
  python -m tollgate.llm stats                           show the mode and the last hour's calls by function
  python -m tollgate.llm analytics --output report.json

Set TOLLGATE_URL to the node URL and TOLLGATE_TOKEN to your API token.
"""


def main(arguments: Optional[list[str]] = None) -> int:
    """Runs a command. Returns the exit code: 0, or 2 after an error."""
    parser = argparse.ArgumentParser(
        prog="python -m tollgate.llm",
        description="Set the cluster mode or show LLM call statistics.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = ["emergency", "reduced", "normal", "adaptive", "stats", "status", "analytics"]
    parser.add_argument("command", choices=commands, help="mode to set or report to show")
    parser.add_argument("--output", "-o", type=Path, help="output file for analytics (default: stdout)")
    given = parser.parse_args(arguments)
    try:
        print(_run(get_advanced_rate_limiter(), given.command, given.output))
    except (TollgateError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    return 0


def _run(system: AdvancedRateLimitSystem, command: str, output: Optional[Path]) -> str:
    """Runs a command and returns its output."""
    if command in ("stats", "status"):
        return _stats(system)
    if command != "analytics":
        system.set_mode(command)
        return "mode is selected automatically" if command == "adaptive" else f"mode set to {command} for an hour"
    report = json.dumps(system.export_analytics(), indent=2, default=str)
    if output is None:
        return report
    output.write_text(report + "\n")
    return f"wrote {output}"


def _stats(system: AdvancedRateLimitSystem) -> str:
    """Formats the cluster mode and a table of the functions called in the last hour."""
    mode, intervals = system.cluster_stats(time.time() - 3600)
    lines = [f"mode: {mode}", "", f"{'FUNCTION':<40} {'CALLS':>8} {'FAILED':>8} {'ERRORS':>8}"]
    totals: dict[str, list[int]] = {}
    for interval in intervals:
        for lane, stats in interval.lanes.items():
            prefix, _, func_name = lane.partition(":")
            if prefix == PREFIX:
                total = totals.setdefault(func_name, [0, 0])
                total[0] += stats.calls
                total[1] += stats.failed_calls
    for func_name, (calls, failed) in sorted(totals.items()):
        lines.append(f"{func_name:<40} {calls:>8} {failed:>8} {failed / max(calls, 1):>8.1%}")
    return "\n".join(lines)


if __name__ == "__main__":
    sys.exit(main())
