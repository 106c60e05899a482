"""What waits for the driver: signals first, of each name the newest; then messages and blocks, as they came."""

from __future__ import annotations

import asyncio

import pytest

from consilium.consensus.io import PeerHeight, TimerFired, TimerKind, VoteFloor
from consilium.ledger.errors import InvariantBroken
from consilium.node.consensus import inbox as inboxes
from consilium.node.consensus.inbox import Delivery, Inbox
from consilium.testkit.memory.chain import ChainHarness
from tests.unit.node.consensus.driver_fixtures import vote

WAIT_S = 10.0


async def taken(inbox: Inbox) -> object:
    return await asyncio.wait_for(inbox.next(), WAIT_S)


async def test_signals_go_first_and_the_newest_of_each_name_alone(four: ChainHarness) -> None:
    inbox, message = Inbox(), vote(four)
    await inbox.receive(message)
    inbox.peer_at(b"a", 1)
    inbox.vote_from(3)
    inbox.peer_at(b"a", 2)
    inbox.signal(("timer", TimerKind.VIEW), TimerFired(TimerKind.VIEW))
    inbox.withdraw(("timer", TimerKind.VIEW))
    assert [await taken(inbox) for _ in range(3)] == [PeerHeight(b"a", 2), VoteFloor(3), message]


async def test_it_is_waited_for() -> None:
    inbox = Inbox()
    waiting = asyncio.create_task(taken(inbox))
    await asyncio.sleep(0)
    inbox.vote_from(3)
    assert await waiting == VoteFloor(3)


async def test_who_fills_it_is_held_back(four: ChainHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inboxes, "MESSAGES_QUEUED_MAX", 1)
    inbox = Inbox()
    await inbox.receive(vote(four))
    late = asyncio.create_task(inbox.receive(vote(four, sender=2)))
    await asyncio.sleep(0)
    assert not late.done()
    await taken(inbox)
    await asyncio.wait_for(late, WAIT_S)


async def test_who_delivers_blocks_is_told_what_became_of_them() -> None:
    inbox = Inbox()
    committed, refused = (asyncio.create_task(inbox.deliver([])) for _ in range(2))
    for end in (Delivery.committed, Delivery.refuse):
        delivery = await taken(inbox)
        assert isinstance(delivery, Delivery)
        end(delivery)
        end(delivery)  # what was told is not told again
    await asyncio.wait_for(committed, WAIT_S)
    with pytest.raises(InvariantBroken, match="has ended"):
        await asyncio.wait_for(refused, WAIT_S)


async def test_once_it_is_closed_nobody_waits(four: ChainHarness) -> None:
    inbox = Inbox()
    await inbox.receive(vote(four))
    early = asyncio.create_task(inbox.deliver([]))
    await asyncio.sleep(0)
    inbox.close()
    late = asyncio.create_task(inbox.deliver([]))
    for waiting in (early, late):
        with pytest.raises(InvariantBroken, match="has ended"):
            await asyncio.wait_for(waiting, WAIT_S)


async def test_what_a_task_died_of_comes_before_all_else(four: ChainHarness) -> None:
    inbox = Inbox()
    waiting = asyncio.create_task(taken(inbox))
    await asyncio.sleep(0)
    inbox.fail(InvariantBroken("a part of height 1 is not in the store"))
    with pytest.raises(InvariantBroken, match="height 1"):
        await waiting
    inbox.vote_from(3)
    with pytest.raises(InvariantBroken, match="height 1"):
        await taken(inbox)
