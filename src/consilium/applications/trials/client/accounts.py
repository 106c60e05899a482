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


async def link(session: Session, site_log: SiteLog, participant_id: bytes, patient: bytes) -> None:
    """Link a participant to an account, replacing any earlier link.

    Raises `trials.unknown`, and the errors of `require_linkable`.
    """
    await require_linkable(session, patient)
    if (person := site_log.people.get(participant_id)) is None:
        raise UNKNOWN(f"the participant {participant_id.hex()} is not in {site_log.path}")
    if person.patient != patient:
        await site_log.save_person(replace(person, patient=patient))


async def account_for_enrolment(
    session: Session, site_log: SiteLog, participant_id: bytes, requested_account: bytes | None
) -> bytes | None:
    """Return the patient account to register with an enrolment, or None. Erasing that account destroys the link between
    the participant and their national identifier.

    If `requested_account` is given, this function links it to the participant and returns it. Otherwise it returns the
    account that is already linked. A site without a validator gets no default, because the institution that stores its
    tags must not learn the account.

    Raises:
        Refused: `cli.bad_value` if the participant is linked to another account, `erasure.erased`, and as `link`.
    """
    linked_account = next(iter(site_log.accounts_of([participant_id])), None)
    if linked_account is None:
        if requested_account is not None and participant_id in site_log.people:
            await link(session, site_log, participant_id, requested_account)
        return requested_account
    if requested_account not in (None, linked_account):
        raise Refused(
            "cli.bad_value",
            f"the participant is linked to {linked_account.hex()}: correct that with `trials link` first",
        )
    await require_not_erased(session, linked_account)
    return (
        linked_account
        if requested_account is not None or await enrolment_tags.can_name_accounts(session)
        else None
    )


async def declare_retention(session: Session) -> bool:
    """Declare the site's retention rule unless it has one, and return whether this call has declared it.

    No erasure deletes entries from an audit trail, so every certificate must name the site and its legal basis.
    """
    return await retain_by_default(
        session, "trials", "legal-obligation", period_ms=RETENTION_YEARS * 366 * DAY_MS
    )
