"""The port for HL7 v2 messages beside a node: TLS, senders that show their own certificate, and what its operator is
told of merged patients."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from consilium.client.wallet import Wallet
from consilium.config.loader import load_config
from consilium.gateway.app.mllp_listener import running_mllp_listener
from tests.support.servers.certificates import self_signed
from tests.unit.gateway.protocols.mllp.road import FakeRoad
from tests.unit.ingest.readers.hl7v2.messages import message, result

pytestmark = pytest.mark.integration

INSTITUTION = SimpleNamespace(wallet=Wallet.of_root(bytes(32)), clock_ms=1_750_000_000_000)


def configured(folder, keys: str = ""):
    (folder / "consilium.toml").write_text(f"[gateway]\n{keys}\n")
    (folder / "data").mkdir()
    return load_config(folder / "consilium.toml", {})


async def answer(port: int, text: str, tls: ssl.SSLContext | None = None) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    try:
        writer.write(b"\x0b" + text.encode() + b"\x1c\r")
        return await reader.read(4_096)
    finally:
        writer.close()


async def test_mllp_senders_must_present_a_client_certificate(tmp_path, database):
    chain, key = self_signed(tmp_path)
    keys = f'tls_certificate = "{chain}"\ntls_key = "{key}"\nmllp_clients = "{chain}"'
    stranger = ssl.create_default_context(cafile=chain)
    known = ssl.create_default_context(cafile=chain)
    known.load_cert_chain(chain, key)
    road = FakeRoad()
    async with running_mllp_listener(configured(tmp_path, keys), database, INSTITUTION, road) as listener:
        with contextlib.suppress(OSError):
            assert await answer(listener.port, result(), stranger) == b""
        assert not road.deliveries
        assert b"MSA|AA|1" in await answer(listener.port, result(), known)
    assert road.one("Observation")


async def test_a_merge_assertion_is_logged_for_the_operator(tmp_path, database):
    merge = message("ADT^A40^ADT_A39", "MRG|4712^^^KH&1.2.276.0.99999.1&ISO^MR")
    with capture_logs() as said:
        async with running_mllp_listener(configured(tmp_path), database, INSTITUTION, FakeRoad()) as listener:
            assert b"MSA|AA|1" in await answer(listener.port, merge)
    (told,) = [one for one in said if one["event"] == "mllp.two_patients"]
    assert told["says"] == "reports that two patients are the same person"
    assert told["remedy"].startswith("No account here has these identifiers")
