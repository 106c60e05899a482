"""Results by arm, for those who may see them: the monitors on the way, the sponsor once the arms are revealed.

    for row in await results.look(session, trial):
        print(row.what, row.arms)

They are counts, means and ranges of what was entered, to look at; an analysis is its plan's matter.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from decimal import Decimal, InvalidOperation
from typing import Final, NamedTuple

from consilium.applications.trials.contract.randomisation import INTERIM_LETTER
from consilium.applications.trials.contract.trial import UNKNOWN, drawing_of, place_of
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.private_data import ArmsText, unseal
from consilium.applications.trials.operations import data_entry, queries, unblinded
from consilium.client import Session, private_data

PLACES: Final = Decimal("0.01")
_THOUSANDS: Final = re.compile(r"[+-]?[1-9]\d{0,2},\d{3}")
"""8,500 is eight and a half to some, and thousands to others: it gives no mean, unless other values tell."""


class Summary(NamedTuple):
    """Of one arm: how many participants have the value, and of numbers the mean and the ends."""

    values: int
    mean: Decimal | None
    least: Decimal | None
    most: Decimal | None


class Row(NamedTuple):
    """A value, by arm."""

    what: str
    arms: dict[int, Summary]


def summaries(values: Sequence[tuple[str, int, str]]) -> list[Row]:
    """Of values, each with its arm."""
    found: dict[str, dict[int, list[str]]] = defaultdict(lambda: defaultdict(list))
    for what, arm, value in values:
        if what != OWN_CONSENT and value.strip():  # what was removed is empty
            found[what][arm].append(value)
    return [
        Row(what, {arm: _summary(each) for arm, each in sorted(some.items())}) for what, some in found.items()
    ]


async def look(session: Session, trial: bytes) -> list[Row]:
    """Results of all sites. Raises Refused `trials.unknown` where the session's institution is told no arms,
    `trials.broken_trail`, `letters.*`."""
    known = await queries.look(session, trial)
    if known.course.revealed_ms is not None:
        arms = (await unblinded.check(session, trial)).arms
    else:
        arms = await _interim(session, trial)
    values: list[tuple[str, int, str]] = []
    for site in known.sites:
        entries = audit_trail.current(await data_entry.read(session, trial, site))
        values += [(one.what, arms[one.participant], one.value) for one in entries if one.participant in arms]
    return summaries(values)


async def _interim(session: Session, trial: bytes) -> dict[bytes, int]:
    known = await queries.look(session, trial)
    number = known.course.interims
    if not number or drawing_of(known.trial).monitors != session.identity:
        raise UNKNOWN("the keeper has told no arms to this institution yet")
    sealed = await private_data.fetch(session, (), INTERIM_LETTER, trial + place_of(number))
    strata = unseal(session.wallet, sealed, ArmsText).strata
    return {
        who: strata[one.stratum or 0][one.place]
        for who, one in (await queries.people(session, trial)).items()
        if one.place is not None and one.place < len(strata[one.stratum or 0])
    }


def _summary(values: Sequence[str]) -> Summary:
    numbers = [one for one in map(_number, values) if one is not None]
    with_comma = [one.strip() for one in values if "," in one]
    is_unclear = bool(with_comma) and all(map(_THOUSANDS.fullmatch, with_comma))
    if len(numbers) < len(values) or is_unclear:
        return Summary(len(values), None, None, None)
    mean = (sum(numbers, Decimal()) / len(numbers)).quantize(PLACES)
    return Summary(len(values), mean, min(numbers), max(numbers))


def _number(text: str) -> Decimal | None:
    """Of what people type, with a comma or a point."""
    try:
        found = Decimal(text.strip().replace(",", "."))
    except InvalidOperation:
        return None
    return found if found.is_finite() and abs(found.adjusted()) < 20 else None
