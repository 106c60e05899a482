"""Senders as they connect: with a client of others, over TLS, too slow, too large, too many, and not allowed."""

from __future__ import annotations

import asyncio
import contextlib

import hl7.mllp
import pytest
import pytest_asyncio
from hl7.client import MLLPClient

from consilium.gateway.protocols.mllp import frames, listener as listening
from consilium.gateway.protocols.mllp.listener import Listener
from consilium.gateway.protocols.mllp.settings import may_send, networks
from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.messages import result

pytestmark = pytest.mark.integration


@pytest_asyncio.fixture
async def listener(desk):
    made = Listener("127.0.0.1", 0, (), lambda: None, desk.taking.answer)
    yield made
    await made.close()


async def connect(listener: Listener) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection("127.0.0.1", listener.port)


async def answers(reader: asyncio.StreamReader, count: int) -> list[bytes]:
    return [(await reader.readuntil(b"\x1c\r")).split(b"\r")[1] for _ in range(count)]


async def test_third_party_mllp_clients_can_send_messages(desk, listener):
    def send() -> list[str]:
        with MLLPClient("127.0.0.1", listener.port) as client:
            return [client.send_message(result(str(one), number=one)).decode() for one in range(1, 4)]

    said = await asyncio.to_thread(send)
    assert [hl7.parse(one[1:-2]).segment("MSA")[2][0] for one in said] == ["1", "2", "3"]
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 3

    reader, writer = await hl7.mllp.open_hl7_connection("127.0.0.1", listener.port, encoding="utf-8")
    writer.writemessage(hl7.parse(result(number=4)))
    assert str((await reader.readmessage()).segment("MSA")) == "MSA|AA|4"
    writer.close()


async def test_many_messages_in_one_packet_keep_their_order(desk, listener):
    reader, writer = await connect(listener)
    sent = [result(str(number), number=number).replace("\r", "\n").encode() for number in range(1, 30)]
    writer.write(b"hello" + b"".join(b"\x0b" + one + b"\x1c" for one in sent))
    assert await answers(reader, 29) == [b"MSA|AA|%d" % number for number in range(1, 30)]
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 29
    writer.close()


async def test_an_unfinished_message_times_out_and_closes_the_connection(desk, listener, monkeypatch):
    monkeypatch.setattr(listening, "FRAME_TIMEOUT_S", 0.05)
    monkeypatch.setattr(listening, "LINGER_S", 0.05)
    reader, writer = await connect(listener)
    writer.write(b"\x0b" + result().encode())
    assert await answers(reader, 1) == [b"MSA|AE|1"]
    assert await reader.read() == b""
    writer.close()
    assert not desk.road.deliveries


async def test_an_oversized_message_gets_ae_and_closes_the_connection(listener, monkeypatch):
    monkeypatch.setattr(frames, "MESSAGE_BYTES_MAX", 100_000)
    monkeypatch.setattr(listening, "LARGE_BYTES", 1_000)
    reader, writer = await connect(listener)
    writer.write(b"\x0b" + result().encode() + b"NTE|1||long\r" * 100_000 + b"\x1c\r")
    assert await answers(reader, 1) == [b"MSA|AE|1"]
    assert await reader.read() == b""
    writer.close()


async def test_a_connection_that_uses_another_protocol_is_closed(listener):
    reader, writer = await connect(listener)
    writer.write(b"GET / HTTP/1.1\r\n" * 10_000)
    with contextlib.suppress(ConnectionError):  # what was left unread is thrown away with the connection
        assert await reader.read() == b""
    writer.close()


async def test_a_new_connection_replaces_the_longest_idle_one_at_the_limit(listener, monkeypatch):
    monkeypatch.setattr(listening, "CONNECTIONS_MAX", 2)
    first, second = await connect(listener), await connect(listener)
    first[1].write(b"\x0b" + result().encode() + b"\x1c\r")
    assert await answers(first[0], 1) == [b"MSA|AA|1"]
    third = await connect(listener)
    assert await second[0].read() == b""
    for reader, writer in (first, third):
        writer.write(b"\x0b" + result().encode() + b"\x1c\r")
        assert await answers(reader, 1) == [b"MSA|AA|1"]
    for _, writer in (first, second, third):
        writer.close()


async def test_only_senders_in_the_allowed_networks_can_connect(desk):
    strict = Listener("127.0.0.1", 0, networks(["10.2.0.0/16"]), lambda: None, desk.taking.answer)
    reader, writer = await connect(strict)
    assert await reader.read() == b""
    writer.close()
    await strict.close()
    assert may_send("10.2.3.4", networks(["10.2.0.0/16", "fd00::7"]))
    assert may_send("fd00::7", networks(["10.2.0.0/16", "fd00::7"]))
    assert not may_send("fd00::8", networks(["10.2.0.0/16", "fd00::7"]))
    with pytest.raises(Refused, match="mllp_senders"):
        networks(["the laboratory"])
