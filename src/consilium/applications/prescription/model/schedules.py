"""Find a medication's controlled-substance schedule in the institution's drug tables."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.applications.prescription.model.document import Prescription
from consilium.applications.prescription.model.rules.form import PLAIN, Rules
from consilium.formats import terminology

NOT_CONTROLLED: Final = "none"

_NUMERALS: Final = ("I", "II", "III", "IV", "V")


def schedule_of(tables: terminology.Tables, codes: Sequence[str]) -> str:
    """Return a product's schedule such as `II`, or an empty string if no table gives one."""
    drug = tables.drug(map(terminology.Code.parse, codes))
    return "" if drug is None else drug.schedule


def marks(tables: terminology.Tables, codes: Sequence[str]) -> tuple[str, ...]:
    """Return the markers by which a rules file recognises a product's schedule, such as `CII` and `CD2`."""
    schedule = schedule_of(tables, codes)
    if schedule not in _NUMERALS:
        return (schedule,) if schedule else ()
    return f"C{schedule}", f"CD{_NUMERALS.index(schedule) + 1}"


def notice(prescription: Prescription, rules: Rules, tables: terminology.Tables) -> str:
    """Return a notice for the prescriber if the schedule was not checked or had no effect, or else an empty string."""
    name, schedule = prescription.medicine, schedule_of(tables, prescription.products)
    if not schedule:
        cause = (
            "no drug table gives a schedule for its code" if tables.has_drugs else "no drug table is loaded"
        )
        return f"The controlled-substance schedule of {name} was not checked, because {cause}."
    has_rule = rules.kind_of(set(marks(tables, prescription.products))) is not rules.kinds[-1]
    if schedule == NOT_CONTROLLED or has_rule:
        return ""
    advice = ": choose a country's rules" if rules.country == PLAIN else ""
    return f"{name} is in schedule {schedule}, but the rules in use set no limits for that schedule{advice}."
