"""Link a site's participants to their accounts, and declare that the site keeps trial data after an erasure."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.store import SiteLog
from consilium.client import Session, require_linkable, retain_by_default
from consilium.contracts.api import DAY_MS

RETENTION_YEARS: Final = 25
"""The archiving period in Article 58 of the EU's Clinical Trials Regulation."""


async def link(session: Session, book: SiteLog, participant: bytes, patient: bytes) -> None:
    """Link a participant to an account, in place of any other. Raises `trials.unknown`, and as `require_linkable`."""
    await require_linkable(session, patient)
    if (person := book.people.get(participant)) is None:
        raise UNKNOWN(f"the participant {participant.hex()} is not in {book.path}")
    if person.patient != patient:
        await book.know(replace(person, patient=patient))


async def declare_retention(session: Session) -> bool:
    """Declare the site's retention rule unless it has one, and return whether this call has declared it.

    No erasure deletes entries from an audit trail, so every certificate must name the site and its legal basis.
    """
    return await retain_by_default(
        session, "trials", "legal-obligation", period_ms=RETENTION_YEARS * 366 * DAY_MS
    )
