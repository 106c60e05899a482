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
from consilium.applications.claims.model.documents import Bill, Names, differ, same
from consilium.formats import bounded


def match_coverage(found: Sequence[KnownCover], linked: Collection[bytes], bill: Bill) -> KnownCover:
    """Choose the claim's coverage among the candidates. `linked` has the cards that the provider explicitly linked.

    Raises Refused `claims.unknown_card`, `claims.not_covered`.
    """
    named = called(bill)
    if not found:
        # Show the references in the form that `--called` accepts.
        typed = [one if ":" in one else one.replace("|", "/") for one in named]
        raise UNKNOWN_CARD(f"the claim refers to {', '.join(typed) or 'nothing'}")
    theirs = [one for one in found if not differ(bill.patient, one.text.cover.patient)]
    certain = [
        one
        for one in theirs
        if one.view.look in linked
        or any(":" in name for name in {*named} & {*one.text.cover.names})
        or same(bill.patient, one.text.cover.patient)
    ]
    if not certain:
        raise NOT_COVERED("it covers another person")
    fitting = [one for one in certain if not differ(bill.payer, one.text.cover.payer)]
    if not fitting:
        raise NOT_COVERED("it is with another payer")
    covering = [one for one in fitting if all(covers(one.text.cover, day) for day in _days(bill))]
    return (covering or fitting)[-1]


def require_covered(known: KnownCover, bill: Bill) -> None:
    """Check that the coverage is in force on all of the claim's dates. Raises Refused `claims.not_covered`."""
    cover = known.text.cover
    for day in _days(bill):
        if not covers(cover, day):
            until = f"covers {cover.first_day or 'all'} to {cover.last_day or 'now'}"
            raise NOT_COVERED(
                f"the service was on {day}, but the coverage {'was ended' if cover.cancelled else until}"
            )


def called(bill: Bill) -> Names:
    """Return the names of the claim's focal coverage."""
    return next((one.coverage for one in bill.insurance if one.is_this), ())


def as_payer_names(bill: Bill, known: KnownCover) -> Bill:
    """Add the coverage's names for the patient and payer to a claim, because the payer does not know the provider's."""
    cover = known.text.cover
    return replace(
        bill,
        patient=bounded((*bill.patient, *cover.patient)),
        payer=bounded((*bill.payer, *cover.payer)),
    )


def _days(bill: Bill) -> list[date]:
    return [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
