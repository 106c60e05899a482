"""The identifier systems of claims and payments that arrived as X12. This module does not import the X12 reader."""

from __future__ import annotations

from typing import Final

from consilium.applications.claims.model.documents import ClaimDocument

CLAIM: Final = "urn:consilium:x12:claim"
"""The prefix of the system of a provider's claim number (CLM01). A replacement reuses that number."""
CONTROL: Final = "urn:consilium:x12:control"
"""The control number that the 277CA assigns, which is derived from the claim's content."""
PAYER: Final = "urn:consilium:x12:payer"
PAYER_CLAIM: Final = "urn:consilium:x12:payer-claim"
"""The number that the payer's own system gave a claim (CLP07)."""
PAYMENT: Final = "urn:consilium:x12:payment"
PRIOR_PAYMENT: Final = "urn:consilium:x12:prior-payment"
"""The category system of the `supportingInfo` which says that another insurer pays first."""
SOURCE: Final = "urn:consilium:x12:source"
"""The category system of the `supportingInfo` that holds the full content of the original X12 claim."""


def control_number(bill: ClaimDocument, claim_id: bytes) -> str:
    """Return the number by which X12 refers to a claim: that of its 277CA, or else its ledger id."""
    control_numbers = (
        name.removeprefix(f"{CONTROL}|") for name in bill.numbers if name.startswith(f"{CONTROL}|")
    )
    return next(control_numbers, claim_id.hex())


def reports_prior_payment(bill: ClaimDocument) -> bool:
    """Return whether a claim arrived as X12 for a secondary or later payer."""
    return PRIOR_PAYMENT.encode() in bill.document
