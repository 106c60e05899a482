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
from consilium.gateway.protocols.bulk.export.changes import reference
from consilium.gateway.protocols.bulk.export.copies import ExportableEntry
from consilium.gateway.protocols.bulk.export.schema import EXPORTED, TRANSACTION_TIMES
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.charts.successors import successors
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import (
    may_read,
)
from consilium.gateway.shared.state import rows

IN_ERROR: Final = "entered-in-error"


class _Copy(NamedTuple):
    """An exported version of a resource, and the time at which a later export first found that the resource was removed
    (0 if it was not).
    """

    record: bytes
    gone_ms: int = 0


class DeletionTracker:
    """Tracks which previously exported resources one export must list as deleted. The export began at `begun_ms`."""

    def __init__(self, database: Database, requester: FhirRequester, begun_ms: int) -> None:
        self._database = database
        self._requester = requester
        self._begun_ms = begun_ms
        identity, purpose, application = requester.cache_key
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
        new_copies = {
            reference(copy.entry): _Copy(copy.entry.record) for copy in exported if copy.entry.record
        }
        earlier_copies = {
            resource_reference: copy
            for resource_reference, copy in copies.items()
            if resource_reference not in new_copies
        }
        gone_references = await self._find_gone(
            patient,
            chart,
            {
                resource_reference: copy
                for resource_reference, copy in earlier_copies.items()
                if not copy.gone_ms
            },
        )
        gone_ms = await self._database.query(self._gone_ms) if gone_references else 0
        changed_copies = new_copies | {
            resource_reference: _Copy(earlier_copies[resource_reference].record, gone_ms)
            for resource_reference in gone_references
        }
        if any(copies.get(resource_reference) != copy for resource_reference, copy in changed_copies.items()):
            await self._database.run(self._save, patient, changed_copies)
        removed_references = {
            *gone_references,
            *(
                resource_reference
                for resource_reference, copy in earlier_copies.items()
                if copy.gone_ms > since_ms
            ),
        }
        removed_references |= {reference(copy.entry) for copy in deletions}
        return sorted(
            resource_reference
            for resource_reference in removed_references
            if may_read(self._requester, resource_reference.partition("/")[0])
        )

    async def _find_gone(
        self, patient: bytes, chart: OpenChart | None, copies: Mapping[str, _Copy]
    ) -> list[str]:
        """Return the exported resources that no longer exist, or that were retracted by a version outside this
        export.
        """
        gone_references, absent_records = [], {}
        for resource_reference, copy in copies.items():
            resource_type, _, resource_id = resource_reference.partition("/")
            newest_version = next(iter(chart.versions(resource_type, resource_id)), None) if chart else None
            if newest_version is None:
                absent_records[resource_reference] = copy.record
            elif newest_version.deleted or (
                newest_version.record != copy.record and _is_retracted(newest_version.resource)
            ):
                gone_references.append(resource_reference)
        if not absent_records:
            return gone_references
        # An outage or an ended consent also keeps a resource out of the chart, so the ledger decides.
        rpc = self._requester.session.rpc
        successor_by_record = successors(await records_of(rpc, patient), absent_records.values())
        readable_records = await LedgerAccessPredictor(rpc).readable(
            self._requester, list(filter(None, successor_by_record.values()))
        )
        awaited_records = readable_records - {chart_entry.record for chart_entry in chart or ()}

        def has_left_scope(resource_reference: str) -> bool:
            """Return whether the token's granular scopes are the only possible reason why the chart lacks the new
            version.
            """
            is_chart_complete = chart is not None and not chart.is_incomplete
            return is_chart_complete and self._requester.scopes.restricts(
                resource_reference.partition("/")[0]
            )

        return gone_references + [
            resource_reference
            for resource_reference, record_id in absent_records.items()
            if record_id in successor_by_record
            and (successor_by_record[record_id] not in awaited_records or has_left_scope(resource_reference))
        ]

    def _gone_ms(self) -> int:
        """Return the timestamp for a removal that is detected now.

        An export that started later may have missed the removal, so the timestamp follows those of all such exports.
        """
        with self._database.read() as transaction:
            latest_ms = transaction.execute(sa.select(sa.func.max(TRANSACTION_TIMES.c.time_ms))).scalar() or 0
        return self._begun_ms if latest_ms <= self._begun_ms else int(latest_ms) + 1

    def _read(self, patient: bytes) -> dict[str, _Copy]:
        conditions = (
            EXPORTED.c.requester == self._key,
            EXPORTED.c.patient == self._database.patient_ref(patient),
        )
        with self._database.read() as transaction:
            row = rows.first(transaction, EXPORTED, *conditions)
            return {} if row is None else transaction.unpack(row.value, dict[str, _Copy])

    def _save(self, patient: bytes, changed_copies: Mapping[str, _Copy]) -> None:
        patient_ref = self._database.patient_ref(patient)
        with self._database.write() as transaction:
            if not transaction.admits(EXPORTED, patient_ref):
                return
            packed_copies = transaction.pack(patient_ref, {**self._read(patient), **changed_copies})
            transaction.upsert(
                EXPORTED, {"requester": self._key, "patient": patient_ref, "value": packed_copies}
            )


def _is_retracted(resource: Mapping[str, Any]) -> bool:
    codings = [
        coding
        for status in parts(resource.get("verificationStatus"))
        for coding in parts(status.get("coding"))
    ]
    return IN_ERROR in (
        resource.get("status"),
        resource.get("lifecycleStatus"),
        *(coding.get("code") for coding in codings),
    )
