"""Published documents over HTTP: for everybody, and never as a page of this node's."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest

from consilium.client.operations.network import documents
from consilium.config.sections.node import RpcSection
from consilium.contracts.network.documents import MediaType
from consilium.ledger.errors import InvariantBroken
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc import documents as served
from consilium.node.rpc.documents import CACHED_S, DocumentRoutes
from consilium.node.rpc.server import RpcServer
from consilium.testkit.memory.network import MemoryNetwork, network

pytestmark = pytest.mark.integration

SCRIPT = b"<script>alert(document.domain)</script>"


@asynccontextmanager
async def serving(care: MemoryNetwork) -> AsyncIterator[str]:
    broken: list[InvariantBroken] = []
    server = RpcServer(
        care.service,
        RpcSection(),
        "t" * 32,
        metrics=Metrics(),
        on_broken=broken.append,
        streams=DocumentRoutes(care.node.executor.store, broken.append).routes,
    )
    port = await server.start()
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        await server.stop()
    assert not broken


async def published(
    care: MemoryNetwork, media_type: MediaType = "text/plain", content: bytes = SCRIPT
) -> str:
    digest, _ = await documents.publish(care.north, content, "a.rule", 7, media_type)
    await care.tick()
    return digest.hex()


async def test_a_document_is_served_as_a_sandboxed_attachment() -> None:
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care)
        async with session.get(f"{url}/documents/{digest}") as answer:
            assert (answer.status, await answer.read()) == (200, SCRIPT)
            assert answer.headers["Content-Type"] == "text/plain"
            assert answer.headers["Content-Disposition"] == 'attachment; filename="a.rule-7.txt"'
            assert answer.headers["X-Content-Type-Options"] == "nosniff"
            assert "default-src 'none'" in answer.headers["Content-Security-Policy"]
            assert "sandbox" in answer.headers["Content-Security-Policy"]


async def test_unknown_withdrawn_and_malformed_digests_get_http_errors() -> None:
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care)
        await documents.withdraw(care.north, bytes.fromhex(digest))
        await care.tick()
        for path, status, code in (
            (digest, 410, "documents.withdrawn"),
            ("0" * 64, 404, "documents.unknown"),
        ):
            async with session.get(f"{url}/documents/{path}") as answer:
                assert (answer.status, (await answer.json())["error"]["code"]) == (status, code)
        for path in ("", "..", digest.upper(), digest + "0"):
            async with session.get(f"{url}/documents/{path}") as answer:
                assert answer.status == 404


async def test_a_conditional_request_for_a_cached_document_gets_no_body() -> None:
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        address = f"{url}/documents/{await published(care)}"
        async with session.head(address) as answer:
            assert (answer.status, answer.headers["Content-Length"]) == (200, str(len(SCRIPT)))
            known = {"If-None-Match": answer.headers["ETag"]}
            assert answer.headers["Cache-Control"] == f"public, max-age={CACHED_S}"
        async with session.get(address, headers=known) as answer:
            assert (answer.status, await answer.read()) == (304, b"")
        async with session.get(address, headers={"If-None-Match": '"another"'}) as answer:
            assert (answer.status, await answer.read()) == (200, SCRIPT)
        await documents.withdraw(care.north, bytes.fromhex(address[-64:]))
        await care.tick()
        async with session.get(address, headers=known) as answer:
            assert (answer.status, answer.headers["Cache-Control"]) == (410, "no-store")


async def test_a_long_document_is_streamed_in_chunks() -> None:
    content = bytes(range(256)) * 1_000
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care, content=content)
        async with session.get(f"{url}/documents/{digest}") as answer:
            assert (answer.content_length, await answer.read()) == (len(content), content)


async def test_a_download_beyond_the_concurrency_limit_is_rejected_immediately(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(served, "DOCUMENTS_AT_ONCE", 0)
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care)
        async with session.get(f"{url}/documents/{digest}") as answer:
            assert (answer.status, answer.headers["Retry-After"]) == (503, "1")
            assert (await answer.json())["error"]["code"] == "rpc.busy"


async def test_a_download_that_takes_too_long_is_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(served, "DOWNLOAD_TIMEOUT_S", -1.0)
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care)
        with pytest.raises(aiohttp.ClientError):
            async with session.get(f"{url}/documents/{digest}") as answer:
                await answer.read()
        monkeypatch.undo()
        async with session.get(f"{url}/documents/{digest}") as answer:
            assert await answer.read() == SCRIPT


@pytest.mark.parametrize("media_type", ["application/fhir+json", "application/pdf"])
async def test_a_document_is_served_with_its_published_media_type(media_type: MediaType) -> None:
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care, media_type)
        async with session.get(f"{url}/documents/{digest}") as answer:
            assert answer.headers["Content-Type"] == media_type


async def test_an_institutions_documents_are_listed() -> None:
    async with network() as care, serving(care) as url, aiohttp.ClientSession() as session:
        digest = await published(care)
        params = {"publisher": care.north.identity.hex()}
        call = {"jsonrpc": "2.0", "id": 1, "method": "documents.list", "params": params}
        async with session.post(f"{url}/rpc", json=call) as answer:
            (told,) = json.loads(await answer.read())["result"]["documents"]
        assert (told["digest"], told["name"], told["version"]) == (digest, "a.rule", 7)
        assert (told["size"], told["replaces"], told["withdrawn_ms"]) == (len(SCRIPT), None, None)
