"""Fixtures and sample data that `test_conditions.py` shares with other test modules."""

from __future__ import annotations

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Imported, Payload
from consilium.testkit.memory.network import MemoryNetwork

KINDS = ("Observation", "Condition", "Observation")


async def imported(care: MemoryNetwork) -> Imported:
    payloads = [
        Payload(f"{kind} {place}".encode(), HeaderFields(kind, str(place), "text/plain", labels=("N",)))
        for place, kind in enumerate(KINDS)
    ]
    return await records.import_records(care.north, care.petra.identity, payloads)
