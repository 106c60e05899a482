"""Subscriptions are notified of certified events only."""

import asyncio

import pytest

from tests.unit.gateway.protocols.subscriptions.desk import FakeRpc, desk, hook

pytestmark = pytest.mark.integration


async def test_an_event_older_than_the_subscription_is_not_sent_if_certified_later(database, monkeypatch):
    async with desk(database, monkeypatch) as one:
        waiting, certified_height = asyncio.Event(), one.rpc.certified_height

        async def observed(at_least):
            waiting.set()
            return await certified_height(at_least)

        monkeypatch.setattr(one.rpc, "certified_height", observed)
        await one.parts._collector.position()  # The gateway now follows the events.
        one.rpc.certifying.clear()
        await one.happens(one.record(1))
        await asyncio.wait_for(waiting.wait(), 30)
        await one.until(await one.subscribe(), "active")
        one.rpc.certifying.set()
        await one.happens(new := one.record(2))
        assert (await one.hook.next())["events"] == [(1, f"{new.type}/{new.id}")]


class RecoveredRpc(FakeRpc):
    """A node whose network was recovered from block 10, and which has discarded the later blocks."""

    async def status(self):
        return await super().status() | {"recovery": {"lost_after": [{"generation": 100, "height": 10}]}}


async def test_a_subscriber_gets_the_events_that_replace_discarded_blocks(database, monkeypatch):
    async with hook() as at:
        async with desk(database, monkeypatch, at=at) as one:
            await one.happens(one.record(1))
            await one.until(await one.subscribe(), "active")
            await one.happens(one.record(2))
            await one.hook.next()
        recovered = RecoveredRpc()
        async with desk(database, monkeypatch, recovered, at=at) as one:
            await one.happens(new := one.record(3))
            # The first notification may be repeated, because the gateway can stop before it notes the delivery.
            while (2, f"{new.type}/{new.id}") not in (await one.hook.next())["events"]:
                pass
        async with desk(database, monkeypatch, recovered, at=at) as one:
            await one.parts._collector.position()
            assert one.parts._collector._store.saved_cursor() == recovered.events[0].cursor
