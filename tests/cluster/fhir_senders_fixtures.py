"""Fixtures and sample data that `test_fhir_senders.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json

from tests.cluster.endpoint import Endpoint


async def export(endpoint: Endpoint, query: str) -> tuple[dict, set[str]]:
    """Return the manifest of the ward's export, and the references in its `deleted` files."""
    headers = {"Authorization": f"Bearer {endpoint.token}", "Prefer": "respond-async"}
    async with endpoint.http.get(f"{endpoint.url}/Group/ward/$export?{query}", headers=headers) as answer:
        status = answer.headers["Content-Location"]
    manifest, deleted = None, set()
    async with asyncio.timeout(60):
        while manifest is None:
            async with endpoint.http.get(status, headers=headers) as answer:
                assert answer.status in (200, 202), await answer.text()
                manifest = await answer.json() if answer.status == 200 else await asyncio.sleep(0.05)
    for file in manifest["deleted"]:
        async with endpoint.http.get(file["url"], headers=headers) as answer:
            bundles = map(json.loads, (await answer.text()).splitlines())
            deleted |= {one["request"]["url"] for bundle in bundles for one in bundle["entry"]}
    return manifest, deleted
