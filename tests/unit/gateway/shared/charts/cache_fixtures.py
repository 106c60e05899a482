"""Fixtures and sample data that `test_cache.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import itertools
import json
from typing import Any

from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.shared.charts.cache import OpenCharts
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


async def write(care: MemoryNetwork, types: list[str], classes: tuple[int, ...] = (GENERAL,)) -> None:
    payloads = [
        Payload(
            json.dumps({"resourceType": name, "id": str(number)}).encode(),
            HeaderFields(name, str(number), "application/fhir+json"),
            classes,
        )
        for number, name in enumerate(types)
    ]
    class_map = await records.class_map_from(care.patient, care.petra)
    await records.import_records(care.north, care.petra.identity, payloads, class_map=class_map)
    await care.catch_up()


class Custodian:
    """Counts the released records. It can delay or fail the release of a whole chart, or act like an old node."""

    def __init__(self, care: MemoryNetwork) -> None:
        self._release = care.rpc.release
        self.may_finish = asyncio.Event()
        self.may_finish.set()
        self.is_down = False
        self.is_old = False
        self.page_sizes: list[int] = []

    async def __call__(self, *arguments: Any, **options: Any) -> Any:
        if self.is_old and "only" in options:
            raise Refused("rpc.invalid_params")
        if not ("only" in options and options["only"].types):
            await self.may_finish.wait()
            if self.is_down:
                raise Refused("rpc.unreachable")
        page = await self._release(*arguments, **options)
        self.page_sizes.append(len(page.envelopes))
        return page
