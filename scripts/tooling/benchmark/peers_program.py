"""Put the loads of `scripts/bench peers` on Consilium alone, and print their costs.

This program also runs with the previous release, so it imports only what both versions have.
"""

from __future__ import annotations

import asyncio
import json
import random
import string
import sys
from datetime import date, timedelta
from typing import Any

import aiohttp

from consilium.ledger import compiled
from scripts.tooling.benchmark import command, fhir_load, fhir_peers, gateways, peers, rounds


def _ignore(_text: str) -> None:
    return None


class _Client(fhir_load.Client):
    async def create(self, resource: dict[str, Any]) -> str:
        """Make the patients unlike each other. The search for duplicates would otherwise disturb a random phase."""
        if resource["resourceType"] == "Patient":
            family, given = ("".join(random.choices(string.ascii_lowercase, k=8)) for _ in range(2))
            born = date(1940, 1, 1) + timedelta(days=random.randrange(20_000))
            resource = resource | {"name": [{"family": family, "given": [given]}], "birthDate": str(born)}
        return await super().create(resource)


class _ClientInTurns(_Client):
    async def log_in(self) -> None:
        """Let the other version run, because a phase is about to begin (`checkouts.run_in_turns`)."""
        await asyncio.to_thread(input, "\n")
        await super().log_in()


async def _fhir_costs_ms(scale: float) -> dict[str, float]:
    async with (
        gateways.running([gateways.SETUPS["audited"]]) as (gateway,),
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout()) as http,
    ):
        await fhir_load.run_round(_Client(http, gateway.server), fhir_peers.OWN_WARM_UP_SCALE)
        return fhir_peers.costs(await fhir_load.run_round(_ClientInTurns(http, gateway.server), scale))


async def _ledger_costs(seconds: float) -> dict[str, float]:
    options = command.parse(["peers"])
    timing = {"seconds": seconds, "warm_up": peers.WARM_UP_S}
    pool = int(peers.FIRST_TPS_MAX * (seconds + peers.WARM_UP_S))
    full_load = {**timing, "clients": options.clients, "batch": options.batch, "pool": pool}
    light_load = {**timing, "clients": peers.LATENCY_CLIENTS, "batch": 1, "pool": pool}
    loads = [full_load, {**full_load, "fresh_keys": True}, light_load]
    full, fresh_keys, light = await rounds.run_loads(_ignore, loads, ceiling_s=peers.CEILING_S)
    return {
        "cpu_us": sum(full["cpu_us_per_transaction"]["nodes"].values()),
        "fresh_keys_cpu_us": sum(fresh_keys["cpu_us_per_transaction"]["nodes"].values()),
        "p50_ms": light["latency_ms"]["p50"],
    }


if __name__ == "__main__":
    peer, size = sys.argv[1:]
    costs = asyncio.run(_fhir_costs_ms(float(size)) if peer == "hapi" else _ledger_costs(float(size)))
    print(json.dumps({**costs, "is_compiled": compiled.loops is not None}))
