"""Submit a staff member's claim. The refusal of a duplicate names the patient's earlier claims, so it is a read."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, TypeAlias

from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.contract import LATER_STANDS
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.workflows.billing import DUPLICATE_CODES
from consilium.ledger.api import Refused

LogRead: TypeAlias = Callable[[Iterable[bytes]], None]
"""Takes the accounts of the patients whose data a response contains."""

_DISCLOSING_CODES: Final = (*DUPLICATE_CODES, LATER_STANDS.code)


async def submit(
    office: ClaimsContext,
    log_read: LogRead,
    bill: ClaimDocument,
    card_code: bytes,
    *,
    card: KnownCover | None = None,
) -> KnownClaim:
    """Submit a claim as `Billing.submit` does, and log a duplicate for the patient whose card has `card_code`."""
    try:
        return await office.billing.submit(bill, card=card)
    except Refused as refusal:
        await log_refusals(office, log_read, [(card_code, refusal.code)])
        raise


async def log_refusals(
    office: ClaimsContext, log_read: LogRead, refusals: Iterable[tuple[bytes, str]]
) -> None:
    """Log those refusals that name earlier claims. Each refusal is a card's code with an error code."""
    if card_codes := {card_code for card_code, error_code in refusals if error_code in _DISCLOSING_CODES}:
        covers = await office.book.query(lambda tables: list(map(tables.cover, card_codes)))
        log_read([cover.text.person for cover in covers if cover is not None])
