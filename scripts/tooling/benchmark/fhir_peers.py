"""`scripts/bench peers --fhir`: compare the gateway with HAPI FHIR on PostgreSQL, in turns on the same machine.

Every system gets the same requests (`fhir_load`), first to warm it up and then in measured rounds. HAPI has no login,
encryption or audit log. The gateway runs in the setups of `gateways.SETUPS`.
"""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Any, Final

import aiohttp

from scripts.tooling.benchmark import ceiling, fhir_load, gateways, hapi, postgresql, rounds
from scripts.tooling.benchmark.fhir_load import Client, Server
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress

HAPI: Final = "hapi"
ROUNDS: Final = 1
HAPI_WARM_UP_SCALE: Final = 0.25
OWN_WARM_UP_SCALE: Final = 0.04
"""Python compiles nothing while it runs, so a short round fills the gateway's caches."""
WRITE_PHASES: Final = ("transaction", "create")


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that apply with `--fhir`."""
    add = parser.add_argument_group("the comparison with HAPI FHIR").add_argument
    add("--fhir", action="store_true", help="compare the FHIR gateway with HAPI FHIR instead")
    add(
        "--scale",
        type=float,
        default=1.0,
        help="size of a round, up to 1: 24 transactions, 3,000 writes, 1,000 searches, 3,000 reads (default 1)",
    )
    add("--warm-ups", type=int, default=3, help="unmeasured quarter rounds for HAPI (default 3)")
    add(
        "--systems",
        nargs="+",
        choices=(HAPI, *gateways.SETUPS),
        default=[HAPI, "plain", "audited"],
        help="plain: a --try token and SQLite; audited: a real token and the audit log; postgresql: audited, on "
        "PostgreSQL (default: hapi plain audited)",
    )
    add("--workers", type=int, default=1, help="workers of each gateway (default 1)")


def missing(options: argparse.Namespace) -> str | None:
    """Return why the comparison cannot run here, or None if it can."""
    return (
        fhir_load.missing()
        or (hapi.missing() if HAPI in options.systems else None)
        or (postgresql.missing() if "postgresql" in options.systems else None)
    )


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    async with AsyncExitStack() as stack:
        progress("starting the servers")
        servers = await _start(stack, options)
        http = await stack.enter_async_context(aiohttp.ClientSession(timeout=aiohttp.ClientTimeout()))
        clients = {name: Client(http, server) for name, server in servers.items()}

        async def run_round(name: str, scale: float, title: str) -> dict[str, Any]:
            phases = await fhir_load.run_round(clients[name], scale)
            summary = ", ".join(f"{phase} {cost_ms:.2f} ms" for phase, cost_ms in costs(phases).items())
            progress(f"{title}, {name}: {summary}")
            return phases

        async def warm_up(name: str) -> None:
            for scale in [HAPI_WARM_UP_SCALE] * options.warm_ups if name == HAPI else [OWN_WARM_UP_SCALE]:
                await run_round(name, scale, "warm-up")

        await asyncio.gather(*map(warm_up, clients))
        round_figures = []
        for number in range(1, options.rounds + 1):
            with ceiling.SpeedProbe() as speed:
                figures = {name: await run_round(name, options.scale, f"round {number}") for name in clients}
            round_figures.append(compared(figures) | {"check_us": speed.verify_cpu_us})
    return {
        "options": option_values(options),
        "rounds": round_figures,
        "median": rounds.median(round_figures),
    }


async def _start(stack: AsyncExitStack, options: argparse.Namespace) -> dict[str, Server]:
    """Start the systems. HAPI takes the longest, so it starts in parallel with the cluster."""
    servers: dict[str, Server] = {}
    own_names = [name for name in gateways.SETUPS if name in options.systems]
    async with asyncio.TaskGroup() as group:
        peer = (
            group.create_task(stack.enter_async_context(hapi.running())) if HAPI in options.systems else None
        )
        if own_names:
            setups = [gateways.SETUPS[name] for name in own_names]
            started = await stack.enter_async_context(gateways.running(setups, options.workers))
            servers = {name: gateway.server for name, gateway in zip(own_names, started, strict=True)}
    return servers if peer is None else {HAPI: peer.result(), **servers}


def costs(phases: Mapping[str, Any]) -> dict[str, float]:
    """Return the milliseconds that each phase is judged by: the first search's median latency, or else CPU time.

    The CPU time is that of one institution. For writes, `…_all_nodes` adds that of the three other validators.
    """
    costs_ms = {
        phase: figures["p50_ms"]
        if phase == "first_search"
        else sum(cpu_ms for group, cpu_ms in figures["cpu_ms"].items() if group != "other_nodes")
        for phase, figures in phases.items()
    }
    return costs_ms | {f"{phase}_all_nodes": sum(phases[phase]["cpu_ms"].values()) for phase in WRITE_PHASES}


def compared(figures: Mapping[str, Any]) -> dict[str, Any]:
    """Add each system's costs to a round's figures, and their ratios to HAPI's."""
    costs_ms = {name: costs(phases) for name, phases in figures.items()}
    ratios = {
        name: {phase: cost_ms / costs_ms[HAPI][phase] for phase, cost_ms in system_costs.items()}
        for name, system_costs in costs_ms.items()
        if name != HAPI and HAPI in costs_ms
    }
    return {**figures, "cost_ms": costs_ms, "ratio_to_hapi": ratios}
