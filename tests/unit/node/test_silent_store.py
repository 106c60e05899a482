"""A whole node whose object store takes connections and says nothing: it starts, decides, answers and ends."""

from __future__ import annotations

import asyncio
import time

import pytest

from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.config.layout import CONFIG_FILE
from consilium.ledger.errors import Refused
from consilium.runtime.files import create_secret
from consilium.storage.vault import object_client
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.memory.chain import until
from tests.support.servers.s3_mock import Dialect, s3_mock
from tests.unit.client.conftest import build
from tests.unit.node.app.wiring_fixtures import folder, started

pytestmark = pytest.mark.integration

pytest.importorskip("aiobotocore", reason="the s3 extra is not installed")

__all__ = ["folder"]


def keep_envelopes_at(folder: NodeFolder, url: str) -> None:
    create_secret(folder.path / "s3.secret", "secret")
    path = folder.path / CONFIG_FILE
    section = f'[s3]\nbucket = "b"\nendpoint = "{url}"\naccess_key_id = "key"'
    path.write_text(path.read_text("utf-8").replace("[s3]", section), "utf-8")


async def store_and_read(rpc: RpcClient, envelope: bytes) -> bytes:
    """Store an envelope and read it back. A request from the outage can still time out, which fails either call."""
    while True:
        try:
            return await rpc.get_envelope((await rpc.put_envelopes([envelope]))[0])
        except Refused as refusal:
            if refusal.code != "vault.unavailable":
                raise
            await asyncio.sleep(0.05)


async def test_an_unresponsive_object_store_blocks_nothing_else(folder: NodeFolder) -> None:
    envelope = build(1, 1).record.envelope
    with s3_mock(Dialect(silent=True)) as store:
        keep_envelopes_at(folder, store.url)
        async with started(folder) as (node, rpc):
            waiting = [asyncio.create_task(rpc.put_envelopes([envelope])) for _ in range(32)]
            await until(lambda: len(store.requests) >= 4)
            async with asyncio.timeout(10):
                await records.enrol(node.session(rpc), "practitioner", Wallet.create("doctor"))
                assert (await rpc.status())["healthy"]
            assert not any(one.done() for one in waiting)
            ending = time.monotonic()
        assert time.monotonic() - ending < 10
        assert all(
            isinstance(one, Exception) for one in await asyncio.gather(*waiting, return_exceptions=True)
        )


async def test_the_status_reports_an_unavailable_object_store(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(object_client, "SILENCE_MAX_S", 1.0)
    monkeypatch.setattr(object_client, "WATCH_AWAY_S", 0.1)
    envelope = build(1, 1).record.envelope
    with s3_mock(Dialect(silent=True)) as store:
        keep_envelopes_at(folder, store.url)
        async with started(folder) as (_, rpc):
            while "problem" not in (status := await rpc.status())["vault"]:  # noqa: ASYNC110 - nobody is told
                await asyncio.sleep(0.05)
            assert "no answer" in status["vault"]["problem"]
            assert status["healthy"]
            with pytest.raises(Refused, match=r"vault\.unavailable"):
                await rpc.put_envelopes([envelope])
            monkeypatch.setattr(object_client, "SILENCE_MAX_S", 20.0)
            store.dialect.silent = False
            while "problem" in (await rpc.status())["vault"]:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            assert await store_and_read(rpc, envelope) == envelope
