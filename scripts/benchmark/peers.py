"""`scripts/bench peers`: compare Consilium with CometBFT on the same machine, in alternating runs.

Each round starts a new network of four validators for each system and loads it twice: with large batches for
throughput and CPU time, then with four clients and single transactions for latency. Both systems verify every
client signature once per node and sync their blocks, and only what all four nodes have counts.

The comparison uses CPU time per transaction, which is stable, whereas throughput varies by half between equal short
rounds. CometBFT and its driver are outside the project (`PEERS`), and need Go.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import shutil
from pathlib import Path
from typing import Any, Final

from consilium.ledger import compiled
from scripts.benchmark import rounds
from scripts.benchmark.report import given
from scripts.benchmark.rounds import Progress

ROOT: Final = Path(__file__).resolve().parents[2]
PEERS: Final = Path(os.environ.get("CONSILIUM_PEERS", ROOT.parent / "shared" / "peers"))
PEER: Final = "cometbft"
GO: Final = Path("/usr/local/go/bin")
"""Where Go's own packages put it, which is on few people's path."""
LATENCY_CLIENTS: Final = 4
LATENCY_TPS_MAX: Final = 1_000
"""The number of transactions to sign for each second of the latency run."""
LEFT_AS_THEY_ARE: Final = frozenset(
    ("INDEX", "APP_SYNC", "TX_BYTES", "WARM_S", "TIMEOUT_COMMIT", "GOSSIP_SLEEP", "FLUSH_THROTTLE", "MEMPOOL")
)
"""Environment variables that CometBFT's driver reads, but that may have another meaning in this environment."""
PEER_MAX_S: Final = 900.0
"""The first run builds the peer."""


def missing() -> str | None:
    """Return why CometBFT cannot run here, or None if it can."""
    if not (PEERS / PEER / "run").is_file():
        return f"{PEERS / PEER} is not there (CONSILIUM_PEERS names another folder)"
    if _go() is None:
        return f"Go is neither on PATH nor in {GO}"
    return None


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    found = []
    for number in range(1, options.rounds + 1):
        progress(f"round {number} of {options.rounds}: {PEER}")
        peer = await _peer(options, progress)
        progress(f"round {number} of {options.rounds}: consilium")
        own = await _own(options, progress)
        found.append(compared(own, peer))
        progress(f"round {number}: {found[-1]['cpu_to_peer']:.2f} of the peer's CPU time for a transaction")
    median = rounds.median(found)
    path = "in Python alone" if compiled.loops is None else "with the compiled path"
    return {
        "options": given(options),
        "compiled": compiled.loops is not None,
        "rounds": found,
        "median": median,
        "summary": f"Consilium, {path}, takes {median['cpu_to_peer']:.2f} of CometBFT's CPU time for a transaction "
        f"({options.state} state), and {median['p50_to_peer']:.2f} of its p50 with {LATENCY_CLIENTS} clients.",
    }


def compared(own: dict[str, Any], peer: dict[str, Any]) -> dict[str, Any]:
    """Return one round's figures for both systems and their ratios. A ratio below 1 favours Consilium."""
    return {
        "consilium": own,
        PEER: peer,
        "cpu_to_peer": own["cpu_us"] / peer["cpu_us"],
        "p50_to_peer": own["p50_ms"] / peer["p50_ms"],
    }


async def _own(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    seconds = options.seconds
    much = await rounds.one_round(progress, seconds=seconds, clients=options.clients, batch=options.batch)
    pool = int(LATENCY_TPS_MAX * (seconds + 3))
    few = await rounds.one_round(progress, seconds=seconds, clients=LATENCY_CLIENTS, batch=1, pool=pool)
    return {
        "committed_tps": much["committed_tps"],
        "cpu_us": sum(much["cpu_us_per_transaction"]["nodes"].values()),
        "p50_ms": few["latency_ms"]["p50"],
        "p99_ms": few["latency_ms"]["p99"],
    }


async def _peer(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    much = await _asked(options, progress, options.clients, options.batch)
    few = await _asked(options, progress, LATENCY_CLIENTS, 1)
    return {
        "committed_tps": much["committed_tps"],
        "cpu_us": much["cpu_s_per_tx"] * 1e6,
        "p50_ms": few["latency_ms"]["p50"],
        "p99_ms": few["latency_ms"]["p99"],
    }


async def _asked(options: argparse.Namespace, progress: Progress, clients: int, batch: int) -> dict[str, Any]:
    """One run of the peer's driver, which prints one line. Raises RuntimeError where it fails."""
    settings = {
        "SIGNATURES": "once",
        "STATE": options.state,
        "BATCH": str(batch),
        "PATH": f"{_go()}:{os.environ['PATH']}",
    }
    process = await asyncio.create_subprocess_exec(
        str(PEERS / PEER / "run"),
        str(options.seconds),
        str(clients),
        env={name: value for name, value in os.environ.items() if name not in LEFT_AS_THEY_ARE} | settings,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        said, complaints = await asyncio.wait_for(process.communicate(), PEER_MAX_S)
    finally:
        if process.returncode is None:
            process.terminate()  # The driver stops its own child processes.
            await process.wait()
    if process.returncode:
        raise RuntimeError(
            f"{PEER} ended with {process.returncode}: {complaints.decode(errors='replace')[-1_000:]}"
        )
    progress((complaints + said).decode(errors="replace").strip())
    result: dict[str, Any] = json.loads(said)
    return result


def _go() -> str | None:
    """The folder that has Go."""
    found = shutil.which("go") or shutil.which("go", path=str(GO))
    return None if found is None else str(Path(found).parent)
