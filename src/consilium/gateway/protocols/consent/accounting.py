"""Serve a patient's accounting of disclosures as AuditEvents.

Requesting the accounting is a ledger operation that is itself logged. Results are therefore cached: searches reuse
them for a minute, and reads, receipts and proofs reuse them until the consultation expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from consilium.client.operations.charts import disclosures
from consilium.client.operations.charts.disclosures import Accounting, Entry as Numbered
from consilium.client.operations.network import credentials
from consilium.contracts.access.accounting import Line
from consilium.contracts.access.disclosures import CONSULTATION_WINDOW_MS
from consilium.contracts.people import identity
from consilium.gateway.protocols.consent.audit_events import audit_event
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.served_ids import ServedIds
from consilium.gateway.shared.gate.token_limits import (
    require_patient,
)
from consilium.ledger.errors import Refused
from consilium.runtime.cache import ExpiringCache
from consilium.runtime.clock import monotonic_s
from consilium.runtime.shared_lookups import wait_shared

TYPE: Final = "AuditEvent"
FRESH_S: Final = 60.0
"""How long a search reuses a cached accounting."""
RETENTION_S: Final = CONSULTATION_WINDOW_MS / 1_000
CACHE_SIZE_MAX: Final = 64
"""The size of the LRU cache of accountings."""
DENIAL_CODES: Final = ("accounting.denied", "records.not_a_patient")
"""Errors that must look identical, so that they do not reveal whether a patient exists."""

_CacheKey = tuple[tuple[bytes, str, bytes | None], bytes]
"""A cache key: the requester's key and the patient."""


@dataclass(frozen=True, slots=True)
class CachedAccounting:
    """An accounting, with its entries as a searchable chart of AuditEvents. `lines` are the log entries by id."""

    accounting: Accounting
    chart: OpenChart
    lines: dict[str, Line]


class AccountingCache:
    """A per-requester cache of accountings.

    It implements `chart.Charts` for AuditEvents, and `EvictionListener` for eviction.
    """

    def __init__(
        self, clock_s: Callable[[], float] = monotonic_s, served_ids: ServedIds | None = None
    ) -> None:
        self._served_ids = served_ids
        self._clock_s = clock_s
        self._lookups_by_key: ExpiringCache[_CacheKey, tuple[float, asyncio.Task[CachedAccounting]]] = (
            ExpiringCache(CACHE_SIZE_MAX, RETENTION_S, clock_s)
        )

    async def open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return a patient's AuditEvents as a chart. Raises the same errors as `get_accounting`."""
        return (await self.get_accounting(requester, patient)).chart

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Raise Refused `gateway.bad_request`, because an accounting covers only one patient."""
        raise Refused("gateway.bad_request", "search AuditEvents for one patient at a time: patient=ID")

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return no charts, because AuditEvent searches must specify a patient."""
        return []

    async def get_accounting(
        self, requester: FhirRequester, patient: bytes, max_age_s: float = FRESH_S
    ) -> CachedAccounting:
        """Return an accounting that is at most `max_age_s` old. Concurrent requests share one lookup.

        Raises:
            Refused: `accounting.denied`, also for an unknown patient, or as `disclosures.consult`.
        """
        require_patient(requester, patient)
        cache_key, now_s = (requester.cache_key, patient), self._clock_s()
        lookup = self._lookups_by_key.get(cache_key)
        if lookup is None or lookup[0] + max_age_s <= now_s:
            lookup = (now_s, asyncio.create_task(self._fetch(requester, patient)))
            self._lookups_by_key[cache_key] = lookup
        try:
            return await wait_shared(lookup[1])
        except Refused as refusal:
            if self._lookups_by_key.get(cache_key) is lookup:
                self._lookups_by_key.pop(cache_key, None)
            if refusal.code in DENIAL_CODES:
                raise Refused("accounting.denied") from None
            raise

    async def _fetch(self, requester: FhirRequester, patient: bytes) -> CachedAccounting:
        cached_accounting = await _fetch_accounting(requester, patient)
        if self._served_ids is not None and requester.patient is None:
            await self._served_ids.save(patient, cached_accounting.lines)
        return cached_accounting

    async def patient_of(self, event_id: str) -> bytes | None:
        """Return the patient of an AuditEvent that a gateway of this institution has served, or None."""
        return None if self._served_ids is None else await self._served_ids.patient_of(event_id)

    def find(self, requester: FhirRequester, event_id: str) -> tuple[Entry, Line] | None:
        """Return an AuditEvent by id from the requester's cached accountings, or None."""
        for cache_key in [key for key in self._lookups_by_key if key[0] == requester.cache_key]:
            _, lookup_task = self._lookups_by_key.get(cache_key, (0.0, None))
            if (
                lookup_task
                and lookup_task.done()
                and not lookup_task.cancelled()
                and not lookup_task.exception()
            ):
                entry = lookup_task.result().chart.find(TYPE, event_id)
                if entry is not None:
                    return entry, lookup_task.result().lines[event_id]
        return None

    # --- closing ----------------------------------------------------------------------------------------------------

    @property
    def has_others(self) -> bool:
        """Whether any accounting is cached."""
        return bool(self._lookups_by_key)

    def close_ended(self) -> None:
        """Evict accountings whose consultation has expired."""
        self._lookups_by_key.expire()

    def close_of(self, ledger_id: bytes, *, erased: bool = False) -> None:
        """Evict the accountings of a patient, reader or application, including those that are being fetched."""
        for cache_key in list(self._lookups_by_key):
            (reader, _, application), patient = cache_key
            if ledger_id in (patient, reader, application):
                self._lookups_by_key.pop(cache_key, None)

    def close_others(self) -> None:
        """Evict all accountings."""
        self._lookups_by_key.clear()


async def _fetch_accounting(requester: FhirRequester, patient: bytes) -> CachedAccounting:
    session = requester.session
    credential = None
    if (await session.identity_of(session.identity)).kind != identity.PATIENT:
        credential = await credentials.auditor_of(session, session.identity)
    accounting = await disclosures.consult(session, patient, credential)
    return await asyncio.to_thread(_to_cached_accounting, accounting)


def _to_cached_accounting(accounting: Accounting) -> CachedAccounting:
    """Convert the visible log entries to resources. This is CPU-heavy for a long accounting."""
    entries, lines = [], {}
    for log_entry in accounting.entries:
        if log_entry.line is not None:
            entries.append(_entry(accounting, log_entry, log_entry.line))
            lines[log_entry.digest.hex()] = log_entry.line
    until_ms = accounting.time_ms + CONSULTATION_WINDOW_MS
    return CachedAccounting(accounting, OpenChart(accounting.patient, entries, until_ms), lines)


def _entry(accounting: Accounting, log_entry: Numbered, line: Line) -> Entry:
    """Convert a log entry to an AuditEvent that references the Patient and its `$receipt` URL."""
    event: dict[str, Any] = audit_event(log_entry, line, accounting)
    patient_entity = event["entity"][0]
    patient_entity["what"]["reference"] = f"Patient/{accounting.patient.hex()}"
    for detail in patient_entity["detail"]:
        if detail["type"] == "receipt":
            detail["valueString"] = f"{TYPE}/{event['id']}/$receipt"
    return Entry(TYPE, event["id"], "1", event, b"", b"", b"", line.time_ms, patient=accounting.patient)
