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
from scripts.tooling.benchmark import cometbft, rounds
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress
from scripts.tooling.benchmark.speedometer import Speedometer

ROUNDS: Final = 5
CPU_TARGET: Final = 0.77
P50_TARGET: Final = 0.38
WARM_UP_S: Final = 1.5
LATENCY_CLIENTS: Final = 4
LATENCY_SHARE: Final = 0.5
"""The duration of the latency run and its warm-up, as a fraction of the duration of the other runs."""
LATENCY_TPS_MAX: Final = 1_000
FIRST_TPS_MAX: Final = 8_000
"""The number of transactions to sign in advance for each second of load in the first round. Later rounds use the
measured rate.
"""
POOL_SPARE: Final = 1.5
CEILING_S: Final = 0.15


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    round_figures: list[dict[str, Any]] = []
    for number in range(1, options.rounds + 1):
        progress(f"round {number} of {options.rounds}")
        round_figures.append(await _round(options, progress, round_figures))
        progress(f"round {number}: {_ratios(round_figures[-1])}")
    median = rounds.median(round_figures)
    implementation = "in Python alone" if compiled.loops is None else "with the compiled path"
    return {
        "options": option_values(options),
        "peer_settings": cometbft.SETTINGS,
        "compiled": compiled.loops is not None,
        "rounds": round_figures,
        "median": median,
        "summary": f"Consilium, {implementation}, takes {_ratios(median)}. CometBFT has {options.state} state.",
    }


async def _round(
    options: argparse.Namespace, progress: Progress, earlier_rounds: list[dict[str, Any]]
) -> dict[str, Any]:
    """Run each load on both systems. A ratio below 1 favours Consilium."""
    full_load = {
        "seconds": options.seconds,
        "warm_up": WARM_UP_S,
        "clients": options.clients,
        "batch": options.batch,
    }
    light_load = {
        "seconds": options.seconds * LATENCY_SHARE,
        "warm_up": WARM_UP_S * LATENCY_SHARE,
        "clients": LATENCY_CLIENTS,
        "batch": 1,
    }
    loads = {"full": full_load, "fresh_keys": {**full_load, "fresh_keys": True}, "light": light_load}

    def load_for(system: str, load_name: str) -> dict[str, Any]:
        rates = [
            earlier_round[load_name][system]["committed_tps"] * POOL_SPARE for earlier_round in earlier_rounds
        ]
        tps_max = LATENCY_TPS_MAX if load_name == "light" else max(rates, default=FIRST_TPS_MAX)
        return {
            **loads[load_name],
            "pool": int(tps_max * (loads[load_name]["warm_up"] + loads[load_name]["seconds"])),
        }

    async def measure_peer(load_name: str) -> dict[str, Any]:
        speedometer = Speedometer()
        sampling_task = asyncio.create_task(speedometer.run())
        try:
            measurements = await cometbft.measure(
                progress, state=options.state, **load_for(cometbft.NAME, load_name)
            )
        finally:
            sampling_task.cancel()
        return _figures(measurements, measurements["cpu_s_per_tx"] * 1e6) | {"check_us": speedometer.check_us}

    # This order keeps the two runs of a load close together, because a machine's speed changes over time.
    peer_figures = {"full": await measure_peer("full")}
    consilium_runs = await rounds.run_loads(
        progress, [load_for("consilium", name) for name in loads], ceiling_s=CEILING_S
    )
    peer_figures |= {name: await measure_peer(name) for name in ("fresh_keys", "light")}
    figures_by_load: dict[str, Any] = {
        name: {"consilium": _own_figures(measurements), cometbft.NAME: peer_figures[name]}
        for name, measurements in zip(loads, consilium_runs, strict=True)
    }

    def ratio(load_name: str, figure_name: str) -> Any:
        return (
            figures_by_load[load_name]["consilium"][figure_name]
            / figures_by_load[load_name][cometbft.NAME][figure_name]
        )

    return figures_by_load | {
        "cpu_to_peer": ratio("full", "cpu_us"),
        "fresh_keys_cpu_to_peer": ratio("fresh_keys", "cpu_us"),
        "p50_to_peer": ratio("light", "p50_ms"),
    }


def _own_figures(measurements: dict[str, Any]) -> dict[str, Any]:
    figures = _figures(measurements, sum(measurements["cpu_us_per_transaction"]["nodes"].values()))
    return figures | {
        "check_us": measurements["verify_cpu_us"],
        "node_checks": measurements["checks_per_transaction"],
    }


def _figures(measurements: dict[str, Any], cpu_us: float) -> dict[str, Any]:
    return {
        "committed_tps": measurements["committed_tps"],
        "cpu_us": cpu_us,
        "p50_ms": measurements["latency_ms"]["p50"],
        "p99_ms": measurements["latency_ms"]["p99"],
    }


def _ratios(figures: dict[str, Any]) -> str:
    return (
        f"{figures['cpu_to_peer']:.2f} of CometBFT's CPU time for a transaction (target: {CPU_TARGET}), "
        f"{figures['fresh_keys_cpu_to_peer']:.2f} if no signing key repeats, "
        f"and {figures['p50_to_peer']:.2f} of its p50 with {LATENCY_CLIENTS} clients (target: {P50_TARGET})"
    )
