"""Link a site's participants to their accounts, and declare that the site keeps trial data after an erasure."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.database.store import SiteLog
from consilium.client import Session, enrolment_tags, require_linkable, require_not_erased, retain_by_default
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

RETENTION_YEARS: Final = 25
"""The archiving period in Article 58 of the EU's Clinical Trials Regulation."""


async def link(session: Session, book: SiteLog, participant: bytes, patient: bytes) -> None:
    """Link a participant to an account, in place of any other. Raises `trials.unknown`, and as `require_linkable`."""
    await require_linkable(session, patient)
    if (person := book.people.get(participant)) is None:
        raise UNKNOWN(f"the participant {participant.hex()} is not in {book.path}")
    if person.patient != patient:
        await book.know(replace(person, patient=patient))


async def account_for_enrolment(
    session: Session, book: SiteLog, participant: bytes, named: bytes | None
) -> bytes | None:
    """Return the account whose erasure must destroy the link from a participant's national identifier.

    It is the `named` account, which this also links to the participant, or else the linked one. A site without a
    validator gets no default, because the institution that stores its tags must not learn the account.

    Raises:
        Refused: `cli.bad_value` if the participant is linked to another account, `erasure.erased`, and as `link`.
    """
    linked = next(iter(book.accounts_of([participant])), None)
    if linked is None:
        if named is not None and participant in book.people:
            await link(session, book, participant, named)
        return named
    if named not in (None, linked):
        raise Refused(
            "cli.bad_value",
            f"the participant is linked to {linked.hex()}: correct that with `trials link` first",
        )
    await require_not_erased(session, linked)
    return linked if named is not None or await enrolment_tags.can_name_accounts(session) else None


async def declare_retention(session: Session) -> bool:
    """Declare the site's retention rule unless it has one, and return whether this call has declared it.

    No erasure deletes entries from an audit trail, so every certificate must name the site and its legal basis.
    """
    return await retain_by_default(
        session, "trials", "legal-obligation", period_ms=RETENTION_YEARS * 366 * DAY_MS
    )
