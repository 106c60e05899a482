"""Fixtures and sample data that `test_smart_app.py` shares with other test modules."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from aiohttp import web


@asynccontextmanager
async def site_of(packages: Path) -> AsyncIterator[str]:
    """The app's own site, with SMART's client beside it."""
    client = packages / "node_modules" / "fhirclient" / "build" / "fhir-client.js"
    pages = {"app.html": packages / "app.html", "fhir-client.js": client}

    async def page(request: web.Request) -> web.FileResponse:
        return web.FileResponse(pages[request.match_info["name"]])

    site = web.Application()
    site.add_routes([web.get(f"/{{name:{'|'.join(pages)}}}", page)])
    runner = web.AppRunner(site, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()
