"""A visitor says one thing and hears one answer; who has another key, or comes for another chain, is not received."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consilium.ledger.errors import Refused
from consilium.p2p.dialer import OTHER_NODE, SHUT_OUT
from consilium.p2p.frame import Lane
from consilium.p2p.invitees import INVITEES_MAX, InviteeRequestFailed, visit
from tests.unit.p2p.conftest import CHAIN, signing_key

pytestmark = pytest.mark.integration

VISITOR, STRANGER = signing_key(40), signing_key(41)


async def echo(key: bytes, said: bytes) -> bytes:
    if said == b"no":
        raise Refused("config.missing")
    return key[:2] + said


async def test_an_invitee_gets_one_answer_per_connection(net: Any) -> None:
    host = await net.node(1)
    host.mesh.expect([VISITOR.public], echo)
    for said in (b"one", b"two"):
        answer = await visit(VISITOR, CHAIN, host.key, host.address, said)
        assert answer == VISITOR.public[:2] + said
    assert host.received == []
    assert host.mesh.connected() == frozenset()
    assert host.mesh.peers() == []


async def test_an_uninvited_key_is_rejected(net: Any) -> None:
    host = await net.node(1)
    host.mesh.expect([VISITOR.public], echo)
    with pytest.raises(InviteeRequestFailed, match=SHUT_OUT):
        await visit(STRANGER, CHAIN, host.key, host.address, b"one")
    with pytest.raises(InviteeRequestFailed) as wrong:
        await visit(VISITOR, bytes(32), host.key, host.address, b"one")
    assert wrong.value.event == "p2p.not_welcome"
    with pytest.raises(InviteeRequestFailed):
        await visit(VISITOR, CHAIN, host.key, host.address, b"no")
    host.mesh.expect([], echo)
    with pytest.raises(InviteeRequestFailed, match=SHUT_OUT):
        await visit(VISITOR, CHAIN, host.key, host.address, b"one")


async def test_an_invitee_cannot_connect_as_a_member(net: Any) -> None:
    """With the same key, a whole node gets neither lane, however it tries."""
    host, visitor = await net.node(1), await net.node(40)
    host.mesh.expect([visitor.key], echo)
    visitor.mesh.set_members({host.key: host.address})
    await asyncio.sleep(0)
    await visitor.until(lambda: visitor.mesh.metrics.connects + visitor.mesh.metrics.dial_failures > 1)
    assert not host.mesh.send(visitor.key, 1, b"hi", Lane.VOTES)
    assert host.mesh.connected() == frozenset()
    assert host.received == []


async def test_the_number_of_invitees_is_limited(net: Any) -> None:
    host = await net.node(1)
    with pytest.raises(ValueError, match="at most 64"):
        host.mesh.expect([bytes([number]) * 32 for number in range(INVITEES_MAX + 1)], echo)


async def test_a_courier_delivers_to_the_expected_key_and_learns_no_capabilities(net: Any) -> None:
    host = await net.node(1, about="headers")
    host.mesh.couriers.expect([VISITOR.public], echo)
    with pytest.raises(InviteeRequestFailed, match=OTHER_NODE):
        await visit(VISITOR, CHAIN, STRANGER.public, host.address, b"one")
    assert await visit(VISITOR, CHAIN, host.key, host.address, b"one") == VISITOR.public[:2] + b"one"
    assert (await net.rogue(40).dial(host, Lane.VOTES)).about == ""
    assert (host.received, host.mesh.peers()) == ([], [])


@pytest.mark.parametrize("has_expected_key", [True, False])
async def test_a_peer_counts_as_refusing_only_while_it_is_reachable(net: Any, has_expected_key: bool) -> None:
    host, member = await net.node(1), await net.node(2)
    addresses = {host.key if has_expected_key else STRANGER.public: host.address}
    member.mesh.set_members(addresses)
    await net.eventually(lambda: member.mesh.refusing_peers() == addresses)
    await host.mesh.stop()
    failure_count = member.mesh.metrics.dial_failures
    await net.eventually(lambda: member.mesh.metrics.dial_failures > failure_count + 4)
    assert member.mesh.refusing_peers() == {}
