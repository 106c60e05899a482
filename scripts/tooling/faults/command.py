"""Inject infrastructure faults into one node of a real cluster, and show the messages that its operator sees.

Each fault is injected at run time and at start-up, repaired as the message advises, and followed by a restart. The
exit status is 1 if a fault is misdiagnosed, the advice would lose data, the other three nodes stop committing, or
an acknowledged transaction is missing.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys

from rich.console import Console

from consilium.appkit.cli.output import table
from consilium.runtime.logging.setup import configure_logging
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.crash import system_faults
from scripts.tooling.faults.faults import FAULTS
from scripts.tooling.faults.matrix import Matrix, Row

WIDTH = 160


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/faults", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [fault.name for fault in FAULTS]
    parser.add_argument("--only", nargs="+", choices=names, metavar="FAULT", help=f"from {', '.join(names)}")
    parser.add_argument("--short", action="store_true", help="run only a few cases, in half a minute")
    parser.add_argument("--json", action="store_true", help="print one JSON value on standard output")
    return parser.parse_args()


async def run(arguments: argparse.Namespace) -> list[Row]:
    """Run the selected cases in order on one cluster."""
    selected_faults = [
        fault
        for fault in FAULTS
        if (arguments.only is None or fault.name in arguments.only)
        and (fault.is_short or not arguments.short)
    ]
    rows: list[Row] = []
    async with LocalCluster(4, settings={"log": {"level": "warning"}}) as cluster, Matrix(cluster) as matrix:
        for fault in selected_faults:
            for phase, case in (("running", fault.running), ("starting", fault.starting)):
                if case is None:
                    continue
                row = await matrix.run(fault, phase)
                rows.append(row)
                result_text = row.failed or "holds"
                print(
                    f"{fault.name}, {phase}: {row.reads or 'goes on'}; {result_text}",
                    file=sys.stderr,
                    flush=True,
                )
    return rows


def main() -> int:
    arguments = parse()
    if not system_faults.available:
        print("fault injection needs Linux on x86-64 or arm64", file=sys.stderr)
        return 2
    configure_logging("error", "console")
    rows = asyncio.run(run(arguments))
    if arguments.json:
        print(json.dumps([row.as_json() for row in rows], indent=2))
    else:
        cells = [
            (
                row.fault,
                row.when,
                row.reads or "-",
                row.advice or "-",
                row.commits,
                row.back_s,
                row.failed or "yes",
            )
            for row in rows
        ]
        headings = ("fault", "when", "it reads", "what to do", "commits", "back, s", "holds")
        Console(width=WIDTH).print(table("One node of four", headings, cells))
    return 1 if any(row.failed for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
