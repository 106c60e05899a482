"""Fixtures and sample data that `test_cache.py` shares with other test modules."""

from __future__ import annotations

import itertools
import json

from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.charts.cache import OpenCharts
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, later


def charts_of(care: MemoryNetwork, memory_bytes_max: int = 10**9) -> OpenCharts:
    return OpenCharts([care.rpc], memory_bytes_max=memory_bytes_max, clock_ms=care.node.clock.now_ms)  # type: ignore[list-item]


async def record(
    care: MemoryNetwork, patient: Wallet, kind: str = "Condition", of_class: int = GENERAL
) -> bytes:
    raw = json.dumps({"resourceType": kind, "id": "1", "subject": {"reference": "Patient/1"}}).encode()
    known = await records.class_map_from(care.session(patient), patient)
    payload = Payload(raw, HeaderFields(kind, "1", "application/fhir+json"), (of_class,))
    done = await records.import_records(care.north, patient.identity, [payload], class_map=known)
    for transaction in done.transactions:
        await care.service.wait(transaction, 20, certified=True)
    return done.records[0]


async def permit(care: MemoryNetwork, patient: Wallet, **given: object) -> bytes:
    until_ms = later(care)
    found, _ = await consent.grant(
        care.session(patient),
        care.south.identity,
        ["TREAT"],
        not_after_ms=until_ms,
        **given,  # type: ignore[arg-type]
    )
    await care.tick()
    return found


def fail_second_release(care: MemoryNetwork, monkeypatch, code: str) -> None:
    """Refuse the second request for records. A prefetch may send it before the first has been answered."""
    release, calls = care.rpc.release, itertools.count(1)

    async def counted(*arguments, **options):
        if next(calls) == 2:
            raise Refused(code)
        return await release(*arguments, **options)

    monkeypatch.setattr(care.rpc, "release", counted)
