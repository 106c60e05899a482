"""Fixtures and sample data that `test_fhir_writing.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from tests.cluster.endpoint import Endpoint

WITHIN_S = 30.0


async def send(endpoint: Endpoint, method: str, path: str, body: Any, status: int) -> Any:
    headers = {"Authorization": f"Bearer {endpoint.token}", "Content-Type": "application/fhir+json"}
    raw = body if isinstance(body, bytes) else json.dumps(body).encode()
    async with endpoint.http.request(method, f"{endpoint.url}/{path}", headers=headers, data=raw) as answer:
        told = await answer.read()
        assert answer.status == status, f"{path}: {answer.status} {told[:2_000]!r}"
        return json.loads(told)


async def anchored(endpoint: Endpoint, place: str) -> int:
    """Wait until the ledger has a resource. Returns since which block."""
    async with asyncio.timeout(WITHIN_S):
        while True:
            told = (await endpoint.get(f"{place}/$anchor"))["parameter"]
            said = {one["name"]: one.get("valueCode", one.get("valuePositiveInt")) for one in told}
            if said["standing"] != "pending":
                assert said["standing"] == "anchored", told
                return said["height"]
            await asyncio.sleep(0.05)
