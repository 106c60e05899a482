"""Match a provider's claim to a coverage, and check that the coverage applies to the services.

A document refers to a coverage by a globally unique identifier, or by a resource id that is local to one server. A
resource id is accepted only if a user has linked it to the card or if the patient's name matches as well.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import date

from msgspec.structs import replace

from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import NOT_COVERED, UNKNOWN_CARD
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import ClaimDocument, Names, differ, same
from consilium.formats import bounded


def match_coverage(
    candidate_covers: Sequence[KnownCover], linked_codes: Collection[bytes], bill: ClaimDocument
) -> KnownCover:
    """Choose the claim's coverage among the candidates.

    `linked_codes` identifies the cards that the provider explicitly linked. Raises Refused `claims.unknown_card`,
    `claims.not_covered`.
    """
    coverage_names = focal_coverage_names(bill)
    if not candidate_covers:
        # Show the references in the form that `--called` accepts.
        references = [name if ":" in name else name.replace("|", "/") for name in coverage_names]
        raise UNKNOWN_CARD(f"the claim refers to {', '.join(references) or 'nothing'}")
    patient_covers = [
        cover for cover in candidate_covers if not differ(bill.patient, cover.text.cover.patient)
    ]
    confirmed_covers = [
        cover
        for cover in patient_covers
        if cover.view.look in linked_codes
        or any(":" in name for name in {*coverage_names} & {*cover.text.cover.names})
        or same(bill.patient, cover.text.cover.patient)
    ]
    if not confirmed_covers:
        raise NOT_COVERED("the card covers another person")
    payer_covers = [cover for cover in confirmed_covers if not differ(bill.payer, cover.text.cover.payer)]
    if not payer_covers:
        raise NOT_COVERED("the coverage is with another payer")
    covers_in_force = [
        cover for cover in payer_covers if all(covers(cover.text.cover, day) for day in _days(bill))
    ]
    return (covers_in_force or payer_covers)[-1]


def require_covered(known_cover: KnownCover, bill: ClaimDocument) -> None:
    """Check that the coverage is in force on all of the claim's dates. Raises Refused `claims.not_covered`."""
    cover = known_cover.text.cover
    for day in _days(bill):
        if not covers(cover, day):
            period_text = f"covers {cover.first_day or 'all'} to {cover.last_day or 'now'}"
            raise NOT_COVERED(
                f"the service was on {day}, but the coverage {'was ended' if cover.cancelled else period_text}"
            )


def focal_coverage_names(bill: ClaimDocument) -> Names:
    """Return the identifiers of the coverage that this claim bills (`Claim.insurance.focal`)."""
    return next((insurance.coverage for insurance in bill.insurance if insurance.is_this), ())


def as_payer_names(bill: ClaimDocument, known_cover: KnownCover) -> ClaimDocument:
    """Add to a claim the patient and payer identifiers from the payer's own Coverage resource.

    The payer does not know the identifiers that the provider uses.
    """
    cover = known_cover.text.cover
    return replace(
        bill,
        patient=bounded((*bill.patient, *cover.patient)),
        payer=bounded((*bill.payer, *cover.payer)),
    )


def _days(bill: ClaimDocument) -> list[date]:
    return [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
