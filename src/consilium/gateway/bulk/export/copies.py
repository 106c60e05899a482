"""Decide which records may be exported, and when the copies must be deleted.

The institution's own records are unrestricted. Other institutions' records need the patient's consent and a purpose
that allows copies; access by policy, emergency or mandate is read-only. A copy must be deleted when the consent
ends, and after COPY_MS at the latest, because revocations do not reach exported copies.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.client.session import Session
from consilium.contracts.access import access
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.kernel.purposes import covers
from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.core.requester import FhirRequester

COPY_MS: Final = 30 * 24 * 60 * 60 * 1000
READ_ONLY: Final = ("ETREAT", "HMARKT")
"""Purposes, including their children, for which other institutions' records may be read but not exported."""
BY_CONSENT: Final = "consent"
"""The `basis` of an access verdict that rests on the patient's consent."""


@dataclass(frozen=True, slots=True)
class ExportableEntry:
    """An exportable entry and the time when it became available. `delete_by_ms` is None for the institution's own."""

    entry: Entry
    since_ms: int
    delete_by_ms: int | None = None


class _Consented(NamedTuple):
    """When a consent was granted, and until when copies made under it may be kept."""

    granted_ms: int
    until_ms: int


class ExportPolicy:
    """Selects the entries that one requester may export, caching its ledger lookups."""

    def __init__(self, asker: FhirRequester, now_ms: int) -> None:
        self._session: Session = asker.session
        self._copies_others = not any(covers(one, asker.purpose) for one in READ_ONLY)
        self._now_ms = now_ms
        self._decisions: dict[tuple[bytes, int], dict[bytes, _Consented]] = {}

    async def of(self, chart: OpenChart) -> list[ExportableEntry]:
        """Return a chart's exportable entries with its Patient, or an empty list if no record is exportable."""
        found = await self._exportable(chart)
        if not any(one.entry.record for one in found):
            return []
        if not any((one.entry.type, one.entry.id) == ("Patient", chart.patient.hex()) for one in found):
            found.insert(0, ExportableEntry(placeholder_patient(chart.patient), 0))
        return found

    async def deletions(self, chart: OpenChart) -> list[ExportableEntry]:
        """Return the final versions of a chart's deleted resources, if the requester may export them."""
        newest = [chart.versions(*place)[:1] for place in chart.older]
        return await self._exportable(one for some in newest for one in some if one.deleted)

    async def _exportable(self, entries: Iterable[Entry]) -> list[ExportableEntry]:
        found = []
        for entry in entries:
            if entry.decision is None:
                found.append(ExportableEntry(entry, entry.recorded_ms))
            elif self._copies_others:
                known = (await self._consented(entry.decision)).get(entry.record)
                if known is not None:
                    found.append(
                        ExportableEntry(entry, max(entry.recorded_ms, known.granted_ms), known.until_ms)
                    )
        return found

    async def _consented(self, decision: tuple[bytes, int]) -> dict[bytes, _Consented]:
        """Return the records that a decision allowed on the basis of consent."""
        found = self._decisions.get(decision)
        if found is None:
            found = self._decisions[decision] = {}
            transaction, operation = decision
            decided = await self._session.state(
                access.DECISIONS, transaction, access.operation_bytes(operation)
            )
            for verdict in () if decided is None else decided.verdicts:
                if verdict.allow and verdict.basis == BY_CONSENT and verdict.ground is not None:
                    consent = await self._session.state(CONSENTS, verdict.ground)
                    if consent is not None:
                        until_ms = min(consent.not_after, self._now_ms + COPY_MS)
                        known = _Consented(consent.granted_ms, until_ms)
                        found |= dict.fromkeys(verdict.records or (), known)
        return found
