"""What of a chart may be copied into another store, and until when it may be kept there.

The institution's own records are its own. Of others' those may be copied that the patient's consent opened, for a
purpose that lives on copies: what a policy, an emergency or a mandate opened was opened to be read. A copy is deleted
when the consent ends, and after COPY_MS at the latest: it does not hear of a revocation, so it is fetched anew.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.client.session import Session
from consilium.contracts.access import access
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.kernel.purposes import covers
from consilium.gateway.charts.assembly import nameless
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.core.requester import Asker

COPY_MS: Final = 30 * 24 * 60 * 60 * 1000
READ_ONLY: Final = ("ETREAT", "HMARKT")
"""Purposes for which others' records are read and not copied, with those below them."""
BY_CONSENT: Final = "consent"
"""The basis of a verdict that a patient's consent decided."""


@dataclass(frozen=True, slots=True)
class Copy:
    """An entry that may be copied, and since when. `delete_by_ms` is None for the institution's own."""

    entry: Entry
    since_ms: int
    delete_by_ms: int | None = None


class _Consented(NamedTuple):
    """When a consent was given, and until when copies may be kept on it."""

    granted_ms: int
    until_ms: int


class Copies:
    """What one asker may copy. It asks the ledger for each decision and consent once."""

    def __init__(self, asker: Asker, now_ms: int) -> None:
        self._session: Session = asker.session
        self._copies_others = not any(covers(one, asker.purpose) for one in READ_ONLY)
        self._now_ms = now_ms
        self._decisions: dict[tuple[bytes, int], dict[bytes, _Consented]] = {}

    async def of(self, chart: OpenChart) -> list[Copy]:
        """What may be copied of a chart, with the patient; nothing where that would be all."""
        found = []
        for entry in chart:
            if entry.decision is None:
                found.append(Copy(entry, entry.recorded_ms))
            elif self._copies_others:
                known = (await self._consented(entry.decision)).get(entry.record)
                if known is not None:
                    found.append(Copy(entry, max(entry.recorded_ms, known.granted_ms), known.until_ms))
        if not any(one.entry.record for one in found):
            return []
        if not any((one.entry.type, one.entry.id) == ("Patient", chart.patient.hex()) for one in found):
            found.insert(0, Copy(nameless(chart.patient), 0))
        return found

    async def _consented(self, decision: tuple[bytes, int]) -> dict[bytes, _Consented]:
        """The records of a decision that a consent opened."""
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
