"""Run the operators' emergency procedures on a network under load, and record the commands and their output.

Four founding nodes run the first release. The drill upgrades them one at a time, activates new rules, admits a
fifth institution, loses two machines (one with a backup and one without), and takes an object store offline. An
operator can type every line of the transcript on their own network.

The exit status is 1 if a step fails, if an acknowledged transaction or its receipt is missing on any node, or if
commits pause for longer than the limit.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest import mock

from rich.console import Console

from consilium.appkit.cli.output import table
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.node.membership.genesis import ceremony
from consilium.runtime import files
from consilium.runtime.logging.setup import configure_logging
from consilium.testkit.cluster import processes
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.drill import audit, programs
from scripts.tooling.drill.acts import ACTS, AFTER_UPGRADE, UPGRADE, Drill
from scripts.tooling.drill.people import Reader
from scripts.tooling.drill.record import Transcript
from tests.cluster.load import Load
from tests.cluster.upgrade_fixtures import forget_later_sections
from tests.support.servers.s3_mock import Store, s3_mock

WRITE_PAUSE_S = 1.0
STORE_OUTAGE_S = 5.0
STORE_OUTAGE_FULL_S = 600.0
PAUSE_LIMIT_S = 5.0
WIDTH = 110


@dataclass
class Record:
    """The outcome of a drill."""

    transcript: Transcript
    older: str = "this one"
    acknowledged: int = 0
    problems: list[str] = field(default_factory=list)
    seconds: float = 0.0

    def as_json(self) -> dict[str, Any]:
        """Return the outcome for `--json`."""
        return {
            "older_program": self.older,
            "acknowledged": self.acknowledged,
            "longest_pause_s": round(
                max((scenario.pause_s for scenario in self.transcript.acts), default=0.0), 2
            ),
            "seconds": round(self.seconds, 1),
            "problems": self.problems,
            "acts": [scenario.as_json() for scenario in self.transcript.acts],
        }


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/drill", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [name for name in ACTS if name != AFTER_UPGRADE]
    parser.add_argument("--only", nargs="+", choices=names, metavar="ACT", help=f"from: {'; '.join(names)}")
    parser.add_argument("--full", action="store_true", help="take the object store offline for ten minutes")
    parser.add_argument(
        "--pause-max",
        type=float,
        default=PAUSE_LIMIT_S,
        metavar="SECONDS",
        help="how long commits may pause (default %(default)s, the documented limit)",
    )
    parser.add_argument("--json", action="store_true", help="print one JSON value on standard output")
    return parser.parse_args()


def configure(cluster: LocalCluster, store: Store) -> None:
    """Write configurations in the first release's format. node-0 keeps its envelopes in an object store."""
    for node in cluster.nodes:
        forget_later_sections(node)
    first_node = cluster.nodes[0]
    files.create_secret(first_node.path / "s3.secret", "secret")
    change_config(
        first_node.path / CONFIG_FILE,
        {"s3.bucket": "envelopes", "s3.endpoint": store.url, "s3.access_key_id": "key"},
    )


async def run(arguments: argparse.Namespace) -> Record:
    """Run all selected scenarios in order on one network."""
    started_s = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="consilium-drill-") as work_folder:
        drill_outcome = Record(Transcript(Path(work_folder) / "network"))
        try:
            await play(arguments, Path(work_folder), drill_outcome)
        except Exception as error:  # noqa: BLE001  # the record reports any failure, such as a node crash
            drill_outcome.problems.append(f"{type(error).__name__}: {error}")
    drill_outcome.seconds = time.monotonic() - started_s
    return drill_outcome


async def play(arguments: argparse.Namespace, work_folder: Path, drill_outcome: Record) -> None:
    """Create the network, start the load, run the scenarios, and verify every acknowledged transaction."""
    scenario_names, transcript = arguments.only or list(ACTS), drill_outcome.transcript
    async with AsyncExitStack() as stack:
        old_release_nodes = set(range(4)) if UPGRADE in scenario_names else set[int]()
        if old_release_nodes and await asyncio.to_thread(programs.install_older, work_folder):
            drill_outcome.older = f"commit {programs.RELEASED}"
            stack.enter_context(mock.patch.object(ceremony, "first_rules", list))
        store = stack.enter_context(s3_mock())
        program = (str(work_folder / programs.OLDER), "node", "start")
        cluster = LocalCluster(
            4,
            transcript.folder,
            program=lambda node: program if node.index in old_release_nodes else processes.PROGRAM,
            prepare=lambda new_cluster: configure(new_cluster, store),
        )
        await stack.enter_async_context(cluster)
        readers = [
            await stack.enter_async_context(Reader(cluster, custodian_index, reader_index))
            for custodian_index, reader_index in ((0, 1), (2, 3))
        ]
        outage_s = STORE_OUTAGE_FULL_S if arguments.full else STORE_OUTAGE_S
        async with Load(cluster, range(4), WRITE_PAUSE_S) as load:
            drill = Drill(cluster, load, readers, store, transcript, old_release_nodes, outage_s)
            try:
                for name in scenario_names:
                    await drill.play(name)
            except Exception as error:  # noqa: BLE001  # the record must report every failure
                transcript.acts[-1].ended_s = time.monotonic()
                drill_outcome.problems.append(f"{transcript.acts[-1].name}: {type(error).__name__}: {error}")
        for scenario in transcript.acts:
            scenario.count_activity([acknowledged_s for acknowledged_s, _ in load.acknowledged], readers)
            if scenario.pause_s > arguments.pause_max:
                drill_outcome.problems.append(f"{scenario.name}: commits paused for {scenario.pause_s:.1f} s")
        drill_outcome.acknowledged = len(load.acknowledged)
        drill_outcome.problems += await audit.missing(
            cluster, [transaction_id for _, transaction_id in load.acknowledged]
        )


def show(drill_outcome: Record) -> None:
    """Print the outcome as a table."""
    headings = ("act", "seconds", "commits", "longest pause, s", "reads", "refused")
    rows = [
        (
            scenario.name,
            f"{scenario.ended_s - scenario.began_s:.0f}",
            scenario.commits,
            f"{scenario.pause_s:.1f}",
            scenario.reads,
            scenario.reads_refused,
        )
        for scenario in drill_outcome.transcript.acts
    ]
    console = Console(width=WIDTH)
    console.print(table("What people noticed", headings, rows))
    console.print(
        f"{drill_outcome.acknowledged} transactions acknowledged; {drill_outcome.seconds:.0f} s; "
        f"the older program: {drill_outcome.older}"
    )
    for problem in drill_outcome.problems:
        console.print(f"problem: {problem}", markup=False)


def main() -> int:
    arguments = parse()
    configure_logging("error", "console")
    drill_outcome = asyncio.run(run(arguments))
    if arguments.json:
        print(json.dumps(drill_outcome.as_json(), indent=2))
    else:
        show(drill_outcome)
    return 1 if drill_outcome.problems else 0


if __name__ == "__main__":
    sys.exit(main())
