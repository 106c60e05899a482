"""Which coverage a provider's claim means, and whether it covers what was done.

Documents name a coverage by numbers that hold everywhere, or by the id of a resource, which each server gives as it
likes. An id counts where somebody said that it means this card, or where the patient is called the same too.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import date

from msgspec.structs import replace

from consilium.applications.claims.errors import NOT_COVERED, UNKNOWN_CARD
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import Bill, Names, differ, same
from consilium.applications.claims.store import KnownCover
from consilium.formats import bounded


def meant(found: Sequence[KnownCover], linked: Collection[bytes], bill: Bill) -> KnownCover:
    """The coverage that a claim names, of those that are called so. `linked` are the cards of which this provider said
    what its own system calls them. Raises Refused `claims.unknown_card`, `claims.not_covered`."""
    named = called(bill)
    if not found:
        # As people type it, and as `--called` takes it.
        typed = [one if ":" in one else one.replace("|", "/") for one in named]
        raise UNKNOWN_CARD(f"the claim calls it {', '.join(typed) or 'nothing'}")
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
    """That a coverage covers all days of a claim. Raises Refused `claims.not_covered`."""
    cover = known.text.cover
    for day in _days(bill):
        if not covers(cover, day):
            until = f"covers {cover.first_day or 'all'} to {cover.last_day or 'now'}"
            raise NOT_COVERED(f"{day}, and it {'was ended' if cover.cancelled else until}")


def called(bill: Bill) -> Names:
    """What a claim calls the coverage that it is for."""
    return next((one.coverage for one in bill.insurance if one.is_this), ())


def as_payer_names(bill: Bill, known: KnownCover) -> Bill:
    """The claim of a patient who showed the card, with the names that the payer knows patient and itself by: what the
    provider's system calls them, nobody else knows."""
    cover = known.text.cover
    return replace(
        bill,
        patient=bounded((*bill.patient, *cover.patient)),
        payer=bounded((*bill.payer, *cover.payer)),
    )


def _days(bill: Bill) -> list[date]:
    return [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
