from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_from_json
from consilium.node.portal.pages import Pages, is_built, require_same, single_file
from tests.unit.node.fake_node import GENESIS

pytestmark = pytest.mark.integration

FILES = {
    "index.html": "<!doctype html>",
    "main.js": "go()",
    "parts/AB12.js": "part()",
    "portal.html": "<!doctype html>all",
    "secret": "of nobody's",
}


@web.middleware
async def written(request: web.Request, handler: Any) -> web.StreamResponse:
    """As the RPC's server writes its answers."""
    response = await handler(request)
    await response.prepare(request)
    await response.write_eof()
    return response


async def served(folder: Path) -> AsyncIterator[str]:
    app = web.Application(middlewares=[written])
    for route in Pages(GENESIS, folder).routes:
        assert route.is_public
        app.router.add_route(route.method, route.path, route.handler)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0][:2]
    yield f"http://{host}:{port}"
    await runner.cleanup()


@pytest.fixture
async def address(tmp_path: Path) -> AsyncIterator[str]:
    (tmp_path / "parts").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    async for found in served(tmp_path):
        yield found


@pytest.mark.parametrize(
    ("path", "kind", "kept"),
    [
        ("/", "text/html", "no-cache"),
        ("/main.js", "text/javascript", "no-cache"),
        ("/parts/AB12.js", "text/javascript", "public, max-age=31536000, immutable"),
    ],
)
async def test_a_page_may_load_resources_only_from_its_own_node(
    address: str, path: str, kind: str, kept: str
) -> None:
    async with aiohttp.ClientSession() as http, http.get(address + path) as answer:
        assert (answer.status, answer.content_type) == (200, kind)
        assert await answer.text() == FILES[path[1:] or "index.html"]
        assert answer.headers["Cache-Control"] == kept
        policy = dict(one.split(" ", 1) for one in answer.headers["Content-Security-Policy"].split("; "))
        assert policy.pop("script-src") == "'self' 'wasm-unsafe-eval'"
        assert policy.pop("img-src") == "'self' data:"  # Documents embed their images.
        assert set(policy.values()) == {"'none'", "'self'"}


@pytest.mark.parametrize("path", ["/secret", "/../secret", "/parts/..%2Fsecret", "/parts/CD34.js", "/.js"])
async def test_a_path_that_is_not_a_portal_file_is_not_served(address: str, path: str) -> None:
    async with aiohttp.ClientSession() as http, http.get(address + path) as answer:
        assert answer.status == 404


async def test_several_files_are_served_over_one_connection(
    address: str, caplog: pytest.LogCaptureFixture
) -> None:
    begun = 0

    async def count(*_: object) -> None:
        nonlocal begun
        begun += 1

    trace = aiohttp.TraceConfig()
    trace.on_connection_create_end.append(count)
    async with aiohttp.ClientSession(trace_configs=[trace]) as http:
        for path in ("/", "/main.js", "/parts/AB12.js"):
            async with http.get(address + path) as answer:
                await answer.read()
    assert begun == 1
    assert not caplog.records


async def test_the_single_file_build_is_served_as_a_download(address: str) -> None:
    async with aiohttp.ClientSession() as http, http.get(f"{address}/portal.html") as answer:
        assert answer.headers["Content-Disposition"] == 'attachment; filename="portal.html"'


def test_a_saved_page_is_compared_with_this_version(tmp_path: Path) -> None:
    for name in ("index.html", "portal.html"):
        (tmp_path / name).write_text(FILES[name])
    saved = tmp_path / "saved.html"
    saved.write_text(FILES["portal.html"])
    assert require_same(saved, tmp_path) == hashlib.sha256(saved.read_bytes()).hexdigest()
    for changed in (FILES["portal.html"] + " ", "", "another"):
        saved.write_text(changed)
        with pytest.raises(Refused, match=r"portal\.other_page"):
            require_same(saved, tmp_path)
    with pytest.raises(Refused, match=r"cli\.unreadable"):
        require_same(tmp_path, tmp_path)


async def test_the_portal_serves_the_genesis_file(address: str) -> None:
    async with aiohttp.ClientSession() as http, http.get(f"{address}/genesis.json") as answer:
        assert genesis_from_json(await answer.read()) == GENESIS


async def test_a_node_without_a_portal_build_explains_that_it_is_missing(tmp_path: Path) -> None:
    assert not is_built(tmp_path)
    with pytest.raises(Refused, match=r"portal\.missing"):
        single_file(tmp_path)
    async for address in served(tmp_path):
        async with aiohttp.ClientSession() as http, http.get(address) as answer:
            assert answer.status == 404
            assert "scripts/portal" in await answer.text()
