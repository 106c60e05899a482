"""Read coverages, claims, responses and payments from FHIR R4 files.

    (bill,) = read_bills(raw)       # Claim: for payment or prior authorisation
    require_bill(bill)              # `totals.py`

Each function returns all resources of its type, whatever container holds them, or an empty list. Errors name the
invalid element. Drafts are rejected because they have not been submitted. Totals are not checked here.

All functions raise Refused `claims.bad_document`, `claims.bad_member`, `claims.other_currency`, `claims.too_long`,
`claims.too_many_lines`, `money.*`, `bundle.*`.
"""

from __future__ import annotations

from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_coverages import cover_of
from consilium.applications.claims.formats.fhir_resource import Source
from consilium.applications.claims.formats.fhir_responses import reply_of
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument, ResponseDocument


def read_covers(raw: bytes) -> list[CoverageDocument]:
    """Parse every Coverage in a file."""
    return [resource.read(cover_of) for resource in Source(raw).resources("Coverage")]


def read_bills(raw: bytes) -> list[ClaimDocument]:
    """Parse every Claim in a file. A predetermination is treated as a prior authorisation request."""
    return [resource.read(bill_of) for resource in Source(raw).resources("Claim")]


def read_replies(raw: bytes) -> list[ResponseDocument]:
    """Parse every ClaimResponse and ExplanationOfBenefit in a file."""
    return [
        resource.read(reply_of) for resource in Source(raw).resources("ClaimResponse", "ExplanationOfBenefit")
    ]
