"""Descriptive results by arm, for the monitors during a trial and for the sponsor after unblinding.

    for row in await results.look(session, trial):
        print(row.what, row.arms)

They are counts, means and ranges of the entered values, and do not replace the planned statistical analysis.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from decimal import Decimal, InvalidOperation
from typing import Final, NamedTuple

from consilium.applications.trials.client import data_entry, queries, unblinded
from consilium.applications.trials.contract.randomisation import INTERIM_LETTER
from consilium.applications.trials.contract.trial import UNKNOWN, drawing_of, place_of
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.private_data import ArmsText, unseal
from consilium.client import Session, private_data

PLACES: Final = Decimal("0.01")
_THOUSANDS: Final = re.compile(r"[+-]?[1-9]\d{0,2},\d{3}")
"""Matches numbers such as 8,500, which may be 8.5 or 8500. They get no mean unless other values disambiguate them."""
_WITH_UNIT: Final = re.compile(r"[+-]?[\d.,]+ (?!\d)(\S+)")


class Summary(NamedTuple):
    """One arm's number of values for an item and, if they are numeric, their mean, minimum and maximum."""

    values: int
    mean: Decimal | None
    least: Decimal | None
    most: Decimal | None


class Row(NamedTuple):
    """The summaries of one data item, by arm. `unit` is set if all its values are numbers with that unit."""

    what: str
    arms: dict[int, Summary]
    unit: str = ""


def summaries(values: Sequence[tuple[str, int, str]]) -> list[Row]:
    """Summarise tuples of item name, arm and value by item and arm."""
    found: dict[str, dict[int, list[str]]] = defaultdict(lambda: defaultdict(list))
    for what, arm, value in values:
        if what != OWN_CONSENT and value.strip():  # a removed value is empty
            found[what][arm].append(value)
    return [_row(what, some) for what, some in found.items()]


def _row(what: str, arms: dict[int, list[str]]) -> Row:
    """Summarise one item. If its values do not all have the same unit, no arm gets a mean."""
    units = {
        found[1] if (found := _WITH_UNIT.fullmatch(one)) else "" for each in arms.values() for one in each
    }
    if len(units) > 1:
        return Row(what, {arm: Summary(len(each), None, None, None) for arm, each in sorted(arms.items())})
    (unit,) = units
    found_arms = {
        arm: _summary([one.removesuffix(unit) for one in each]) for arm, each in sorted(arms.items())
    }
    return Row(what, found_arms, unit)


async def look(session: Session, trial: bytes) -> list[Row]:
    """Return the results of all sites by arm.

    Raises:
        Refused: `trials.unknown` if this institution has no access to the arms, `trials.broken_trail` or
            `letters.*`.
    """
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
        raise UNKNOWN("the unblinded statistician has not sent this institution any allocations")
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
    """Parse a number with a decimal point or comma, or return None."""
    try:
        found = Decimal(text.strip().replace(",", "."))
    except InvalidOperation:
        return None
    return found if found.is_finite() and abs(found.adjusted()) < 20 else None
