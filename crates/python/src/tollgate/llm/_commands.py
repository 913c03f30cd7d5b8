"""Command-line replacement for the legacy optimiser's `utilities.py`. Commands apply to the whole cluster."""

from __future__ import annotations

import argparse
import csv
import io
import json
import sys
import time
from pathlib import Path
from typing import Optional

from tollgate.errors import TollgateError
from tollgate.llm._counts import COUNTERS, total
from tollgate.llm._system import MODES, AdvancedRateLimitSystem, get_advanced_rate_limiter

EXAMPLES = """examples:
  python -m tollgate.llm emergency                       put the cluster in emergency mode for an hour
  python -m tollgate.llm normal                          put the cluster in normal mode for an hour
  python -m tollgate.llm stats                           show the mode and the last hour's calls by function
  python -m tollgate.llm invalidate --tag mail           invalidate cached responses in running programs
  python -m tollgate.llm analytics --output report.json

Set TOLLGATE_URL to the node URL and TOLLGATE_TOKEN to your API token.
"""


def main(arguments: Optional[list[str]] = None) -> int:
    """Runs a command. Returns the exit code: 0, or 2 after an error."""
    parser = argparse.ArgumentParser(
        prog="python -m tollgate.llm",
        description="Set the cluster mode, invalidate cached responses or show LLM call statistics.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("command", choices=[*MODES, "stats", "status", "analytics", "invalidate"])
    parser.add_argument(
        "--output", "-o", type=Path, help="output file (default: stdout); .csv selects CSV for analytics"
    )
    parser.add_argument("--context", help="invalidate only the responses with this context")
    parser.add_argument("--tag", help="invalidate only the responses with this tag")
    given = parser.parse_args(arguments)
    if given.command != "invalidate" and (given.context, given.tag) != (None, None):
        parser.error("--context and --tag apply only to invalidate")
    try:
        text = _run(get_advanced_rate_limiter(), given)
        if given.output is not None:
            given.output.write_text(text + "\n", encoding="utf-8")
            text = f"wrote {given.output}"
    except (TollgateError, OSError, ValueError) as error:
        sys.stderr.write(f"error: {error}\n")
        return 2
    sys.stdout.write(text + "\n")
    return 0


def _run(system: AdvancedRateLimitSystem, given: argparse.Namespace) -> str:
    """Runs a command and returns its output."""
    if given.command in MODES:
        system.set_mode(given.command)
        return (
            "mode is selected automatically"
            if given.command == "adaptive"
            else f"mode set to {given.command} for an hour"
        )
    if given.command == "invalidate":
        system.invalidate_cache(given.context, given.tag, strict=True)
        return "cached responses invalidated"
    return format_analytics(system, given.output) if given.command == "analytics" else format_stats(system)


def format_analytics(system: AdvancedRateLimitSystem, output: Optional[Path]) -> str:
    """Formats the analytics of all programs: as CSV if `output` has that suffix, and otherwise as JSON."""
    if output is None or output.suffix.lower() != ".csv":
        return json.dumps(system.export_analytics(all_programs=True), indent=2, default=str)
    text = io.StringIO()
    writer = csv.DictWriter(text, ["at_ms", "endpoint", *COUNTERS], lineterminator="\n")
    writer.writeheader()
    writer.writerows(vars(row) for program in system.programs() for row in program.report.rows)
    return text.getvalue().rstrip("\n")


def format_stats(system: AdvancedRateLimitSystem) -> str:
    """Formats the cluster mode, the caches and a table of the functions called in the last hour."""
    since, lines = time.time() - 3600, [f"mode: {system.get_mode()}"]
    rows = [row for program in system.programs() for row in program.report.rows if row.at_ms >= 1000 * since]
    cache = system.get_comprehensive_stats(all_programs=True)["optimization"]["cache"]
    lines.append("cache: {total_entries} entries, {total_size_mb:.1f} MB, hit rate {hit_rate:.1f}%".format(**cache))

    columns = "{:<40}" + " {:>8}" * 6
    lines += ["", columns.format("FUNCTION", "CALLS", "FAILED", "ERRORS", "CACHED", "SHARED", "RETRIED")]
    for name in sorted({row.endpoint for row in rows}):
        sums = total([row for row in rows if row.endpoint == name])
        rate = f"{sums.errors / max(sums.calls, 1):.1%}"
        lines.append(columns.format(name, sums.calls, sums.errors, rate, sums.cached, sums.shared, sums.retried))
    return "\n".join(lines)
