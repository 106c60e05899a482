"""Put the loads of `scripts/bench peers` on Consilium alone, and print their costs.

This program also runs with the previous release, so it imports only what both versions have.
"""

from __future__ import annotations

import asyncio
import json
import sys
from typing import Any

from consilium.ledger import compiled
from scripts.tooling.benchmark import command, fhir_peers, peers, rounds


def _ignore(_text: str) -> None:
    return None


async def _fhir_costs_ms(scale: str) -> Any:
    options = command.parse(["peers", "--fhir", "--systems", "audited", "--scale", scale])
    return (await fhir_peers.run(options, _ignore))["median"]["cost_ms"]["audited"]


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
    costs = asyncio.run(_fhir_costs_ms(size) if peer == "hapi" else _ledger_costs(float(size)))
    print(json.dumps({**costs, "is_compiled": compiled.loops is not None}))
