"""Two sides of a talk find each other in its room, and nobody else gets in."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from consilium.client import signaling
from consilium.client.rpc.signaling_calls import HEAR, RELAYS, SAY, TEXT_BYTES_MAX, SignalingParticipant
from consilium.client.signaling import Room
from consilium.config.sections.services import RoomsSection
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.services.signaling import service
from consilium.node.services.signaling.api import SignalingRequest
from consilium.node.services.signaling.relays import RelayServers
from consilium.node.services.signaling.service import SignalingService
from consilium.runtime.files import create_secret
from consilium.testkit.memory.chain import some, until
from consilium.testkit.memory.network import code_of
from consilium.testkit.memory.service import rooms_of
from tests.unit.contracts.samples import talks
from tests.unit.node.services.relay.talking import DESK, HOME, HOUR_MS, Network, talking


@pytest.fixture
async def network() -> AsyncIterator[Network]:
    """With a talk that somebody at home has taken."""
    async with talking() as one:
        await taken(one, "talk")
        yield one


async def taken(network: Network, label: str) -> bytes:
    talk = await network.opened(label)
    (act,) = [network.taking(talk)]
    await network.session(network.clinic).act("talks.take", act.body)
    return talk


def room_of(network: Network, key: SigningKey, *, far: bool = False, label: str = "talk") -> Room:
    other = DESK if key is HOME else HOME
    at = network.clinic.identity if far else None
    thing = talks.ROOM.key(some(label))
    return Room(network.rpc, network.harness.chain_id, thing, key, other=other.public, at=at)


def asked(network: Network, method: str, payload: bytes = b"", **changes: Any) -> SignalingRequest:
    """A call of the side at home."""
    given = {"thing": talks.ROOM.key(some("talk")), "key": HOME, "time_ms": network.now_ms, **changes}
    chain_id = given.get("chain_id", network.harness.chain_id)
    call = SignalingParticipant(chain_id, given["thing"], given["key"]).call(
        method, given["time_ms"], payload
    )
    return SignalingRequest(
        given["thing"], given["key"].public, given["time_ms"], bytes.fromhex(call["signature"])
    )


@pytest.mark.parametrize("far", [False, True])
async def test_each_participant_receives_the_others_messages_in_order(network: Network, far: bool) -> None:
    home, clinic = room_of(network, HOME, far=far), room_of(network, DESK)
    await home.say("an offer: čaj")
    await home.say("a candidate")
    assert await clinic.hear() == ["an offer: čaj", "a candidate"]
    await clinic.say("an answer")
    assert await home.hear() == ["an answer"]
    # Somebody opens the page anew: what was said is still there, and what they say comes after it.
    again = room_of(network, HOME, far=far)
    assert await again.hear() == ["an answer"]
    await again.say("another offer")
    assert await clinic.hear() == ["another offer"]


async def test_a_local_long_poll_is_woken_and_a_relayed_poll_gets_a_retry_delay(network: Network) -> None:
    home, clinic = room_of(network, HOME, far=True), room_of(network, DESK)
    assert await home.hear() == []
    assert home._poll_delay_s == service.AGAIN_MS / 1000
    listening = asyncio.create_task(clinic.hear())
    here = network.service.rooms._channels  # type: ignore[attr-defined]
    await until(lambda: any(side.listeners for room in here.values() for side in room.sides))
    await home.say("hello")
    assert await listening == ["hello"]
    home._poll_delay_s = 0
    assert await home.hear() == []
    assert home._poll_delay_s == service.LIVELY_AGAIN_MS / 1000


async def test_long_polls_time_out_and_are_limited_per_participant(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = network.service.rooms
    payload = bytes(8)
    waiting = [
        asyncio.create_task(here.hear(asked(network, HEAR, payload), 0))
        for _ in range(service.LISTENERS_MAX + 1)
    ]
    done, left = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
    assert [one.result() for one in done] == [([], service.AGAIN_MS)]
    assert len(left) == service.LISTENERS_MAX
    for one in left:
        one.cancel()
    await asyncio.wait(left)
    monkeypatch.setattr(service, "WAIT_S", 0.01)
    assert await here.hear(asked(network, HEAR, payload), 0) == ([], 0)


async def test_each_kind_of_invalid_request_has_its_own_error_code(network: Network) -> None:
    here, thing = network.service.rooms, talks.ROOM.key(some("talk"))

    async def refused(call: SignalingRequest, text: bytes = b"?", at: SignalingService = here) -> str:  # type: ignore[assignment]
        return await code_of(at.say(call, text))

    good = asked(network, SAY, b"?")
    assert await refused(asked(network, SAY, b"?", key=SigningKey(bytes(32)))) == "rooms.not_yours"
    assert (
        await refused(asked(network, SAY, b"?", thing=thing[:-1] + bytes([thing[-1] ^ 1]))) == "rooms.unknown"
    )
    assert await refused(asked(network, SAY, b"?", thing=thing[:-1])) == "rooms.unknown"
    assert await refused(good, text=b"!") == "rooms.bad_signature"
    assert await refused(asked(network, HEAR, b"?")) == "rooms.bad_signature"
    assert await refused(asked(network, SAY, b"?", chain_id=bytes(32))) == "rooms.bad_signature"
    old_ms = network.now_ms - service.CLOCK_MS_MAX - 1
    assert await refused(asked(network, SAY, b"?", time_ms=old_ms)) == "rooms.wrong_time"
    elsewhere = rooms_of(network.node, network.other.identity)
    assert await refused(good, at=elsewhere) == "rooms.elsewhere"
    elsewhere._institution, elsewhere._is_first = network.clinic.identity, lambda: False
    assert await refused(good, at=elsewhere) == "rooms.elsewhere"
    assert await refused(good._replace(passed_on=True), at=elsewhere) == "ok"
    assert await refused(good) == "ok"
    assert await refused(good) == "ok"  # a lost answer: the same again
    earlier = asked(network, SAY, b"?", time_ms=network.now_ms - 1)
    assert await here.say(earlier, b"?") == network.now_ms  # it is not put before what was said since
    network.node.clock.wall_ms += HOUR_MS
    assert await refused(asked(network, SAY, b"?")) == "rooms.closed"


async def test_a_tampered_message_fails_signature_verification(network: Network) -> None:
    home, clinic = room_of(network, HOME), room_of(network, DESK)
    await home.say("an offer")
    texts = next(iter(network.service.rooms._channels.values())).sides[0].texts  # type: ignore[attr-defined]
    texts[0] = texts[0]._replace(text=signaling.packed("a false offer"))
    assert await code_of(clinic.hear()) == "rooms.bad_signature"


async def test_old_messages_and_idle_channels_are_evicted(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = rooms_of(network.node, network.clinic.identity, rooms_max=1)
    text = bytes(TEXT_BYTES_MAX)
    for number in range(6):
        await here.say(asked(network, SAY, text, time_ms=network.now_ms + number), text)
    found, _ = await here.hear(asked(network, HEAR, bytes(8), key=DESK), 0)
    assert len(found) == service.TEXTS_BYTES_MAX // TEXT_BYTES_MAX
    assert found[-1].time_ms == network.now_ms + 5
    other = asked(network, SAY, b"?", thing=talks.ROOM.key(await taken(network, "other")))
    assert await code_of(here.say(other, b"?")) == "rooms.full"
    monkeypatch.setattr(service, "IDLE_S", 0)
    assert await code_of(here.say(other, b"?")) == "ok"


async def test_turn_credentials_are_time_limited_and_derived_from_the_secret(
    network: Network, tmp_path: Path
) -> None:
    assert (await room_of(network, HOME).relays()).urls == []
    section = RoomsSection(relay_urls=["turn:turn.clinic.example:3478"], relay_only=True)
    servers = RelayServers(section, tmp_path)
    with pytest.raises(Refused, match=r"rooms\.no_relay"):
        servers.issue_credentials(network.now_ms, network.now_ms + HOUR_MS)
    create_secret(tmp_path / section.relay_secret_file, "between us")
    here = rooms_of(network.node, network.clinic.identity)
    here._relays = servers
    given = await here.relays(asked(network, RELAYS))
    end_s, _, name = given.username.partition(":")
    assert (given.urls, given.only) == (section.relay_urls, True)
    assert int(end_s) * 1000 == given.until_ms
    assert 0 < given.until_ms - network.now_ms <= HOUR_MS
    assert len(name) == 16
    mac = hmac.new(b"between us", given.username.encode(), hashlib.sha1).digest()
    assert base64.b64decode(given.credential) == mac


def test_a_malformed_or_oversized_message_is_rejected() -> None:
    assert (
        signaling.unpacked(signaling.packed("a" * signaling.TEXT_BYTES_MAX)) == "a" * signaling.TEXT_BYTES_MAX
    )
    for text in ("a" * (signaling.TEXT_BYTES_MAX + 1), base64.b64encode(some_bytes(20_000)).decode()):
        with pytest.raises(Refused, match=r"rooms\.too_long"):
            signaling.packed(text)
    bomb = signaling.zlib.compressobj(wbits=signaling.RAW_DEFLATE_WBITS)
    with pytest.raises(Refused, match=r"rooms\.too_long"):
        signaling.unpacked(bomb.compress(bytes(1_000_000)) + bomb.flush())
    with pytest.raises(Refused, match=r"codec\.malformed"):
        signaling.unpacked(b"\xff\xff")


def some_bytes(count: int) -> bytes:
    return b"".join(some(str(number), 32) for number in range(count // 32))
