"""Keep the previews of the patients' queued records up to date, as chart entries.

A preview is made when it is first needed, and then grows with the queue. An empty queue costs one lookup.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from consilium.client.session import Session
from consilium.database import queued_patients
from consilium.gateway.shared.charts.assembly import ChartRecord, assemble_chart
from consilium.gateway.shared.charts.chart import Entry
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.classification.part2 import IssuedCredentials
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue import pending_parts
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.preview import ChartPreview, PreviewedRun, Target
from consilium.runtime.cache import ExpiringCache
from consilium.runtime.clock import monotonic_s

PREVIEW_S: Final = 3.0
"""How long one call works on a long queue. Its result is then incomplete, and the next call continues."""
PATIENT_BYTES_MAX: Final = 64 * 1024 * 1024
CACHED_BYTES_MAX: Final = 192 * 1024 * 1024
CACHED_S: Final = 600.0
RENEW_AFTER_S: Final = 30.0
"""While a patient's parts are being recorded, her preview starts again after this time, to learn their outcome."""
_PREVIEW_BYTES_MIN: Final = 64 * 1024


class QueuedRecord(NamedTuple):
    """A queued version in the part with the number `part`. `earlier` is the record that it replaces, or empty."""

    part: int
    entry: Entry
    earlier: bytes


class Queued(NamedTuple):
    """A patient's queued records in their order, up to the part `last_part`. A long queue may lack the newest."""

    records: Sequence[QueuedRecord] = ()
    runs: Sequence[PreviewedRun] = ()
    last_part: int = 0
    is_complete: bool = True
    is_too_large: bool = False


NOTHING_QUEUED: Final = Queued()


@dataclass(slots=True)
class _Cached:
    preview: ChartPreview
    first_part: int
    queued: Queued = NOTHING_QUEUED
    size: int = _PREVIEW_BYTES_MIN
    began_s: float = field(default_factory=monotonic_s)
    work: asyncio.Task[None] | None = None


class Previews:
    """The previews of one gateway process. The constructor blocks."""

    def __init__(self, institution: Session, journal: IntakeJournal) -> None:
        self.institution = institution
        self._journal = journal
        self._database = database = journal.database
        self._queue = Inbox(database, 0)
        self._table = table_of(database.config)
        self._credentials = IssuedCredentials(institution.rpc)
        self._cache = ExpiringCache[tuple[bytes, bool], _Cached](
            CACHED_BYTES_MAX, CACHED_S, size_of=lambda cached: cached.size
        )

    async def of(self, patient: bytes, *, only_patients: bool = False, for_notices: bool = False) -> Queued:
        """Return a patient's queued records. The result stays the same object until her queue changes.

        With `only_patients`, it may lack the records of other types. With `for_notices`, it is empty until the
        records are urgent or late, because the recorder would otherwise compete with their preview. Each record
        causes its own check later. Raises Refused `rpc.*` or `database.*`.
        """
        numbers = await self._database.query_grouped(pending_parts.number_range, self._database, patient)
        if numbers is None:
            for key in (patient, False), (patient, True):
                self._cache.pop(key, None)
            return NOTHING_QUEUED
        if for_notices and await self._database.query_grouped(
            queued_patients.awaits_first_notices, self._database, patient
        ):
            return NOTHING_QUEUED
        (first_part, last_part), key = numbers, (patient, only_patients)
        cached, deadline_s = self._current(key, first_part), monotonic_s() + PREVIEW_S
        while cached.queued.last_part < last_part:
            if (is_too_large := cached.size > PATIENT_BYTES_MAX) or monotonic_s() >= deadline_s:
                return cached.queued._replace(is_complete=False, is_too_large=is_too_large)
            if cached.work is None or cached.work.done():
                cached.work = asyncio.create_task(self._extend(key, cached, last_part), name="queue.preview")
                # Another request may be left with the failure, after this one has stopped waiting.
                cached.work.add_done_callback(lambda task: task.cancelled() or task.exception())
            work = cached.work
            await asyncio.wait([work], timeout=deadline_s - monotonic_s())
            if work.done():
                work.result()
        return cached.queued

    def _current(self, key: tuple[bytes, bool], first_part: int) -> _Cached:
        """Return the cached preview without the parts that have left the queue, or else a new one."""
        cached = self._cache.get(key)
        if cached is not None and first_part > cached.first_part:
            queued, cached.first_part = cached.queued, first_part
            cached.queued = queued._replace(
                records=[record for record in queued.records if record.part >= first_part],
                runs=[run for run in queued.runs if run.last_part >= first_part],
            )
            if first_part > queued.last_part or monotonic_s() > cached.began_s + RENEW_AFTER_S:
                cached = None
        if cached is None:
            (patient, only_patients), session = key, self.institution
            classifier = ImportClassifier(session, self._journal, self._table, self._credentials)
            preview = ChartPreview(
                session, self._journal, self._queue, classifier, patient, only_patients=only_patients
            )
            cached = _Cached(preview, first_part)
        self._cache[key] = cached
        return cached

    async def _extend(self, key: tuple[bytes, bool], cached: _Cached, last_part: int) -> None:
        patient = key[0]
        try:
            parts = await self._database.query(
                pending_parts.after, self._database, patient, cached.queued.last_part
            )
            runs = await cached.preview.add(parts)
            records = await asyncio.to_thread(
                lambda: [record for run in runs for record in self._records(patient, run)]
            )
        except BaseException:
            self._cache.pop(key, None)
            raise
        queued = cached.queued
        cached.queued = Queued(
            [*queued.records, *records], [*queued.runs, *runs], parts[-1].number if parts else last_part
        )
        cached.size += sum(3 * len(record.entry.original) for record in records)
        if self._cache.get(key) is cached:
            self._cache[key] = cached

    def _records(self, patient: bytes, run: PreviewedRun) -> Iterator[QueuedRecord]:
        """Assemble a run's entries. A stand-in for each earlier resource resolves the references to it."""
        session, bundles = self.institution, (run.last_part.to_bytes(8, "big"),)
        first_ids = {version.history[0] for version in run.versions if version.history}
        records = [
            ChartRecord(
                version.payload.record or b"",
                session.identity,
                version.accepted_ms,
                version.payload.raw,
                version.payload.header.resource_type,
                version.payload.header.media_type,
                version.payload.header.full_url,
                first_record=next(iter(version.history), b""),
                version_number=len(version.history) + 1,
                bundles=bundles,
                categories=frozenset(version.payload.classes),
            )
            for version in run.versions
        ]
        stand_ins = [
            replace(_stand_in(target), author=session.identity, bundles=bundles)
            for target in run.targets
            if target.record not in first_ids
        ]
        chart = assemble_chart(session.chain_id, patient, session.identity, [*stand_ins, *records])
        versions = {version.payload.record: version for version in run.versions}
        for entry in (*chart.entries, *(entry for entries in chart.older.values() for entry in entries)):
            if (version := versions.get(entry.record)) is not None:
                earlier_id = version.history[-1] if version.history and not entry.is_generated else b""
                yield QueuedRecord(version.part, replace(entry, is_queued=True), earlier_id)


def _stand_in(target: Target) -> ChartRecord:
    resource = {"resourceType": target.kind, "id": target.reference.rpartition("/")[2]}
    full_url = target.reference if ":" in target.reference else ""
    return ChartRecord(target.record, b"", 0, json.dumps(resource).encode(), target.kind, full_url=full_url)
