"""The same events give the same chart, through any source and in any order, with repeats and crashes."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import asynccontextmanager, suppress

import pytest

from consilium.ingest.queue import pipeline
from consilium.ingest.queue.api import Change
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.source_versions import SourceVersion
from tests.unit.gateway.protocols.writes.desk import FHIR, desk_at
from tests.unit.ingest.queue.pipeline_fixtures import (
    Ended,
    database_setting as database_setting,
    opened as opened,
)
from tests.unit.ingest.sources import NORA, Sources, allergies, export, observation, person, report

pytestmark = pytest.mark.integration

SEEDS = [0, 1, pytest.param(2, marks=pytest.mark.soak)]
CRASHES = [None, "put_envelopes", "submit", "wait", "arrived"]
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
DELETION = Change("Observation/c", None, version=SourceVersion(sent_ms=DAY_9_MS), patient="Patient/p100")
INES = person("200", "Wardlow", "Ines", "1960-02-11")
MOVED = [
    observation("there", 10, 1),
    observation("there", 11, 2, subject="p200"),
    observation("back", 12, 1),
    observation("back", 13, 2, subject="p200"),
    observation("back", 14, 3),
]
"""The SDK handles one patient at a time, so it does not detect a move."""
EVENTS = [
    *((one, ("mllp", "file")) for one in MESSAGES),
    *((one, ("connector", "file", "sdk")) for one in (*RESOURCES, *DELETED)),
    *((one, ("connector", "file")) for one in MOVED),
    (DELETION, ("connector",)),
]


def written(value, patient=NORA, **more):
    """Return a result that names its patient by their record number, as a sender at the FHIR endpoint does."""
    (number,) = patient["identifier"]
    resource = {name: part for name, part in observation("", value).items() if name != "id"}
    return {
        **resource,
        "subject": {"identifier": {"system": number["system"], "value": number["value"]}},
        **more,
    }


NUMBERED = {"identifier": [{"system": "urn:oid:2.999.7.9", "value": "n-1"}]}
BY_NUMBER = "Observation?identifier=urn:oid:2.999.7.9|n-1"
CONVERSATIONS = [
    [("POST", "Observation", written(20))],
    [
        ("PUT", "Observation/moved", written(value, patient, id="moved"))
        for value, patient in ((21, NORA), (22, INES))
    ],
    [("PUT", "Observation/gone", written(23, id="gone")), ("DELETE", "Observation/gone", None)],
    [
        ("PUT", "Observation/again", written(24, id="again")),
        ("DELETE", "Observation/again", None),
        ("PUT", "Observation/again", written(25, id="again")),
    ],
    [
        ("POST", BY_NUMBER, written(26, **NUMBERED)),
        ("PUT", BY_NUMBER, written(27, **NUMBERED)),
        ("PATCH", BY_NUMBER, {"valueQuantity": {"value": 28}}),
    ],
]
"""Requests to the FHIR endpoint. Each follows the response to the one before it, so a conversation keeps its order."""
EXPECTED = [3, 14, 20, 25, 28, 103, 105, 106, 107], [11, 22]


def history(chance):
    """Return all events with their routes, with repeats and in a random order."""
    threads = [[(event, chance.choice(routes))] for event, routes in (*EVENTS, *chance.sample(EVENTS, 6))]
    for requests in CONVERSATIONS:
        threads.append([(one, "rest") for one in requests for _ in range(chance.randint(1, 2))])
    turns = [thread for thread in threads for _ in thread]
    chance.shuffle(turns)
    return [thread.pop(0) for thread in turns]


@asynccontextmanager
async def process(opened, **options):
    """Start a gateway, and yield its sources and its FHIR endpoint."""
    async with opened(**options) as hospital:
        sources = Sources(hospital)
        async with desk_at(hospital.care, hospital.database, hospital.road, sources.account()) as desk:
            desk.log_in("lab")
            yield sources, desk


async def send(sources, desk, event, route):
    if route == "rest":
        method, path, body = event
        response, raw = await desk.endpoint.ask(method, path, FHIR, body and json.dumps(body).encode())
        assert response.status in (200, 201, 204), raw
    elif route in ("mllp", "connector"):
        await getattr(sources, route)(event)
    elif isinstance(event, str):
        await sources.file(event)
    else:
        content = export(NORA if event["subject"]["reference"] == "Patient/p100" else INES, event)
        await (
            sources.file(content) if route == "file" else sources.sdk(content, node=sources.hospital.folder)
        )
    if route in ("file", "sdk"):
        await sources.hospital.care.tick()


async def record(sources, crash, monkeypatch):
    """Record the queue, or crash before a transaction is signed, sent or answered, or just afterwards."""

    def end(*_, **__):
        raise Ended

    care = sources.hospital.care
    with monkeypatch.context() as patch:
        # With concurrent patients, the scheduler would decide where a crash stops all but one of them.
        patch.setattr(pipeline, "CONCURRENT_PATIENTS_MAX", 1)
        if crash == "arrived":
            patch.setattr(Inbox, "finish_parts", end)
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


@pytest.mark.extended
@pytest.mark.parametrize("seed", SEEDS)
async def test_every_history_of_imports_ends_with_the_same_chart(opened, monkeypatch, seed):
    chance = random.Random(seed)
    events = history(chance)
    async with opened() as hospital:
        await hospital.settled(await Sources(hospital).connector(NORA, INES))
        await hospital.care.tick()
    while events:
        # Each round is a new process. What a crash left in the queue stays there while other sources write.
        async with process(opened, records=False) as (sources, desk):
            for _ in range(min(len(events), chance.randint(4, 12))):
                await send(sources, desk, *events.pop(0))
            await record(sources, chance.choice(CRASHES), monkeypatch)
    async with process(opened) as (sources, desk):
        for patient, expected in zip((NORA, INES), EXPECTED, strict=True):
            assert await sources.values(patient) == expected
            served = await desk.search(
                f"Observation?patient={sources.account(patient).hex()}&status:not=entered-in-error"
            )
            assert sorted(one["valueQuantity"]["value"] for one in served) == expected
        assert await sources.codes("AllergyIntolerance") == ["1191", "2670", "723", "7980"]
        reports = [one["status"] for _, one in await sources.chart("DiagnosticReport")]
        assert sorted(reports) == ["corrected", "final", "final"]
        assert len(await sources.chart("Encounter")) == 1
        notices = {item.description.label.split()[0] for item in ReviewQueue(sources.database).page()}
        assert notices <= {"AllergyIntolerance"}  # A later list may have omitted one.
