"""The claim status codes of a 277CA and a 277. Sources: X12 code lists 507 (categories) and 508 (statuses)."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.claims.formats import x12
from consilium.applications.claims.routes.edi.values import plain_text
from consilium.applications.claims.workflows.members import OtherPerson
from consilium.ledger.api import Refused


class StatusCode(NamedTuple):
    """A status category, a status and its entity, with the element of the 837 that they concern."""

    category: str
    code: str
    entity: str = ""
    element: str = ""


RECEIVED: Final = StatusCode("A1", "20")
ACCEPTED: Final = StatusCode("A2", "20")
NOT_FOUND: Final = StatusCode("A4", "35")
STATES: Final = {
    "open": StatusCode("P1", "20"),
    "pended": StatusCode("P2", "46"),
    "appealed": StatusCode("P2", "46"),
    "granted": StatusCode("F0", "3"),
    "paid": StatusCode("F1", "65"),
    "denied": StatusCode("F2", "585"),
    "failed": StatusCode("A3", "21"),
    "replaced": StatusCode("F3", "101"),
    "resent": StatusCode("F3", "101"),
    "voided": StatusCode("F4", "686"),
    "over": StatusCode("F0", "1"),
}
"""The status for each state on the ledger."""

_OTHER_PERSON: Final = StatusCode("A7", "30", "IL", "NM1 and DMG of the patient")
_OTHER_ERROR: Final = StatusCode("A3", "21")
_ERRORS: Final = {
    "claims.unknown_card": StatusCode("A7", "33", "IL", "NM109 of loop 2010BA"),
    "claims.card_replaced": StatusCode("A7", "164", "IL", "NM109 of loop 2010BA"),
    "claims.not_covered": StatusCode("A3", "88", "QC", "DTP03"),
    "claims.not_the_payer": StatusCode("A3", "116", "", "NM1 of loop 2010BB"),
    "claims.sums_differ": StatusCode("A7", "400", "", "CLM02"),
    "claims.no_service_date": StatusCode("A6", "187", "", "DTP03"),
    "claims.for_the_future": StatusCode("A7", "510", "", "DTP03"),
    "claims.too_late": StatusCode("A3", "718", "", "DTP03"),
    "claims.too_many_lines": StatusCode("A3", "121", "", "LX"),
    "claims.sent_before": StatusCode("A3", "78", "", "CLM01"),
    "claims.billed_before": StatusCode("A3", "54", "", "Loop 2400"),
    "claims.billed_to_another_payer": StatusCode("A6", "286", "", "SBR01"),
    "claims.first_payer_silent": StatusCode("A6", "286", "", "SBR01"),
    "claims.unknown_claim": StatusCode("A7", "464", "", "REF F8"),
    "claims.replaced_before": StatusCode("A7", "464", "", "REF F8"),
    "claims.no_authorisation": StatusCode("A7", "252", "", "REF G1"),
    "claims.authorisation_over": StatusCode("A7", "252", "", "REF G1"),
    "claims.units_used_up": StatusCode("A7", "252", "", "REF G1"),
    "money.bad_currency": StatusCode("A7", "21", "", "CUR02"),
    "money.bad_sum": StatusCode("A7", "178", "", "The charge"),
    "money.too_precise": StatusCode("A7", "178", "", "The charge"),
}


def status_of_error(error: Refused) -> tuple[StatusCode, str]:
    """Return the status for a rejected claim, and a message that names the element."""
    status = _OTHER_PERSON if isinstance(error, OtherPerson) else _ERRORS.get(error.code, _OTHER_ERROR)
    needs_cause = error.code.startswith(("claims.billed", "claims.for_the", "claims.no_auth", "claims.units"))
    reason = f"{error.entry.cause} {error.detail}" if needs_cause else error.words
    return status, plain_text(f"{status.element}: {reason}" if status.element else reason)


def acknowledgment_of(control_number: str, error: Refused | None, *, is_queued: bool) -> x12.ClaimOutcome:
    """Return a claim's outcome in a 277CA."""
    if error is None:
        status = RECEIVED if is_queued else ACCEPTED
        return x12.ClaimOutcome(True, status.category, status.code, payer_claim_id=control_number)
    status, message = status_of_error(error)
    return x12.ClaimOutcome(False, status.category, status.code, status.entity, message)
