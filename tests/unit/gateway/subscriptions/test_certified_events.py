"""Subscriptions are notified of certified events only."""

import asyncio

import pytest

from tests.unit.gateway.subscriptions.desk import desk

pytestmark = pytest.mark.integration


async def test_an_event_from_before_a_subscription_is_not_news_when_it_is_certified_later(
    database, monkeypatch
):
    async with desk(database, monkeypatch) as one:
        waiting, certified_height = asyncio.Event(), one.rpc.certified_height

        async def observed(at_least):
            waiting.set()
            return await certified_height(at_least)

        monkeypatch.setattr(one.rpc, "certified_height", observed)
        await one.parts._hearing.position()  # The gateway now follows the events.
        one.rpc.certifying.clear()
        await one.happens(one.record(1))
        await asyncio.wait_for(waiting.wait(), 30)
        await one.until(await one.subscribe(), "active")
        one.rpc.certifying.set()
        await one.happens(new := one.record(2))
        assert (await one.hook.next())["events"] == [(1, f"{new.type}/{new.id}")]
