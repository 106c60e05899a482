"""Fixtures and sample data that `test_pipeline.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import json
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from consilium.client.operations.network.history import RecordLine, records_of
from consilium.config.loader import load_config, variable_of
from consilium.database import Database, open_database
from consilium.ingest.queue import wiring
from consilium.ingest.queue.api import AcceptedBatch, Change, IngestionBatch, QueuedBatchStatus
from consilium.ingest.queue.pipeline import IngestionPipeline, background_recording
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.support.databases import institution_config

SOURCE = "https://ehr.example/fhir"
WITHIN_S = 90.0


def patient(number: str = "1", **more: Any) -> bytes:
    kind = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]}
    said = {"type": kind, "system": "urn:mrn", "value": f"mrn-{number}"}
    name = [{"family": "Lovelace", "given": ["Ada"]}]
    value = {
        "resourceType": "Patient",
        "id": number,
        "identifier": [said],
        "name": name,
        "birthDate": "1815-12-10",
    }
    return json.dumps(value | more).encode()


def pulse(beats: int, identifier: str = "7", whose: str = "Patient/1", **more: Any) -> bytes:
    code = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
    value = {"resourceType": "Observation", "id": identifier, "status": "final", "code": code}
    return json.dumps(value | {"subject": {"reference": whose}, "valueInteger": beats} | more).encode()


def delivery(*changes: Change, source: str = SOURCE) -> IngestionBatch:
    digest = hashlib.sha256(repr(changes).encode()).digest()
    return IngestionBatch(digest, source, changes)


ADA = Change("Patient/1", patient())
BOB = Change("Patient/2", patient("2", name=[{"family": "Babbage"}], birthDate="1791-12-26"))


@dataclass
class Hospital:
    care: MemoryNetwork
    folder: Path
    road: IngestionPipeline
    database: Database

    async def settled(self, taken: AcceptedBatch) -> AcceptedBatch:
        async with asyncio.timeout(WITHIN_S):
            found = await self.road.settled(taken.key)
        assert found is not None
        return found

    async def bring(self, *changes: Change, source: str = SOURCE) -> AcceptedBatch:
        found = await self.settled(await self.road.take(delivery(*changes, source=source)))
        assert found.status is QueuedBatchStatus.ANCHORED, found
        await self.care.tick()
        return found

    async def lines(self, record: bytes | None) -> list[RecordLine]:
        assert record is not None
        kept = await self.road.find(record)
        assert kept is not None
        assert kept.patient is not None
        return await records_of(self.care.north.rpc, kept.patient)


Opened = Callable[[], Any]


@pytest.fixture
def database_setting() -> str:
    """Select SQLite. A module that overrides this fixture with `database_url` runs on both engines."""
    return ""


@pytest.fixture
async def opened(tmp_path: Path, database_setting: str) -> AsyncIterator[Opened]:
    """Provide a function that opens a pipeline, as a new process would. On PostgreSQL, each gets its own folder."""
    processes = itertools.count()
    async with empty_network() as care:

        @asynccontextmanager
        async def once(records: bool = True, **keys: Any) -> AsyncIterator[Hospital]:
            folder = tmp_path / f"gateway-{next(processes)}" if database_setting else tmp_path
            path = institution_config(folder, database_setting).folder / "consilium.toml"
            config = load_config(
                path, {variable_of("intake", name): str(value) for name, value in keys.items()}
            )
            async with AsyncExitStack() as stack:
                database = stack.enter_context(open_database(config, care.north.wallet))
                road = await wiring.open_pipeline(config, database, care.north, ())
                if records:
                    await stack.enter_async_context(background_recording(road))
                yield Hospital(care, folder, road, database)

        yield once


class Ended(Exception):
    """The process is no more."""
