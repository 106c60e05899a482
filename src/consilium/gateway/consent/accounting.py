"""Serve a patient's accounting of disclosures as AuditEvents.

Requesting the accounting is a ledger operation that is itself logged. Results are therefore cached: searches reuse
them for a minute, and reads, receipts and proofs reuse them until the consultation expires.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from consilium.client.operations.charts import disclosures
from consilium.client.operations.charts.disclosures import Accounting, Entry as Numbered
from consilium.client.operations.network import credentials
from consilium.contracts.access.accounting import Line
from consilium.contracts.access.disclosures import CONSULTATION_WINDOW_MS
from consilium.contracts.people import identity
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.consent.audit_events import audit_event
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    require_patient,
)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

TYPE: Final = "AuditEvent"
FRESH_S: Final = 60.0
"""How long a search reuses a cached accounting."""
KEPT_S: Final = CONSULTATION_WINDOW_MS / 1_000
KEPT_MAX: Final = 64
"""The size of the LRU cache of accountings."""
NOT_YOURS: Final = ("accounting.denied", "records.not_a_patient")
"""Errors that must look identical, so that they do not reveal whether a patient exists."""

_Place = tuple[tuple[bytes, str, bytes | None], bytes]
"""A cache key: the requester's key and the patient."""


@dataclass(frozen=True, slots=True)
class CachedAccounting:
    """An accounting, with its entries as a searchable chart of AuditEvents. `lines` are the log entries by id."""

    accounting: Accounting
    chart: OpenChart
    lines: dict[str, Line]


class AccountingCache:
    """A per-requester cache of accountings.

    It implements `chart.Charts` for AuditEvents, and `Follower` for eviction.
    """

    def __init__(self, clock_s: Callable[[], float] = monotonic_s) -> None:
        self._clock_s = clock_s
        self._kept: OrderedDict[_Place, tuple[float, asyncio.Task[CachedAccounting]]] = OrderedDict()

    async def open(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Return a patient's AuditEvents as a chart. Raises the same errors as `ask`."""
        return (await self.ask(asker, patient)).chart

    async def open_many(self, asker: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Raise Refused `gateway.bad_request`, because an accounting covers only one patient."""
        raise Refused("gateway.bad_request", "search AuditEvents for one patient at a time: patient=ID")

    def opened(self, asker: FhirRequester) -> list[OpenChart]:
        """Return no charts, because AuditEvent searches must specify a patient."""
        return []

    async def ask(self, asker: FhirRequester, patient: bytes, within_s: float = FRESH_S) -> CachedAccounting:
        """Return an accounting that is at most `within_s` old. Concurrent requests share one lookup.

        Raises:
            Refused: `accounting.denied`, also for an unknown patient, or as `disclosures.consult`.
        """
        require_patient(asker, patient)
        place, now_s = (asker.whose, patient), self._clock_s()
        known = self._kept.get(place)
        if known is None or known[0] + within_s <= now_s:
            known = (now_s, asyncio.create_task(_consulted(asker, patient)))
            self._kept[place] = known
            while len(self._kept) > KEPT_MAX:
                self._kept.popitem(last=False)
        self._kept.move_to_end(place)
        try:
            return await asyncio.shield(known[1])
        except Refused as refusal:
            if self._kept.get(place) is known:
                del self._kept[place]
            if refusal.code in NOT_YOURS:
                raise Refused("accounting.denied") from None
            raise

    def find(self, asker: FhirRequester, identifier: str) -> tuple[Entry, Line] | None:
        """Return an AuditEvent by id from the requester's cached accountings, or None."""
        self.close_ended()
        for (whose, _), (_, asked) in self._kept.items():
            is_whole = asked.done() and not asked.cancelled() and asked.exception() is None
            if whose == asker.whose and is_whole:
                entry = asked.result().chart.find(TYPE, identifier)
                if entry is not None:
                    return entry, asked.result().lines[identifier]
        return None

    # --- closing ----------------------------------------------------------------------------------------------------

    @property
    def has_others(self) -> bool:
        """Whether any accounting is cached."""
        return bool(self._kept)

    def close_ended(self) -> None:
        """Evict accountings whose consultation has expired."""
        ended_s = self._clock_s() - KEPT_S
        self._forget(place for place, (since_s, _) in self._kept.items() if since_s <= ended_s)

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Evict the accountings of a patient or reader."""
        self._forget(place for place in self._kept if concerned in (place[0][0], place[1]))

    def close_others(self) -> None:
        """Evict all accountings."""
        self._kept.clear()

    def _forget(self, places: Iterable[_Place]) -> None:
        for place in list(places):
            del self._kept[place]


async def _consulted(asker: FhirRequester, patient: bytes) -> CachedAccounting:
    session = asker.session
    credential = None
    if (await session.identity_of(session.identity)).kind != identity.PATIENT:
        credential = await credentials.auditor_of(session, session.identity)
    found = await disclosures.consult(session, patient, credential)
    return await asyncio.to_thread(_arranged, found)


def _arranged(found: Accounting) -> CachedAccounting:
    """Convert the visible log entries to resources. This is CPU-heavy for a long accounting."""
    entries, lines = [], {}
    for one in found.entries:
        if one.line is not None:
            entries.append(_entry(found, one, one.line))
            lines[one.digest.hex()] = one.line
    until_ms = found.time_ms + CONSULTATION_WINDOW_MS
    return CachedAccounting(found, OpenChart(found.patient, entries, until_ms), lines)


def _entry(found: Accounting, numbered: Numbered, line: Line) -> Entry:
    """Convert a log entry to an AuditEvent that references the Patient and its `$receipt` URL."""
    event: dict[str, Any] = audit_event(numbered, line, found)
    about = event["entity"][0]
    about["what"]["reference"] = f"Patient/{found.patient.hex()}"
    for detail in about["detail"]:
        if detail["type"] == "receipt":
            detail["valueString"] = f"{TYPE}/{event['id']}/$receipt"
    return Entry(TYPE, event["id"], "1", event, b"", b"", b"", line.time_ms, patient=found.patient)
