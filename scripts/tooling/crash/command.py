"""Run the crash test suite: `scripts/crash --cycles 100 --json`.

Four real nodes run under client load. Each cycle crashes one node or all four: at random, just before or after a
disk write, or during catch-up, optionally with a truncated log, a flipped bit, a full disk or failing syncs. The
suite checks that every acknowledged commit is on every node, that no validator cast conflicting votes, that every
restarted node catches up, and that a damaged store is rejected by name. The exit status is 1 if a check fails. A
seed reproduces the choices but not the timing.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import secrets
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Any
from unittest.mock import patch

from consilium.client.rpc.values import Hex32
from consilium.config.loader import write_peers
from consilium.config.sections.node import Peer
from consilium.ledger.crypto import SigningKey
from consilium.p2p.mesh import Address
from consilium.runtime.logging.setup import configure_logging
from consilium.runtime.net.ports import Reservation
from consilium.testkit.cluster import processes
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.crash.audit import audit
from scripts.tooling.crash.fleet import Fleet
from scripts.tooling.crash.load import Load
from scripts.tooling.crash.matrix import KINDS, Matrix
from scripts.tooling.crash.report import Report
from scripts.tooling.crash.runner import ProductNode
from scripts.tooling.crash.wiretap import Wiretap

NODES = 4
WRITE_BUFFER_BYTES = 256 * 1024
"""A small buffer makes the stores write tables and compact often, so that faults can hit both."""
PROGRESS_EVERY = 10
TAP_TIMEOUT_S = 20.0


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/crash", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--cycles", type=int, default=50, help="how often a node is taken down (default 50)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the random choices (default 1)")
    parser.add_argument("--kinds", nargs="+", default=list(KINDS), choices=list(KINDS), help="default: all")
    parser.add_argument("--folder", type=Path, help="keep the cluster here (default: a temporary folder)")
    parser.add_argument(
        "--minutes", type=float, default=0.0, help="stop after this time, even if cycles remain"
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object on standard output")
    return parser.parse_args()


async def run(arguments: argparse.Namespace) -> Report:
    """Create a cluster, run the cycles, stop the cluster and audit its disks."""
    report = Report()
    started_s = time.monotonic()
    key = SigningKey(secrets.token_bytes(32))
    with Reservation(1) as reservation:
        address = Address("127.0.0.1", reservation.ports[0])
        settings: dict[str, dict[str, Any]] = {
            "storage": {"write_buffer_bytes": WRITE_BUFFER_BYTES},
            "log": {"level": "warning"},
        }
        folder = arguments.folder or Path(tempfile.mkdtemp(prefix="consilium-crash-")) / "cluster"
        cluster = LocalCluster(NODES, folder, keep=True, settings=settings)
        async with cluster:
            fleet = Fleet(cluster)
            members = {
                bytes(node.card().node_key): Address(node.config().p2p.host, node.config().p2p.port)
                for node in cluster.nodes
            }
            for node in cluster.nodes:
                config = node.config()
                write_peers(
                    config.peers_path, [*config.p2p.peers, Peer(key=Hex32(key.public), address=str(address))]
                )
            reservation.yield_to_nodes()
            try:
                for node in cluster.nodes:  # Nodes read their list of allowed peers at start-up.
                    await fleet.kill(node.index)
                    fleet.launch(node.index)
                await asyncio.gather(*(fleet.wait_healthy(node.index) for node in cluster.nodes))
                async with Wiretap(key, cluster.genesis.chain_id, address.port, members) as tap:
                    await tap.wait_connected(TAP_TIMEOUT_S)
                    load = Load(fleet, arguments.seed)
                    async with load:
                        matrix = Matrix(fleet, load, tap, report, arguments.seed, arguments.kinds)
                        await cycles(matrix, arguments, started_s)
                    # The fleet runs the nodes, so the cluster does not know which are up.
                    await fleet.cluster.wait_height(await fleet.head(), fleet.up())
                    report.votes_heard = tap.ballots.votes
                    report.contradicting_votes = len(tap.ballots.contradictions)
                    report.violations += tap.ballots.contradictions
            finally:
                await fleet.end()
    await asyncio.to_thread(audit, cluster.nodes, cluster.genesis.chain_id, load.acknowledged, report)
    report.seconds = time.monotonic() - started_s
    if arguments.folder is None and report.good:
        shutil.rmtree(folder.parent)
    else:
        print(f"the cluster is kept in {cluster.folder}", file=sys.stderr)
    return report


async def cycles(matrix: Matrix, arguments: argparse.Namespace, started_s: float) -> None:
    """Run cycles until all are done, the time is up, or a node fails to restart."""
    for cycle_number in range(1, arguments.cycles + 1):
        if arguments.minutes and time.monotonic() - started_s > 60 * arguments.minutes:
            return
        try:
            await matrix.cycle()
        except Exception as error:  # noqa: BLE001  # any failure must appear in the report
            matrix.report.violated(f"cycle {cycle_number}: {type(error).__name__}: {error}")
            return
        if cycle_number % PROGRESS_EVERY == 0:
            report = matrix.report
            print(
                f"{cycle_number} cycles in {time.monotonic() - started_s:.0f} s: {report.kills} kills, "
                f"{len(report.violations)} violations",
                file=sys.stderr,
                flush=True,
            )


def main() -> int:
    arguments = parse()
    configure_logging("error", "console")
    with patch.object(processes, "spawn", ProductNode):
        report = asyncio.run(run(arguments))
    if arguments.json:
        print(json.dumps(report.as_json(), indent=2))
    else:
        for name, value in report.as_json().items():
            print(f"{name}: {value}")
    return 0 if report.good else 1


if __name__ == "__main__":
    sys.exit(main())
