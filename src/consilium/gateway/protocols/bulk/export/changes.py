"""Decide which resources have changed after an export's `_since`.

Times alone cannot chain exports. A record becomes readable some time after it is recorded, a custodian can be
unavailable, and the gateway's clock differs from the ledger's. The store therefore remembers, for each *series* (one
requester's exports of one list), the `transactionTime` of each export, and which export first found each version. If
`_since` is such a `transactionTime`, the changes are the versions that a later export found first. If that export did
not cover a patient, for example between two admissions, the patient's whole chart counts as changed.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.database import Database
from consilium.gateway.protocols.bulk.export.copies import ExportableEntry
from consilium.gateway.protocols.bulk.export.schema import TRANSACTION_TIMES, VERSIONS
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.state import rows

TRANSACTION_TIMES_MAX: Final = 10_000
"""The number of `transactionTime` values that a series keeps. An older one is treated as any other time."""
READINGS_MAX: Final = 256
"""The number of past exports that are remembered for each chart. Any older export is assumed to have included the
chart.
"""
DIGEST_BYTES: Final = 12


class _Version(NamedTuple):
    """A version's digest, and the `transactionTime` of the export that first found it."""

    digest: bytes
    found_ms: int


class _Chart(msgspec.Struct, array_like=True):
    """A chart's versions by reference, and the `transactionTime` of each export that has read it, oldest first."""

    times_ms: list[int] = []
    versions: dict[str, _Version] = {}

    def was_skipped_by(self, time_ms: int) -> bool:
        """Return whether other exports have read the chart, but the one with this `transactionTime` has not."""
        is_forgotten = len(self.times_ms) >= READINGS_MAX and time_ms < self.times_ms[0]
        return bool(self.times_ms) and time_ms not in self.times_ms and not is_forgotten


class Baseline(NamedTuple):
    """The `_since` that applies to one chart, and the `transactionTime` at which each reference was first found."""

    since_ms: int
    found_ms: dict[str, int]


class ExportSeries:
    """One requester's exports of the patient list `group_id`."""

    def __init__(self, database: Database, requester: FhirRequester, group_id: str) -> None:
        self._database = database
        identity, purpose, application = requester.cache_key
        self._key = database.lookup(
            "exports.series", identity, purpose, application or b"", requester.client, group_id
        )

    async def next_transaction_time(self, now_ms: int) -> int:
        """Reserve a `transactionTime` that is later than all earlier ones, even if the gateways' clocks differ."""
        return await self._database.run(self._reserve, now_ms)

    async def has_transaction_time(self, time_ms: int) -> bool:
        """Return whether an export of this series had this `transactionTime`."""
        return await self._database.query(self._has_time, time_ms)

    async def baseline(
        self, patient: bytes, current_copies: Sequence[ExportableEntry], since_ms: int, transaction_ms: int
    ) -> Baseline:
        """Store a chart's current resource versions, and return the `Baseline` that shows which of them have changed
        since the export at `since_ms`.

        A version may be absent from this export although it should have been included. The next export that finds it
        counts it as new.
        """
        digests = await asyncio.to_thread(
            lambda: {reference(copy.entry): _digest(copy) for copy in current_copies}
        )
        return await self._database.run(self._record_versions, patient, digests, since_ms, transaction_ms)

    async def forget(self, patient: bytes, references: Collection[str]) -> None:
        """Forget the resources that the requester must remove, so that they count as new if they return."""
        await self._database.run(self._forget, patient, references)

    def _reserve(self, now_ms: int) -> int:
        is_in_series, column = TRANSACTION_TIMES.c.series == self._key, TRANSACTION_TIMES.c.time_ms
        newest_query = sa.select(column).where(is_in_series).order_by(column.desc()).limit(1)
        with self._database.write() as transaction:
            time_ms: int = max(now_ms, (transaction.execute(newest_query).scalar() or 0) + 1)
            transaction.insert(TRANSACTION_TIMES, {"series": self._key, "time_ms": time_ms})
            if (
                cutoff_ms := transaction.execute(newest_query.offset(TRANSACTION_TIMES_MAX)).scalar()
            ) is not None:
                transaction.execute(TRANSACTION_TIMES.delete().where(is_in_series, column <= cutoff_ms))
        return time_ms

    def _has_time(self, time_ms: int) -> bool:
        conditions = (TRANSACTION_TIMES.c.series == self._key, TRANSACTION_TIMES.c.time_ms == time_ms)
        with self._database.read() as transaction:
            return rows.first(transaction, TRANSACTION_TIMES, *conditions) is not None

    def _record_versions(
        self, patient: bytes, digests: dict[str, bytes], since_ms: int, transaction_ms: int
    ) -> Baseline:
        with self._database.write():
            stored_chart = self._read(patient)
            if stored_chart.was_skipped_by(since_ms) and self._has_time(since_ms):
                since_ms = 0
            latest_ms = max(stored_chart.times_ms, default=0)
            # If a later export has overtaken this one, it lacks these versions, so its successor must include them.
            found_ms = transaction_ms if transaction_ms >= latest_ms else latest_ms + 1
            versions = {
                resource_reference: version
                for resource_reference, version in stored_chart.versions.items()
                if version.found_ms <= since_ms
            }
            for resource_reference, digest in digests.items():
                earlier_version = stored_chart.versions.get(resource_reference)
                versions[resource_reference] = (
                    earlier_version
                    if earlier_version and earlier_version.digest == digest
                    else _Version(digest, found_ms)
                )
            if versions or latest_ms:
                self._save(
                    patient,
                    _Chart(sorted({*stored_chart.times_ms, transaction_ms})[-READINGS_MAX:], versions),
                )
        return Baseline(
            since_ms,
            {resource_reference: versions[resource_reference].found_ms for resource_reference in digests},
        )

    def _forget(self, patient: bytes, references: Collection[str]) -> None:
        with self._database.write():
            stored_chart = self._read(patient)
            if [
                resource_reference
                for resource_reference in references
                if stored_chart.versions.pop(resource_reference, None)
            ]:
                self._save(patient, stored_chart)

    def _read(self, patient: bytes) -> _Chart:
        conditions = (
            VERSIONS.c.series == self._key,
            VERSIONS.c.patient == self._database.patient_ref(patient),
        )
        with self._database.read() as transaction:
            row = rows.first(transaction, VERSIONS, *conditions)
            return _Chart() if row is None else transaction.unpack(row.value, _Chart)

    def _save(self, patient: bytes, chart: _Chart) -> None:
        patient_ref = self._database.patient_ref(patient)
        with self._database.write() as transaction:
            if not transaction.admits(VERSIONS, patient_ref):
                return
            row = {"series": self._key, "patient": patient_ref, "value": transaction.pack(patient_ref, chart)}
            transaction.upsert(VERSIONS, row)


def reference(entry: Entry) -> str:
    """Return a resource's relative reference."""
    return f"{entry.type}/{entry.id}"


def _digest(copy: ExportableEntry) -> bytes:
    """Hash a version as it is served, without `meta`, which names the current access decision.

    A new consent changes the hash, because the requester may have deleted the copy when the previous one ended.
    """
    entry = copy.entry
    content = encode([entry.record, copy.since_ms, entry.confirmed, {**entry.resource, "meta": None}])
    return hashlib.blake2b(content, digest_size=DIGEST_BYTES).digest()
