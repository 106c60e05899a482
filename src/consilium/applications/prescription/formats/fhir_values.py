"""Parse FHIR quantities and durations for medicines, normalising their units."""

from __future__ import annotations

import math
from collections.abc import Collection
from decimal import Decimal
from typing import Any, Final

from consilium.applications.prescription.errors import BAD_DOCUMENT, BAD_MEMBER
from consilium.formats import Document, LocatedResource, Member, strict

DAYS_MAX: Final = 100_000
EXCLUDED_TYPES: Final = frozenset(
    {
        "Bundle",
        "Composition",
        "MedicationDispense",
        "MedicationRequest",
        "MessageHeader",
        "Parameters",
        "Task",
    }
)
"""Resource types that are left out when one prescription is extracted from a document, because they are or describe
other prescriptions.
"""

_DAYS_PER_UNIT: Final = {
    **dict.fromkeys(("a", "year", "years"), Decimal(365)),
    **dict.fromkeys(("mo", "month", "months"), Decimal(30)),
    **dict.fromkeys(("wk", "week", "weeks"), Decimal(7)),
    **dict.fromkeys(("d", "day", "days"), Decimal(1)),
    **dict.fromkeys(("h", "hour", "hours"), Decimal(1) / 24),
}
_METRIC: Final = {
    **dict.fromkeys(("l", "liter", "litre"), ("mL", Decimal(1_000))),
    **dict.fromkeys(("dl",), ("mL", Decimal(100))),
    **dict.fromkeys(("cl",), ("mL", Decimal(10))),
    **dict.fromkeys(("ml", "milliliter", "millilitre"), ("mL", Decimal(1))),
    **dict.fromkeys(("kg", "kilogram"), ("g", Decimal(1_000))),
    **dict.fromkeys(("g", "gram"), ("g", Decimal(1))),
    **dict.fromkeys(("mg", "milligram"), ("g", Decimal("0.001"))),
}
"""Metric units with their base unit and factor, so that litres can be prescribed and millilitres dispensed."""
_UNIT_SYNONYMS: Final = {
    **dict.fromkeys(("tab", "tabs", "tbl", "tabl", "tablette", "tabletten", "tablet"), "tablet"),
    **dict.fromkeys(("cap", "caps", "kps", "kapsel", "kapseln", "capsule"), "capsule"),
    **dict.fromkeys(("package", "pack", "packung", "packungen", "pckg", "op"), "package"),
    **dict.fromkeys(("stk", "st", "stück", "each", "ea", "unit", "1"), "1"),
}


def document_of(raw: bytes) -> Document:
    """Parse a FHIR file. Raises Refused `prescription.bad_document`, or `bundle.*` for malformed JSON or XML."""
    return Document(raw, BAD_DOCUMENT)


def member_of(value: Any, name: str) -> Member:
    """Wrap a FHIR value so that its invalid elements raise `prescription.bad_member`."""
    return Member(value, name, BAD_MEMBER)


def report_extensions(element: Member, known_names: Collection[str]) -> None:
    """Report each extension of an element by its URL, unless the URL ends with one of the `known_names` names."""
    for extension in element["extension"]:
        if (url := extension["url"].text()).rpartition("/")[2] not in known_names:
            strict.skipped(f"{element.path}.extension ({url})")


def extract_resource(document: Document, resource: LocatedResource) -> bytes:
    """Return a resource and everything that it refers to.

    If it is the only one of its type, return the document byte for byte so that signatures over it stay valid.
    """
    if len(document.of(resource.kind)) == 1 and resource.container is None:
        return document.raw
    return document.excerpt(resource, document.reached(resource, EXCLUDED_TYPES))


def days_of(duration: Member) -> int:
    """Convert a Duration to days, rounding up. Raises Refused `prescription.bad_member`."""
    if not duration:
        return 0
    number = duration["value"].number()
    if number is None:
        raise duration["value"].refuse("missing")
    unit = (duration["code"].text() or duration["unit"].text()).strip("{}").casefold()
    if unit not in _DAYS_PER_UNIT:
        raise duration["code"].refuse(f"{unit!r} is not a unit of time: use d, wk, mo or a")
    days = math.ceil(number * _DAYS_PER_UNIT[unit])
    if days > DAYS_MAX:
        raise duration.refuse(f"{days} days is too long")
    return days


def amount_of(quantity: Member) -> tuple[Decimal | None, str]:
    """Return a Quantity's value and normalised unit. The value is None if the Quantity is absent.

    Raises Refused `prescription.bad_member`.
    """
    if not quantity:
        return None, ""
    number = quantity["value"].number()
    if number is None:
        raise quantity["value"].refuse("missing")
    unit_text = quantity["unit"].text() or quantity["code"].text()
    unit_key = unit_text.strip("{} ").casefold().removesuffix("(s)")
    unit_key = unit_key if unit_key in _METRIC or unit_key in _UNIT_SYNONYMS else unit_key.removesuffix("s")
    if unit_key in _METRIC:
        unit, factor = _METRIC[unit_key]
        return _without_trailing_zeros(number * factor), unit
    return _without_trailing_zeros(number), _UNIT_SYNONYMS.get(unit_key, unit_text)


def _without_trailing_zeros(number: Decimal) -> Decimal:
    return number.quantize(Decimal(1)) if number == number.to_integral_value() else number.normalize()
