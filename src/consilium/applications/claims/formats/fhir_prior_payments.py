"""Read what a payer outside the network has paid, from the response that a provider attaches to a FHIR Claim."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from consilium.applications.claims.formats.fhir_resource import resource_in
from consilium.applications.claims.formats.fhir_responses import reply_of
from consilium.applications.claims.model.documents import ClaimDocument, Insurance, ResponseDocument
from consilium.ledger.api import Refused


def attached_reply(bill: ClaimDocument, insurance: Insurance) -> ResponseDocument | None:
    """Return the response in `insurance.claimResponse`, if the claim's document has it and it states a payment."""
    if (claim := resource_in(bill.document, "Claim", bill.names)) is None:
        return None
    with suppress(Refused):
        for element in claim.elements["insurance"]:
            response = claim.followed(reference := element["claimResponse"])
            if response is not None and claim.referred(reference) == insurance.answer:
                reply, payer_name = reply_of(response), response.elements["insurer"]["display"].text()
                return _as_payment(bill, replace(reply, payer=(payer_name,)) if payer_name else reply)
    return None


def _as_payment(bill: ClaimDocument, reply: ResponseDocument) -> ResponseDocument | None:
    """Return a final decision in terms of this claim's lines, or None for any other response."""
    if reply.cancelled or reply.use != "claim" or reply.outcome not in ("granted", "denied"):
        return None
    paid = reply.payment if reply.paid is None else reply.paid
    if reply.outcome == "denied":
        return None if paid else replace(reply, lines=(), paid=0)
    if paid is None or paid < 0 or reply.currency != bill.currency:
        return None
    # The first payer's claim may have had other line numbers. Its totals are then divided among these lines.
    has_same_lines = {line.number for line in reply.lines} == {line.number for line in bill.lines}
    is_itemised = has_same_lines and sum(line.paid or 0 for line in reply.lines) == paid
    return replace(reply, paid=paid, lines=reply.lines if is_itemised else ())
