"""Serve the FHIR endpoint with a large chart loaded, in its own process: `python -m scripts.benchmark.opened 10000`.

It prints where it is, and ends with its standard input. The chart comes from memory, and not from a network, so that
what is measured is reading and searching alone.
"""

from __future__ import annotations

import asyncio
import json
import sys
from typing import Final

from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import PATIENT, TOKEN, FakeCharts, chart_of, served

BUNDLE_RECORDS: Final = 5_000


async def main(resources: int) -> None:
    """Serve the chart until standard input closes."""
    bundles = [
        generate_bundle(start, min(BUNDLE_RECORDS, resources - start))
        for start in range(0, resources, BUNDLE_RECORDS)
    ]
    async with served(FakeCharts([chart_of(*bundles)])) as endpoint:
        print(json.dumps({"url": endpoint.url, "token": TOKEN, "patient": PATIENT.hex()}), flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
