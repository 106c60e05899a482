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


async def test_signals_precede_messages_and_only_the_newest_of_each_kind_is_kept(four: ChainHarness) -> None:
    inbox, message = Inbox(), vote(four)
    await inbox.receive(message)
    inbox.report_peer_height(b"a", 1)
    inbox.vote_from(3)
    inbox.report_peer_height(b"a", 2)
    inbox.signal(("timer", TimerKind.VIEW), TimerFired(TimerKind.VIEW))
    inbox.withdraw(("timer", TimerKind.VIEW))
    assert [await taken(inbox) for _ in range(3)] == [PeerHeight(b"a", 2), VoteFloor(3), message]


async def test_a_waiting_reader_wakes_on_a_signal() -> None:
    inbox = Inbox()
    waiting = asyncio.create_task(taken(inbox))
    await asyncio.sleep(0)
    inbox.vote_from(3)
    assert await waiting == VoteFloor(3)


async def test_a_full_inbox_blocks_the_sender(four: ChainHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inboxes, "MESSAGES_QUEUED_MAX", 1)
    inbox = Inbox()
    await inbox.receive(vote(four))
    late = asyncio.create_task(inbox.receive(vote(four, sender=2)))
    await asyncio.sleep(0)
    assert not late.done()
    await taken(inbox)
    await asyncio.wait_for(late, WAIT_S)


async def test_a_waiting_reader_wakes_on_a_delivery_that_had_to_wait_for_room(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inboxes, "MESSAGES_QUEUED_MAX", 1)
    inbox = Inbox()
    await inbox.receive(vote(four))
    delivering = asyncio.create_task(inbox.deliver([]))
    await asyncio.sleep(0)
    await taken(inbox)
    delivery = await taken(inbox)
    assert isinstance(delivery, Delivery)
    delivery.mark_committed()
    await delivering


async def test_a_caller_that_delivers_blocks_receives_their_outcome() -> None:
    inbox = Inbox()
    committed, refused = (asyncio.create_task(inbox.deliver([])) for _ in range(2))
    for end in (Delivery.mark_committed, Delivery.reject):
        delivery = await taken(inbox)
        assert isinstance(delivery, Delivery)
        end(delivery)
        end(delivery)  # what was told is not told again
    await asyncio.wait_for(committed, WAIT_S)
    with pytest.raises(InvariantBroken, match="has ended"):
        await asyncio.wait_for(refused, WAIT_S)


async def test_closing_the_inbox_releases_all_waiters(four: ChainHarness) -> None:
    inbox = Inbox()
    await inbox.receive(vote(four))
    early = asyncio.create_task(inbox.deliver([]))
    await asyncio.sleep(0)
    inbox.close()
    late = asyncio.create_task(inbox.deliver([]))
    for waiting in (early, late):
        with pytest.raises(InvariantBroken, match="has ended"):
            await asyncio.wait_for(waiting, WAIT_S)


async def test_a_task_failure_is_raised_before_any_queued_event(four: ChainHarness) -> None:
    inbox = Inbox()
    waiting = asyncio.create_task(taken(inbox))
    await asyncio.sleep(0)
    inbox.fail(InvariantBroken("a part of height 1 is not in the store"))
    with pytest.raises(InvariantBroken, match="height 1"):
        await waiting
    inbox.vote_from(3)
    with pytest.raises(InvariantBroken, match="height 1"):
        await taken(inbox)
