"""A hospital's server that the tests own, a road that keeps what it is given, and following between them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from typing import Any

import pytest
import pytest_asyncio

from consilium.gateway.protocols.connector import http_client
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.sync_loop import SyncLoop
from consilium.gateway.protocols.connector.wiring import open_connector
from consilium.ingest.queue.api import AcceptedBatch, IngestionBatch, QueuedBatchStatus
from consilium.ledger.errors import Refused
from tests.support.servers.hospital_server import Hospital, running

SECRET = bytes(32)


class KeepingRoad:
    """A stand-in for the road: what each reference is by now, and every delivery once."""

    def __init__(self) -> None:
        self.deliveries: dict[bytes, IngestionBatch] = {}
        self.stands: dict[str, dict[str, Any]] = {}
        self.taken_out: list[tuple[str, bool]] = []
        self.refused_later: set[str] = set()
        self.undecided: set[bytes] = set()
        self.refuses: Callable[[dict[str, Any]], str] = lambda resource: ""

    async def take(self, delivery: IngestionBatch) -> AcceptedBatch:
        if delivery.key not in self.deliveries:
            changes = [
                (one, None if one.resource is None else json.loads(one.resource)) for one in delivery.changes
            ]
            patients = {name for name in self.stands if name.startswith("Patient/")}
            patients |= {one.reference for one, _ in changes}
            for _, value in changes:
                if value is not None and (code := self.refuses(value)):
                    raise Refused(code, "as the test says")
                who = (value or {}).get("subject", {}).get("reference")
                if who is not None and who not in patients:
                    raise Refused("receiving.unknown_patient", who)
            self.deliveries[delivery.key] = delivery
            for one, value in changes:
                if value is None:
                    self.stands.pop(one.reference, None)
                    self.taken_out.append((one.reference, one.is_error))
                else:
                    self.stands[one.reference] = value
        return AcceptedBatch(delivery.key, ())

    async def status(self, key: bytes) -> AcceptedBatch | None:
        if key not in self.deliveries:
            return None
        if key in self.undecided:
            return AcceptedBatch(key, (), QueuedBatchStatus.PENDING)
        is_refused = any(one.reference in self.refused_later for one in self.deliveries[key].changes)
        standing = QueuedBatchStatus.REFUSED if is_refused else QueuedBatchStatus.ANCHORED
        return AcceptedBatch(key, (), standing, code="records.other_custodian" if is_refused else "")

    async def settled(self, key: bytes) -> AcceptedBatch | None:
        self.undecided.discard(key)
        return await self.status(key)

    def describe_delay(self, within_s: float) -> str:
        return "as the test says"

    @property
    def came(self) -> list[str]:
        """Every change that came with something, in order."""
        return [
            one.reference
            for each in self.deliveries.values()
            for one in each.changes
            if one.resource is not None
        ]


@pytest_asyncio.fixture
async def hospital() -> AsyncIterator[Hospital]:
    async with running(Hospital()) as one:
        yield one


@pytest.fixture
def database_url() -> str:
    """Select SQLite for the slow protocol tests. test_state_store.py runs on both engines."""
    return ""


@pytest.fixture
def road() -> KeepingRoad:
    return KeepingRoad()


@pytest.fixture
def follow(hospital: Hospital, road: KeepingRoad, database, monkeypatch: pytest.MonkeyPatch):
    """Opens following anew each time, as a process that begins: `async with follow() as rounds`."""
    monkeypatch.setattr(http_client, "BACKOFF", http_client.BACKOFF._replace(first_s=0.01))

    @asynccontextmanager
    async def open_(
        on_ledger: Collection[str] = (), is_confirmed: bool = False, **said: Any
    ) -> AsyncIterator[SyncLoop]:
        source = Source(url=hospital.base, **said)

        async def opted_out(patient: Any) -> bool:
            return patient["id"] in on_ledger

        async with open_connector(
            source, road, database, SECRET, opted_out, is_once=True, is_confirmed=is_confirmed
        ) as rounds:
            async with asyncio.timeout(20):
                yield rounds

    return open_


def patient(name: str = "1", **more: Any) -> dict[str, Any]:
    number = {"system": "urn:mrn", "value": name, "type": {"text": "MRN"}}
    return {"resourceType": "Patient", "id": name, "identifier": [number], **more}


def allergy(name: str, who: str = "1", **more: Any) -> dict[str, Any]:
    return {"resourceType": "Condition", "id": name, "subject": {"reference": f"Patient/{who}"}, **more}
