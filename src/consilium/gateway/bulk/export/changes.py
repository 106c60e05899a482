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
from consilium.gateway.bulk.export.copies import ExportableEntry
from consilium.gateway.bulk.export.schema import TRANSACTION_TIMES, VERSIONS
from consilium.gateway.charts.chart import Entry
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.responses import encode
from consilium.gateway.shared import rows

TRANSACTION_TIMES_MAX: Final = 10_000
"""The number of `transactionTime` values that a series keeps. An older one is treated as any other time."""
READINGS_MAX: Final = 256
"""The number of exports that a chart remembers. Any older export is assumed to have covered it."""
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
    """One requester's exports of the patient list `group`."""

    def __init__(self, database: Database, requester: FhirRequester, group: str) -> None:
        self._database = database
        identity, purpose, application = requester.whose
        self._key = database.lookup(
            "exports.series", identity, purpose, application or b"", requester.client, group
        )

    async def next_transaction_time(self, now_ms: int) -> int:
        """Reserve a `transactionTime` that is later than all earlier ones, even if the gateways' clocks differ."""
        return await self._database.run(self._reserve, now_ms)

    async def has_transaction_time(self, time_ms: int) -> bool:
        """Return whether an export of this series had this `transactionTime`."""
        return await self._database.query(self._has, time_ms)

    async def baseline(
        self, patient: bytes, current: Sequence[ExportableEntry], since_ms: int, transaction_ms: int
    ) -> Baseline:
        """Remember a chart's versions, and return what is needed to compare them with the export at `since_ms`.

        If this export should have had a version that is absent now, the export that finds it again counts it as new.
        """
        digests = await asyncio.to_thread(lambda: {reference(one.entry): _digest(one) for one in current})
        return await self._database.run(self._note, patient, digests, since_ms, transaction_ms)

    async def forget(self, patient: bytes, references: Collection[str]) -> None:
        """Forget the resources that the requester must remove, so that they count as new if they return."""
        await self._database.run(self._forget, patient, references)

    def _reserve(self, now_ms: int) -> int:
        is_own, column = TRANSACTION_TIMES.c.series == self._key, TRANSACTION_TIMES.c.time_ms
        newest = sa.select(column).where(is_own).order_by(column.desc()).limit(1)
        with self._database.write() as transaction:
            time_ms: int = max(now_ms, (transaction.execute(newest).scalar() or 0) + 1)
            transaction.insert(TRANSACTION_TIMES, {"series": self._key, "time_ms": time_ms})
            if (surplus := transaction.execute(newest.offset(TRANSACTION_TIMES_MAX)).scalar()) is not None:
                transaction.execute(TRANSACTION_TIMES.delete().where(is_own, column <= surplus))
        return time_ms

    def _has(self, time_ms: int) -> bool:
        conditions = (TRANSACTION_TIMES.c.series == self._key, TRANSACTION_TIMES.c.time_ms == time_ms)
        with self._database.read() as transaction:
            return rows.first(transaction, TRANSACTION_TIMES, *conditions) is not None

    def _note(
        self, patient: bytes, digests: dict[str, bytes], since_ms: int, transaction_ms: int
    ) -> Baseline:
        with self._database.write():
            known = self._read(patient)
            if known.was_skipped_by(since_ms) and self._has(since_ms):
                since_ms = 0
            latest_ms = max(known.times_ms, default=0)
            # If a later export has overtaken this one, it lacks these versions, so its successor must include them.
            found_ms = transaction_ms if transaction_ms >= latest_ms else latest_ms + 1
            versions = {name: one for name, one in known.versions.items() if one.found_ms <= since_ms}
            for name, digest in digests.items():
                earlier = known.versions.get(name)
                versions[name] = (
                    earlier if earlier and earlier.digest == digest else _Version(digest, found_ms)
                )
            if versions or latest_ms:
                self._save(
                    patient, _Chart(sorted({*known.times_ms, transaction_ms})[-READINGS_MAX:], versions)
                )
        return Baseline(since_ms, {name: versions[name].found_ms for name in digests})

    def _forget(self, patient: bytes, references: Collection[str]) -> None:
        with self._database.write():
            known = self._read(patient)
            if [name for name in references if known.versions.pop(name, None)]:
                self._save(patient, known)

    def _read(self, patient: bytes) -> _Chart:
        is_own = (VERSIONS.c.series == self._key, VERSIONS.c.patient == self._database.patient_ref(patient))
        with self._database.read() as transaction:
            row = rows.first(transaction, VERSIONS, *is_own)
            return _Chart() if row is None else transaction.unpack(row.value, _Chart)

    def _save(self, patient: bytes, chart: _Chart) -> None:
        ref = self._database.patient_ref(patient)
        with self._database.write() as transaction:
            row = {"series": self._key, "patient": ref, "value": transaction.pack(ref, chart)}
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
