"""The same events give the same chart, through any source and in any order, with repeats and crashes."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress

import pytest

from consilium.ingest.queue.api import Change
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.source_versions import SourceVersion
from tests.unit.ingest.queue.test_pipeline import (
    Ended,
    database_setting as database_setting,
    opened as opened,
)
from tests.unit.ingest.sources import NORA, Sources, allergies, export, observation, report

pytestmark = pytest.mark.integration

SEEDS = range(6)
DAY_9_MS = 1_773_014_400_000
POTASSIUM, SODIUM, CHLORIDE = "2823-3", "2951-2", "2075-0"

MESSAGES = [
    report(8, "P", {POTASSIUM: 101}),
    report(9, "F", {POTASSIUM: 102, SODIUM: 103, CHLORIDE: 104}),
    report(11, "C", {POTASSIUM: 105, SODIUM: 103}),
    report(8, "F", {POTASSIUM: 106}, "SERIES", "0700"),
    report(12, "F", {POTASSIUM: 107}, "SERIES", "1100"),
    report(13, "P", {POTASSIUM: 108}, "SERIES", "1100"),
    report(8, "F", {SODIUM: 109}, "WRONG"),
    report(9, "W", {SODIUM: 109}, "WRONG"),
    allergies(8, "PHARMACY", "7980", "1191"),
    allergies(9, "PHARMACY", "7980"),
    allergies(10, "PHARMACY", "7980", "723"),
    allergies(9, "DIET", "2670"),
]
RESOURCES = [
    observation("a", 1, 1, "preliminary"),
    observation("a", 2, 2),
    observation("a", 3, 3, "amended"),
    observation("b", 4, 1),
    observation("b", 4, 2, "entered-in-error"),
]
DELETED = [observation("c", 5, 1), observation("c", 6, 2)]
"""The SDK has no journal, so it does not know of a deletion that arrived before its resource."""
DELETION = Change("Observation/c", None, version=SourceVersion(sent_ms=DAY_9_MS), patient="Patient/p100")
WRITE = observation("d", 7)
EVENTS = [
    *((one, ("mllp", "file")) for one in MESSAGES),
    *((one, ("connector", "file", "sdk")) for one in RESOURCES),
    *((one, ("connector", "file")) for one in DELETED),
    (DELETION, ("connector",)),
    (WRITE, ("rest",)),
]


async def send(sources, event, route):
    if route == "mllp":
        await sources.mllp(event)
    elif route == "connector":
        await sources.connector(event)
    elif route == "rest":
        await sources.rest({**event, "subject": {"reference": f"Patient/{sources.account().hex()}"}})
    else:
        await getattr(sources, route)(event if isinstance(event, str) else export(NORA, event))
        await sources.hospital.care.tick()


async def record(sources, crash, monkeypatch):
    """Record the queue, or crash before a transaction leaves, before its outcome is known, or just afterwards."""

    def end(*_, **__):
        raise Ended

    care = sources.hospital.care
    with monkeypatch.context() as patch:
        if crash == "arrived":
            patch.setattr(Inbox, "arrived", end)
        elif crash:
            care.rpc.fail[crash] = [Ended()]
        async with background_recording(sources.hospital.road) as recording:
            draining = asyncio.create_task(sources.wait_until_empty())
            await asyncio.wait([recording, draining], return_when=asyncio.FIRST_COMPLETED)
            if recording.done():
                draining.cancel()
                assert (
                    recording.exception().subgroup(
                        lambda one: not isinstance(one, Ended | BaseExceptionGroup)
                    )
                    is None
                )
            with suppress(asyncio.CancelledError):
                await draining
    care.rpc.fail.clear()
    await care.tick()


@pytest.mark.parametrize("seed", SEEDS)
async def test_every_history_ends_with_the_same_chart(opened, monkeypatch, seed):
    chance = random.Random(seed)
    events = [*EVENTS, *chance.sample(EVENTS, 6)]
    chance.shuffle(events)
    async with opened() as hospital:
        await hospital.settled(await Sources(hospital).connector(NORA))
    while events:
        # Each round is a new process. What a crash left in the queue stays there while other sources write.
        async with opened(records=False) as hospital:
            sources = Sources(hospital)
            for _ in range(min(len(events), chance.randint(2, 6))):
                event, routes = events.pop()
                await send(sources, event, chance.choice(routes))
            await record(sources, chance.choice([None, "put_envelopes", "wait", "arrived"]), monkeypatch)
    async with opened() as hospital:
        sources = Sources(hospital)
        assert await sources.values() == [3, 7, 103, 105, 106, 107]
        assert await sources.codes("AllergyIntolerance") == ["2670", "723", "7980"]
        reports = [one["status"] for _, one in await sources.chart("DiagnosticReport")]
        assert (sorted(reports), len(await sources.chart("Encounter"))) == (
            ["corrected", "final", "final"],
            1,
        )
        assert ReviewQueue(hospital.database).totals().open == 0
