"""Read-your-writes: serve accepted resources to their writer until they appear in a chart.

They are cached in memory, and recovered from the ingestion queue after a restart. If several gateways serve the
institution, the database takes the place of that cache.
"""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from consilium.gateway.charts.assembly import ChartRecord, assemble_chart
from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.charts.shared import containing, opened_anywhere
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.writes.shared_writes import AcceptedWrite, SharedWrites
from consilium.ingest.queue.api import IngestionQueue, QueuedBatchStatus
from consilium.ledger.errors import Refused

FRESH_BYTES_MAX: Final = 64 * 1024 * 1024
RECORD_CHARS: Final = 32


@dataclass(frozen=True, slots=True)
class CurrentVersion:
    """A resource's current version and its patient. `delivery` is its batch key, or None if it came from a chart."""

    patient: bytes
    entry: Entry
    delivery: bytes | None = None


class PendingWrites:
    """A cache of the accepted writes that are not yet in a chart."""

    def __init__(
        self,
        road: IngestionQueue,
        charts: Charts,
        chain_id: bytes,
        institution: bytes,
        clock_ms: Callable[[], int],
        shared: SharedWrites | None = None,
    ) -> None:
        self.shared = shared
        self._road = road
        self._charts = charts
        self._chain_id = chain_id
        self.institution = institution
        self._clock_ms = clock_ms
        self._known: OrderedDict[tuple[bytes, str, str], CurrentVersion] = OrderedDict()
        self._bytes = 0

    async def note(
        self,
        asker: FhirRequester,
        patient: bytes,
        record: bytes,
        kind: str,
        raw: bytes,
        delivery: bytes,
        before: Entry | None = None,
    ) -> CurrentVersion:
        """Cache an accepted resource. `before` is the version that it replaces."""
        first = record if before is None or not before.record else bytes.fromhex(before.id)
        number = 1 if before is None or not before.record else int(before.version) + 1
        write = AcceptedWrite(patient, record, first, number, kind, raw, self._clock_ms(), delivery)
        found = self._version_of(write)
        if self.shared is not None:
            await self.shared.put(asker.session.identity, found.entry.id, write)
            return found
        self._forget((asker.session.identity, kind, found.entry.id))
        self._known[asker.session.identity, kind, found.entry.id] = found
        self._bytes += len(raw)
        while self._bytes > FRESH_BYTES_MAX:
            self._forget(next(iter(self._known)))
        return found

    async def read(self, asker: FhirRequester, kind: str, identifier: str) -> Entry | None:
        """Return the requester's own recent version of a resource, or None."""
        found = await self.find(asker, kind, identifier)
        if found is None:
            return None
        request_facts.report(patients=[found.patient])
        return found.entry

    async def find(self, asker: FhirRequester, kind: str, identifier: str) -> CurrentVersion | None:
        """Return the requester's recent write, from the chart once it is anchored, or None if there is none."""
        key = (asker.session.identity, kind, identifier)
        known = self._known.get(key)
        if self.shared is not None and (write := await self.shared.find(*key)) is not None:
            known = self._version_of(write)
        if known is None:
            known = await self._from_queue(asker, kind, identifier)
            if known is None or known.delivery is None:
                return known
        if asker.patient not in (None, known.patient):
            return None
        taken = await self._road.standing(known.delivery or b"")
        if taken is not None and taken.standing is QueuedBatchStatus.REFUSED:
            self._forget(key)
            return None
        if taken is None or taken.standing is QueuedBatchStatus.ANCHORED:
            with contextlib.suppress(Refused):
                chart = await self._charts.open(asker, known.patient)
                if (entry := _of_record(chart, known.entry.record)) is not None:
                    self._forget(key)
                    return CurrentVersion(known.patient, entry)
        return known

    async def newest(self, asker: FhirRequester, kind: str, identifier: str) -> CurrentVersion | None:
        """Return the current version that the requester may read, from pending writes or open charts, or None."""
        if (fresh := await self.find(asker, kind, identifier)) is not None:
            return fresh
        charts: list[OpenChart] = []
        if kind == "Patient" and len(identifier) == RECORD_CHARS:
            with contextlib.suppress(ValueError):
                charts = [await self._charts.open(asker, bytes.fromhex(identifier))]
        elif asker.patient is not None:
            charts = [await self._charts.open(asker, asker.patient)]
        charts = charts or await opened_anywhere(self._charts, asker, containing(kind, identifier))
        for chart in charts:
            if (entry := chart.find(kind, identifier)) is not None:
                return CurrentVersion(chart.patient, entry)
        return None

    async def _from_queue(self, asker: FhirRequester, kind: str, identifier: str) -> CurrentVersion | None:
        """Look up a record in the ingestion queue, for writes from before a restart or in a chart that is not open."""
        if len(identifier) != RECORD_CHARS or kind == "Patient":
            return None
        if any(chart.find(kind, identifier) is not None for chart in self._charts.opened(asker)):
            return None
        try:
            record = bytes.fromhex(identifier)
        except ValueError:
            return None
        kept = await self._road.find(record)
        if kept is None or asker.patient not in (None, kept.patient):
            return None
        if kept.resource is not None:
            if kept.recorder != asker.session.identity:
                return None
            return await self.note(asker, kept.patient, record, kind, kept.resource, kept.taken.key)
        chart = await self._charts.open(asker, kept.patient)
        entry = _of_record(chart, kept.record)
        return None if entry is None or entry.type != kind else CurrentVersion(kept.patient, entry)

    def _version_of(self, write: AcceptedWrite) -> CurrentVersion:
        record = ChartRecord(
            write.record,
            self.institution,
            write.accepted_ms,
            write.raw,
            write.kind,
            first=write.first,
            number=write.number,
        )
        arranged = assemble_chart(self._chain_id, write.patient, self.institution, [record])
        entry = next(one for one in arranged.entries if one.record == write.record)
        return CurrentVersion(write.patient, entry, write.delivery)

    def _forget(self, key: tuple[bytes, str, str]) -> None:
        gone = self._known.pop(key, None)
        if gone is not None:
            self._bytes -= len(gone.entry.original)


def _of_record(chart: OpenChart, record: bytes) -> Entry | None:
    """Return the current version of the resource to which a record belongs."""
    older = (one for versions in chart.older.values() for one in versions)
    found = next((one for one in (*chart.entries, *older) if one.record == record), None)
    return None if found is None else chart.find(found.type, found.id) or found
