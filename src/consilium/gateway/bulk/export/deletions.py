"""Find the resources that a requester must remove from their copies: Bulk Data's `deleted`.

The store remembers which resources each requester has exported. One that is later deleted, moved, erased or restricted
is listed in the same way, so the list does not reveal the reason.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export, "Response - Complete Status".
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.client.operations.network.history import records_of
from consilium.database import Database
from consilium.formats.fhir.values import parts
from consilium.gateway.bulk.export.changes import reference
from consilium.gateway.bulk.export.copies import ExportableEntry
from consilium.gateway.bulk.export.schema import EXPORTED, TRANSACTION_TIMES
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.prediction import LedgerAccessPredictor
from consilium.gateway.charts.successors import successors
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    may_read,
)
from consilium.gateway.shared import rows

IN_ERROR: Final = "entered-in-error"


class _Copy(NamedTuple):
    """An exported version, and the time at which an export first found the resource gone, or 0."""

    record: bytes
    gone_ms: int = 0


class DeletionTracker:
    """Tracks the resources of one export, which began at `begun_ms`."""

    def __init__(self, database: Database, requester: FhirRequester, begun_ms: int) -> None:
        self._database = database
        self._requester = requester
        self._begun_ms = begun_ms
        identity, purpose, application = requester.whose
        self._key = database.lookup(
            "exports.requester", identity, purpose, application or b"", requester.client
        )

    async def update(
        self,
        patient: bytes,
        chart: OpenChart | None,
        exported: Sequence[ExportableEntry],
        deletions: Sequence[ExportableEntry],
        since_ms: int,
    ) -> list[str]:
        """Remember a patient's exported resources, and return the references of those to remove.

        `chart` is None if it did not open. `deletions` are its exportable deletions after `since_ms`.
        """
        copies = await self._database.query(self._read, patient)
        new = {reference(one.entry): _Copy(one.entry.record) for one in exported if one.entry.record}
        earlier = {name: one for name, one in copies.items() if name not in new}
        gone = await self._gone(
            patient, chart, {name: one for name, one in earlier.items() if not one.gone_ms}
        )
        gone_ms = await self._database.query(self._gone_ms) if gone else 0
        changed = new | {name: _Copy(earlier[name].record, gone_ms) for name in gone}
        if any(copies.get(name) != one for name, one in changed.items()):
            await self._database.run(self._save, patient, changed)
        names = {*gone, *(name for name, one in earlier.items() if one.gone_ms > since_ms)}
        names |= {reference(one.entry) for one in deletions}
        return sorted(one for one in names if may_read(self._requester, one.partition("/")[0]))

    async def _gone(self, patient: bytes, chart: OpenChart | None, copies: Mapping[str, _Copy]) -> list[str]:
        """Return the copies that are gone, or that were retracted by a version that this export leaves out."""
        gone, absent = [], {}
        for name, copy in copies.items():
            kind, _, identifier = name.partition("/")
            newest = next(iter(chart.versions(kind, identifier)), None) if chart else None
            if newest is None:
                absent[name] = copy.record
            elif newest.deleted or (newest.record != copy.record and _is_retracted(newest.resource)):
                gone.append(name)
        if not absent:
            return gone
        # An outage or an ended consent also keeps a resource out of the chart, so the ledger decides.
        rpc = self._requester.session.rpc
        current = successors(await records_of(rpc, patient), absent.values())
        readable = await LedgerAccessPredictor(rpc).readable(
            self._requester, list(filter(None, current.values()))
        )
        awaited = readable - {one.record for one in chart or ()}

        def has_left_scope(name: str) -> bool:
            """Return whether only granular scopes can have kept the new version out of the chart."""
            is_whole = chart is not None and not chart.is_incomplete
            return is_whole and self._requester.scopes.restricts(name.partition("/")[0])

        return gone + [
            name
            for name, record in absent.items()
            if record in current and (current[record] not in awaited or has_left_scope(name))
        ]

    def _gone_ms(self) -> int:
        """Return the time of a removal that is found now. A later export may have missed it, so it comes after all."""
        with self._database.read() as transaction:
            latest_ms = transaction.execute(sa.select(sa.func.max(TRANSACTION_TIMES.c.time_ms))).scalar() or 0
        return self._begun_ms if latest_ms <= self._begun_ms else int(latest_ms) + 1

    def _read(self, patient: bytes) -> dict[str, _Copy]:
        is_own = (
            EXPORTED.c.requester == self._key,
            EXPORTED.c.patient == self._database.patient_ref(patient),
        )
        with self._database.read() as transaction:
            row = rows.first(transaction, EXPORTED, *is_own)
            return {} if row is None else transaction.unpack(row.value, dict[str, _Copy])

    def _save(self, patient: bytes, changed: Mapping[str, _Copy]) -> None:
        ref = self._database.patient_ref(patient)
        with self._database.write() as transaction:
            value = transaction.pack(ref, {**self._read(patient), **changed})
            transaction.upsert(EXPORTED, {"requester": self._key, "patient": ref, "value": value})


def _is_retracted(resource: Mapping[str, Any]) -> bool:
    codings = [
        one for status in parts(resource.get("verificationStatus")) for one in parts(status.get("coding"))
    ]
    return IN_ERROR in (
        resource.get("status"),
        resource.get("lifecycleStatus"),
        *(one.get("code") for one in codings),
    )
