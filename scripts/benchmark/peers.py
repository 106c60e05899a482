"""`scripts/bench peers`: compare Consilium with CometBFT on the same machine, in alternating runs.

Each round puts three loads on four validators of each system: large calls for CPU time, the same with a new signing
key for every transaction, and four clients with single transactions for latency. Both
systems verify every client signature once per node and sync their blocks, and only what all four nodes have counts.

Consilium runs the three loads on one network, whose state therefore grows. CometBFT gets a new network for each.
The comparison uses CPU time per transaction, which is stable, whereas throughput varies by half between equal short
rounds.
"""

from __future__ import annotations

import argparse
import asyncio
from typing import Any, Final

from consilium.ledger import compiled
from scripts.benchmark import cometbft, rounds
from scripts.benchmark.report import given
from scripts.benchmark.rounds import Progress
from scripts.benchmark.speedometer import Speedometer

CPU_TARGET: Final = 0.77
P50_TARGET: Final = 0.38
WARM_UP_S: Final = 1.5
LATENCY_CLIENTS: Final = 4
LATENCY_SHARE: Final = 0.5
"""The length of the latency run and its warm-up, as a share of the others'."""
LATENCY_TPS_MAX: Final = 1_000
FIRST_TPS_MAX: Final = 8_000
"""The number of transactions to sign for each second of a load in the first round. Later rounds know its rate."""
POOL_SPARE: Final = 1.5
CEILING_S: Final = 0.15


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    found: list[dict[str, Any]] = []
    for number in range(1, options.rounds + 1):
        progress(f"round {number} of {options.rounds}")
        found.append(await _round(options, progress, found))
        progress(f"round {number}: {_ratios(found[-1])}")
    median = rounds.median(found)
    path = "in Python alone" if compiled.loops is None else "with the compiled path"
    return {
        "options": given(options),
        "peer_settings": cometbft.SETTINGS,
        "compiled": compiled.loops is not None,
        "rounds": found,
        "median": median,
        "summary": f"Consilium, {path}, takes {_ratios(median)}. CometBFT has {options.state} state.",
    }


async def _round(
    options: argparse.Namespace, progress: Progress, earlier: list[dict[str, Any]]
) -> dict[str, Any]:
    """Run each load on both systems. A ratio below 1 favours Consilium."""
    full = {
        "seconds": options.seconds,
        "warm_up": WARM_UP_S,
        "clients": options.clients,
        "batch": options.batch,
    }
    light = {
        "seconds": options.seconds * LATENCY_SHARE,
        "warm_up": WARM_UP_S * LATENCY_SHARE,
        "clients": LATENCY_CLIENTS,
        "batch": 1,
    }
    loads = {"full": full, "fresh_keys": {**full, "fresh_keys": True}, "light": light}

    def load_for(system: str, name: str) -> dict[str, Any]:
        rates = [one[name][system]["committed_tps"] * POOL_SPARE for one in earlier]
        tps_max = LATENCY_TPS_MAX if name == "light" else max(rates, default=FIRST_TPS_MAX)
        return {**loads[name], "pool": int(tps_max * (loads[name]["warm_up"] + loads[name]["seconds"]))}

    async def peer(name: str) -> dict[str, Any]:
        machine = Speedometer()
        sampling = asyncio.create_task(machine.run())
        try:
            measured = await cometbft.measure(progress, state=options.state, **load_for(cometbft.NAME, name))
        finally:
            sampling.cancel()
        return _figures(measured, measured["cpu_s_per_tx"] * 1e6) | {"check_us": machine.check_us}

    # This order keeps the two runs of a load close together, because a machine's speed changes over time.
    peers = {"full": await peer("full")}
    own = await rounds.run_loads(
        progress, [load_for("consilium", name) for name in loads], ceiling_s=CEILING_S
    )
    peers |= {name: await peer(name) for name in ("fresh_keys", "light")}
    found: dict[str, Any] = {
        name: {"consilium": _own_figures(measured), cometbft.NAME: peers[name]}
        for name, measured in zip(loads, own, strict=True)
    }

    def ratio(name: str, figure: str) -> Any:
        return found[name]["consilium"][figure] / found[name][cometbft.NAME][figure]

    return found | {
        "cpu_to_peer": ratio("full", "cpu_us"),
        "fresh_keys_cpu_to_peer": ratio("fresh_keys", "cpu_us"),
        "p50_to_peer": ratio("light", "p50_ms"),
    }


def _own_figures(found: dict[str, Any]) -> dict[str, Any]:
    figures = _figures(found, sum(found["cpu_us_per_transaction"]["nodes"].values()))
    return figures | {"check_us": found["verify_cpu_us"], "node_checks": found["checks_per_transaction"]}


def _figures(found: dict[str, Any], cpu_us: float) -> dict[str, Any]:
    return {
        "committed_tps": found["committed_tps"],
        "cpu_us": cpu_us,
        "p50_ms": found["latency_ms"]["p50"],
        "p99_ms": found["latency_ms"]["p99"],
    }


def _ratios(found: dict[str, Any]) -> str:
    return (
        f"{found['cpu_to_peer']:.2f} of CometBFT's CPU time for a transaction (target: {CPU_TARGET}), "
        f"{found['fresh_keys_cpu_to_peer']:.2f} if no signing key repeats, "
        f"and {found['p50_to_peer']:.2f} of its p50 with {LATENCY_CLIENTS} clients (target: {P50_TARGET})"
    )
