"""A node that lies to the browser's client is caught: it stands between the client and an honest node."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import LOCAL_COST

PASSPHRASE = "a sentence of several words"
BYTES_MAX = 64 * 1024 * 1024

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

Lie = Callable[[str, Any], Any]


@asynccontextmanager
async def lying(url: str, lie: Lie) -> AsyncIterator[str]:
    """The address of a node whose results `lie(method, result)` changes."""

    async def answer(request: web.Request) -> web.Response:
        asked = json.loads(await request.read())
        async with aiohttp.ClientSession() as session, session.post(url, json=asked) as response:
            answers = await response.json()
        several = isinstance(asked, list)
        methods = {one["id"]: one["method"] for one in (asked if several else [asked])}
        for one in answers if several else [answers]:
            if "result" in one:
                one["result"] = lie(methods[one["id"]], one["result"])
        return web.json_response(answers)

    async def release(request: web.Request) -> web.Response:
        """As it is but for a bit in the middle, where somebody asks for more than the beginning."""
        headers = {name: request.headers[name] for name in ("Range", "Consilium-Signature")}
        place = url.removesuffix("/rpc") + request.path
        async with aiohttp.ClientSession() as session, session.get(place, headers=headers) as response:
            body = bytearray(await response.read())
            if len(body) > 200_000:
                body[len(body) // 2] ^= 1
            kept = {name: response.headers[name] for name in ("Consilium-Partial", "Content-Range")}
            return web.Response(status=response.status, body=bytes(body), headers=kept)

    app = web.Application(client_max_size=BYTES_MAX)
    app.router.add_post("/rpc", answer)
    app.router.add_get("/release/{rest:.*}", release)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0][:2]
    try:
        yield f"http://{host}:{port}"
    finally:
        await runner.cleanup()


def flipped(text: str, at: int) -> str:
    """Base 64 with one other bit."""
    raw = bytearray(base64.b64decode(text))
    raw[at] ^= 1
    return base64.b64encode(raw).decode()


def without_a_line(method: str, result: Any) -> Any:
    return {**result, "rows": result["rows"][1:]} if method == "accounting.list" else result


def renumbered(method: str, result: Any) -> Any:
    if method != "accounting.list":
        return result
    rows = [{**row, "number": number} for number, row in enumerate(result["rows"][1:], 1)]
    return {**result, "rows": rows}


def with_another_line(method: str, result: Any) -> Any:
    if method != "accounting.list":
        return result
    first, *rest = result["rows"]
    return {**result, "rows": [{**first, "line": flipped(first["line"], 60)}, *rest]}


def with_a_forged_receipt(method: str, result: Any) -> Any:
    return {"receipt": flipped(result["receipt"], 100)} if method == "receipt.get" else result


def of_another_network(method: str, result: Any) -> Any:
    return {**result, "chain_id": "00" * 32} if method == "node.genesis" else result


async def test_a_large_record_downloads_intact_although_one_custodian_corrupts_it(
    consilium_cluster: Any, client: Callable[..., Any], tmp_path: Path
) -> None:
    ada, ward = consilium_cluster.patient, consilium_cluster.session(0)
    image = tmp_path / "image.bin"
    image.write_bytes(random.Random(2).randbytes(1_000_001))
    sent = await sdk.files.send(ward, ada.identity, image)
    where = {
        "genesis": consilium_cluster.genesis_path.read_text("utf-8"),
        "passphrase": PASSPHRASE,
        "file": ada.wallet.sealed(PASSPHRASE, LOCAL_COST).hex(),
        "record": sent.record.hex(),
    }
    honest = consilium_cluster.clients[0].urls[0]
    async with lying(honest, lambda method, result: result) as url:
        found = await asyncio.to_thread(client, "stream", nodes=[url, honest], **where)
        assert found == {"bytes": 1_000_001, "sha256": hashlib.sha256(image.read_bytes()).hexdigest()}
        alone = await asyncio.to_thread(client, "stream", nodes=[url], **where)
        assert alone == found  # what was good is kept, and the rest asked for again


def without_consents(method: str, result: Any) -> Any:
    return {**result, "events": [], "more": False} if method == "events.list" else result


async def test_a_new_consent_is_listed_although_the_only_configured_node_hides_it(
    consilium_cluster: Any, client: Callable[..., Any]
) -> None:
    """Not for a founder: who has a consent of those is proved."""
    ada, lee = consilium_cluster.patient, Wallet.create("Lee", "practitioner")
    await sdk.records.enrol(consilium_cluster.session(0), "practitioner", lee)
    async with lying(consilium_cluster.clients[0].urls[0], without_consents) as url:
        granted = await asyncio.to_thread(
            client,
            "grant",
            nodes=[url],
            genesis=consilium_cluster.genesis_path.read_text("utf-8"),
            passphrase=PASSPHRASE,
            file=ada.wallet.sealed(PASSPHRASE, LOCAL_COST).hex(),
            grantee=lee.identity.hex(),
            purposes=["TREAT"],
        )
    assert [granted["consent"], "active"] in granted["standing"]


async def test_a_tampered_access_log_is_rejected_with_a_specific_error(
    consilium_cluster: Any, client: Callable[..., Any]
) -> None:
    ada = consilium_cluster.patient
    where = {
        "genesis": consilium_cluster.genesis_path.read_text("utf-8"),
        "passphrase": PASSPHRASE,
        "file": ada.wallet.sealed(PASSPHRASE, LOCAL_COST).hex(),
    }
    for _ in range(2):
        await sdk.disclosures.consult(ada, ada.identity)

    async def log(lie: Lie) -> Any:
        async with lying(consilium_cluster.clients[0].urls[0], lie) as url:
            return await asyncio.to_thread(client, "log", nodes=[url], **where)

    honest = await log(lambda method, result: result)
    assert [line["type"] for line in honest["lines"]] == ["Consulted"] * 3
    assert await log(without_a_line) == {"refused": "accounting.broken"}
    assert await log(renumbered) == {"refused": "accounting.broken"}
    assert await log(with_another_line) == {"refused": "accounting.broken"}
    assert await log(with_a_forged_receipt) == {"refused": "receipt.invalid"}
    assert await log(of_another_network) == {"refused": "genesis.wrong_network"}
    # To a device whose clock is right, an older state looks as this one does to a clock that is ahead.
    tip_ms = (await consilium_cluster.clients[0].status())["tip_time_ms"]
    where["now_ms"] = tip_ms + 20 * 60 * 1000
    assert await log(lambda method, result: result) == {"refused": "rpc.behind"}
    del where["now_ms"]
    where["genesis"] = where["genesis"].replace('"network"', '"netwerk"', 1)
    assert await log(lambda method, result: result) == {"refused": "genesis.malformed"}
