"""Decide which records may be exported, and when the copies must be deleted.

The institution's own records are unrestricted. Other institutions' records need the patient's consent and a purpose
that allows copies; access by policy, emergency or mandate is read-only. A copy must be deleted when the consent
ends, and after COPY_MS at the latest, because revocations do not reach exported copies.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.client.content_ids import listing_id
from consilium.client.session import Session
from consilium.contracts.access import access
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.kernel.purposes import covers
from consilium.contracts.records.records import RECORDS
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester

COPY_MS: Final = 30 * 24 * 60 * 60 * 1000
READ_ONLY: Final = ("ETREAT", "HMARKT")
"""Purposes, including their children, for which other institutions' records may be read but not exported."""
BY_CONSENT: Final = "consent"
"""The `basis` of an access verdict that rests on the patient's consent."""


@dataclass(frozen=True, slots=True)
class ExportableEntry:
    """A chart entry that may be exported, and the time when it became available. `delete_by_ms` is the deadline for
    deleting the copy, or None for the institution's own records.
    """

    entry: Entry
    since_ms: int
    delete_by_ms: int | None = None


class _ConsentPeriod(NamedTuple):
    """When a consent was granted, and until when copies made under it may be kept."""

    granted_ms: int
    until_ms: int


class ExportPolicy:
    """Selects the entries that one requester may export, caching its ledger lookups."""

    def __init__(self, requester: FhirRequester, now_ms: int) -> None:
        self._session: Session = requester.session
        self._may_copy_external = not any(
            covers(read_only_purpose, requester.purpose) for read_only_purpose in READ_ONLY
        )
        self._now_ms = now_ms
        self._consents_by_decision: dict[tuple[bytes, int], list[tuple[access.Verdict, _ConsentPeriod]]] = {}

    async def of(self, chart: OpenChart) -> list[ExportableEntry]:
        """Return a chart's exportable entries with its Patient, or an empty list if no record is exportable."""
        copies = await self._select_exportable(chart)
        if not any(copy.entry.record for copy in copies):
            return []
        if not any((copy.entry.type, copy.entry.id) == ("Patient", chart.patient.hex()) for copy in copies):
            copies.insert(0, ExportableEntry(placeholder_patient(chart.patient), 0))
        return copies

    async def deletions(self, chart: OpenChart) -> list[ExportableEntry]:
        """Return the final versions of a chart's deleted resources, if the requester may export them."""
        newest_versions = [chart.versions(*resource_key)[:1] for resource_key in chart.older]
        return await self._select_exportable(
            version for versions in newest_versions for version in versions if version.deleted
        )

    async def _select_exportable(self, entries: Iterable[Entry]) -> list[ExportableEntry]:
        copies = []
        for entry in entries:
            changed_ms = max(entry.recorded_ms, entry.state_changed_ms)
            if entry.decision is None:
                copies.append(ExportableEntry(entry, changed_ms))
            elif self._may_copy_external and (
                period := await self._consent_period(entry.decision, entry.record)
            ):
                copies.append(ExportableEntry(entry, max(changed_ms, period.granted_ms), period.until_ms))
        return copies

    async def _consent_period(self, decision: tuple[bytes, int], record_id: bytes) -> _ConsentPeriod | None:
        """Return the period of the consent under which a decision allowed a record, by its id or its compartment."""
        consents = await self._load_consents(decision)
        has_compartments = any(verdict.records is None for verdict, _ in consents)
        record = await self._session.state(RECORDS, record_id) if has_compartments else None
        for verdict, period in consents:
            is_named = not {record_id, listing_id(record_id)}.isdisjoint(verdict.records or ())
            if is_named or (record and access.opens(verdict, record, record_id)):
                return period
        return None

    async def _load_consents(
        self, decision: tuple[bytes, int]
    ) -> list[tuple[access.Verdict, _ConsentPeriod]]:
        """Return an access decision's verdicts that rest on a consent, each with that consent's period."""
        consents = self._consents_by_decision.get(decision)
        if consents is None:
            consents = self._consents_by_decision[decision] = []
            transaction_id, operation_index = decision
            stored_decision = await self._session.state(
                access.DECISIONS, transaction_id, access.operation_bytes(operation_index)
            )
            for verdict in () if stored_decision is None else stored_decision.verdicts:
                if verdict.allow and verdict.basis == BY_CONSENT and verdict.ground is not None:
                    consent = await self._session.state(CONSENTS, verdict.ground)
                    if consent is not None:
                        until_ms = min(consent.not_after, self._now_ms + COPY_MS)
                        consents.append((verdict, _ConsentPeriod(consent.granted_ms, until_ms)))
        return consents
