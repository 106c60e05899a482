"""Serve the FHIR endpoint with a large chart loaded, in its own process.

    python -m scripts.tooling.benchmark.opened 10000

The process prints its address, and exits when its standard input closes. The chart is held in memory and no network is
involved, so the benchmark measures only reading and searching.
"""

from __future__ import annotations

import asyncio
import json
import sys
from typing import Final

from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import PATIENT, TOKEN, FakeCharts, chart_of, served

BUNDLE_RECORDS: Final = 5_000


async def main(resource_count: int) -> None:
    """Serve the chart until standard input closes."""
    bundles = [
        generate_bundle(start, min(BUNDLE_RECORDS, resource_count - start))
        for start in range(0, resource_count, BUNDLE_RECORDS)
    ]
    async with served(FakeCharts([chart_of(*bundles)])) as endpoint:
        print(json.dumps({"url": endpoint.url, "token": TOKEN, "patient": PATIENT.hex()}), flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
