"""Wherever the process ends while it records: each version is there once, and what is deleted goes."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from consilium.gateway.server.writing.road import Change, Delivery, Standing
from consilium.node.intake import bundles
from consilium.node.receiving.inbox import Inbox
from consilium.node.receiving.road import recording_beside
from tests.unit.node.receiving.test_road import ADA, SOURCE, Ended, pulse
from tests.unit.node.receiving.test_road import opened as opened

_keys = itertools.count()


def result(name, beats, day=1):
    return Change(
        f"Observation/{name}", pulse(beats, name, meta={"lastUpdated": f"2026-01-0{day}T00:00:00Z"})
    )


def gone(name):
    return Change(f"Observation/{name}", None)


async def take(hospital, *changes):
    """Under a key of its own, as when a sender groups its changes otherwise after a crash."""
    return await hospital.road.take(Delivery(next(_keys).to_bytes(32, "big"), SOURCE, changes))


async def cut_off(opened, monkeypatch, where):
    """Record until the process ends: before the first transaction leaves, once it has, or when all is recorded."""

    def end(*_, **__):
        raise Ended

    with monkeypatch.context() as patch:
        async with opened(records=False) as hospital:
            if where == "arrived":
                patch.setattr(Inbox, "arrived", end)
            else:
                hospital.care.rpc.fail[where] = [Ended()]
            async with recording_beside(hospital.road) as recording, asyncio.timeout(60):
                with pytest.RaisesGroup(Ended):
                    await recording
            await hospital.care.tick()


async def chart(hospital, last, first):
    """How many records there are once `last` is recorded, and how many of them nothing has replaced."""
    assert (await hospital.settled(last)).standing is Standing.ANCHORED
    await hospital.care.tick()
    lines = await hospital.lines(first.records[0])
    return len(lines), sum(one.later is None for one in lines)


@pytest.fixture(autouse=True)
def no_block_comes_by_itself(monkeypatch):
    monkeypatch.setattr(bundles, "SETTLE_S", 0.1)


CUTS = [
    (),
    ("put_envelopes",),
    ("wait",),
    ("arrived",),
    ("put_envelopes", "wait"),
    ("put_envelopes", "arrived"),
]


@pytest.mark.parametrize("cuts", CUTS, ids="+".join)
@pytest.mark.parametrize("is_at_once", [True, False], ids=["deleted at once", "deleted later"])
async def test_what_is_deleted_goes(opened, monkeypatch, cuts, is_at_once):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("known", 61))
    async with opened(records=False) as hospital:
        last = came = await take(hospital, result("known", 61), result("new", 62))
        if is_at_once:
            last = await take(hospital, gone("known"), gone("new"))
    for where in cuts:
        await cut_off(opened, monkeypatch, where)
    async with opened() as hospital:
        if not is_at_once:
            await chart(hospital, last, first)
            last = await take(hospital, gone("known"), gone("new"))
        # The patient, two results, and a last version in the place of each.
        assert await chart(hospital, last, first) == (5, 3)
        replaced = {one.record for one in await hospital.lines(first.records[0]) if one.later}
        assert {(await hospital.road.find(one)).record for one in came.records} == replaced


@pytest.mark.parametrize("change", [result("7", 62, day=2), gone("7")], ids=["corrected", "deleted"])
async def test_a_version_that_was_recorded_takes_the_old_ones_place_though_nothing_follows(
    opened, monkeypatch, change
):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 61))
    async with opened(records=False) as hospital:
        last = await take(hospital, change)
    await cut_off(opened, monkeypatch, "wait")
    async with opened() as hospital:
        assert await chart(hospital, last, first) == (3, 2)


async def test_what_is_deleted_goes_though_an_older_version_came_last(opened):
    async with opened() as hospital:
        first = await hospital.bring(ADA, result("7", 62, day=2))
        await hospital.bring(result("7", 61, day=1))
        assert await chart(hospital, await take(hospital, gone("7")), first) == (3, 2)
