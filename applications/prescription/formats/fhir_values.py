"""What FHIR says of medicines: how much, in units that others of their kind have too, and how often."""

from __future__ import annotations

import math
from decimal import Decimal
from typing import Any, Final

from consilium.applications.prescription.errors import BAD_DOCUMENT, BAD_MEMBER
from consilium.formats import Document, Found, Member

DAYS_MAX: Final = 100_000
OTHERS: Final = frozenset(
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
"""Never taken along: they are other prescriptions, or speak of them."""

_DAYS: Final = {
    **dict.fromkeys(("a", "year", "years"), Decimal(365)),
    **dict.fromkeys(("mo", "month", "months"), Decimal(30)),
    **dict.fromkeys(("wk", "week", "weeks"), Decimal(7)),
    **dict.fromkeys(("", "d", "day", "days"), Decimal(1)),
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
"""Units of which one is a multiple of the other: a bottle may be given in millilitres that was prescribed in litres."""
_WORDS: Final = {
    **dict.fromkeys(("tab", "tabs", "tbl", "tabl", "tablette", "tabletten", "tablet"), "tablet"),
    **dict.fromkeys(("cap", "caps", "kps", "kapsel", "kapseln", "capsule"), "capsule"),
    **dict.fromkeys(("package", "pack", "packung", "packungen", "pckg", "op"), "package"),
    **dict.fromkeys(("stk", "st", "stück", "each", "ea", "unit", "1"), "1"),
}


def document_of(raw: bytes) -> Document:
    """A file. Raises Refused `prescription.bad_document`, or `bundle.*` where it is no sound JSON or XML."""
    return Document(raw, BAD_DOCUMENT)


def member_of(value: Any, name: str) -> Member:
    """A resource, or something like it. Its members are refused with `prescription.bad_member`."""
    return Member(value, name, BAD_MEMBER)


def taken(document: Document, wanted: Found) -> bytes:
    """A resource with all that it refers to. Where the document is about nothing else, that is the document as it
    came, to the byte: signatures over it stay good."""
    if len(document.of(wanted.kind)) == 1 and wanted.container is None:
        return document.raw
    return document.excerpt(wanted, document.reached(wanted, OTHERS))


def days_of(duration: Member) -> int:
    """A Duration in days, rounded up. Raises Refused `prescription.bad_member`."""
    if not duration:
        return 0
    number = duration["value"].number()
    if number is None:
        raise duration["value"].refuse("missing")
    unit = (duration["code"].text() or duration["unit"].text()).strip("{}").casefold()
    if unit not in _DAYS:
        raise duration["code"].refuse(f"{unit!r} is no unit of time: d, wk, mo or a")
    days = math.ceil(number * _DAYS[unit])
    if days > DAYS_MAX:
        raise duration.refuse(f"{days} days")
    return days


def amount_of(quantity: Member) -> tuple[Decimal | None, str]:
    """A Quantity, in a unit that others of its kind have too; None where there is none. Raises Refused
    `prescription.bad_member`."""
    if not quantity:
        return None, ""
    number = quantity["value"].number()
    if number is None:
        raise quantity["value"].refuse("missing")
    said = quantity["unit"].text() or quantity["code"].text()
    plain = said.strip("{} ").casefold().removesuffix("(s)")
    plain = plain if plain in _METRIC or plain in _WORDS else plain.removesuffix("s")
    if plain in _METRIC:
        unit, factor = _METRIC[plain]
        return _plain(number * factor), unit
    return _plain(number), _WORDS.get(plain, said)


def _plain(number: Decimal) -> Decimal:
    return number.quantize(Decimal(1)) if number == number.to_integral_value() else number.normalize()
