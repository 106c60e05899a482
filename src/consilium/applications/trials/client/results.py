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
from consilium.applications.trials.contract.trial import UNKNOWN, drawing_of, number_key
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.private_data import ArmsText, unseal
from consilium.client import Session, private_data

MEAN_PRECISION: Final = Decimal("0.01")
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
    values_by_item: dict[str, dict[int, list[str]]] = defaultdict(lambda: defaultdict(list))
    for item_name, arm, value in values:
        if item_name != OWN_CONSENT and value.strip():  # a removed value is empty
            values_by_item[item_name][arm].append(value)
    return [_row(item_name, values_by_arm) for item_name, values_by_arm in values_by_item.items()]


def _row(item_name: str, values_by_arm: dict[int, list[str]]) -> Row:
    """Summarise one item. If its values do not all have the same unit, no arm gets a mean."""
    units = {
        unit_match[1] if (unit_match := _WITH_UNIT.fullmatch(value)) else ""
        for arm_values in values_by_arm.values()
        for value in arm_values
    }
    if len(units) > 1:
        return Row(
            item_name,
            {
                arm: Summary(len(arm_values), None, None, None)
                for arm, arm_values in sorted(values_by_arm.items())
            },
        )
    (unit,) = units
    summaries_by_arm = {
        arm: _summary([value.removesuffix(unit) for value in arm_values])
        for arm, arm_values in sorted(values_by_arm.items())
    }
    return Row(item_name, summaries_by_arm, unit)


async def look(session: Session, trial: bytes) -> list[Row]:
    """Return the results of all sites by arm.

    Raises:
        Refused: `trials.unknown` if this institution has no access to the arms, `trials.broken_trail` or
            `letters.*`.
    """
    overview = await queries.look(session, trial)
    if overview.course.revealed_ms is not None:
        arms = (await unblinded.check(session, trial)).arms
    else:
        arms = await _interim_arms(session, trial)
    values: list[tuple[str, int, str]] = []
    for site_id in overview.sites:
        entries = audit_trail.current(await data_entry.read(session, trial, site_id))
        values += [
            (entry.what, arms[entry.participant], entry.value)
            for entry in entries
            if entry.participant in arms
        ]
    return summaries(values)


async def _interim_arms(session: Session, trial_id: bytes) -> dict[bytes, int]:
    overview = await queries.look(session, trial_id)
    interim_number = overview.course.interims
    if not interim_number or drawing_of(overview.trial).monitors != session.identity:
        raise UNKNOWN("the unblinded statistician has not sent this institution any allocations")
    ciphertext = await private_data.fetch(session, (), INTERIM_LETTER, trial_id + number_key(interim_number))
    strata = unseal(session.wallet, ciphertext, ArmsText).strata
    return {
        participant_id: strata[participant.stratum or 0][participant.place]
        for participant_id, participant in (await queries.people(session, trial_id)).items()
        if participant.place is not None and participant.place < len(strata[participant.stratum or 0])
    }


def _summary(values: Sequence[str]) -> Summary:
    numbers = [number for number in map(_parse_number, values) if number is not None]
    comma_values = [value.strip() for value in values if "," in value]
    is_ambiguous = bool(comma_values) and all(map(_THOUSANDS.fullmatch, comma_values))
    if len(numbers) < len(values) or is_ambiguous:
        return Summary(len(values), None, None, None)
    mean = (sum(numbers, Decimal()) / len(numbers)).quantize(MEAN_PRECISION)
    return Summary(len(values), mean, min(numbers), max(numbers))


def _parse_number(text: str) -> Decimal | None:
    """Parse a number with a decimal point or comma, or return None."""
    try:
        number = Decimal(text.strip().replace(",", "."))
    except InvalidOperation:
        return None
    return number if number.is_finite() and abs(number.adjusted()) < 20 else None
