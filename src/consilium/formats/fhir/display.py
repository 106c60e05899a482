"""Format FHIR R4 datatypes as English text, without rounding or truncating them.

The portal's clinical layer (`web/clinical`) follows the same rules, and both read `tests/vectors/clinical`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, Final

from consilium.formats.fhir.values import parts, text

EXPONENT_MAX: Final = 30
"""A decimal with a larger exponent keeps its scientific notation."""

_DECIMAL: Final = re.compile(r"-?\d+(\.\d+)?(e[+-]?\d{1,4})?", re.IGNORECASE | re.ASCII)
_DATE: Final = re.compile(r"\d{4}(-\d\d(-\d\d(T\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)?)?)?)?", re.ASCII)
_SEMANTIC_TAG: Final = re.compile(
    r" \((disorder|finding|procedure|situation|regime/therapy|observable entity|event|substance|product"
    r"|morphologic abnormality|qualifier value|physical object|body structure)\)$",
    re.IGNORECASE,
)
_RIGHT_TO_LEFT: Final = re.compile("[\u0590-\u08ff\u202e\ufb1d-\ufdff\ufe70-\ufefc]")
_MONTHS: Final = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
_COMPARATORS: Final = {"<": "less than", "<=": "at most", ">": "more than", ">=": "at least"}
_UNITS: Final = {
    "1": "",
    "Cel": "°C",
    "[degF]": "°F",
    "kg/m2": "kg/m²",
    "mm[Hg]": "mmHg",
    "[lb_av]": "lb",
    "[in_i]": "in",
    "[oz_av]": "oz",
    "mL/min/{1.73_m2}": "mL/min/1.73 m²",
    "[pH]": "pH",
}
_SUPERSCRIPTS: Final = str.maketrans("0123456789", "⁰¹²³⁴⁵⁶⁷⁸⁹")


@dataclass(frozen=True, slots=True)
class ClinicalDate:
    """A FHIR date or dateTime, as precise as it was recorded. `start` is its first instant, in the recorded zone."""

    iso: str
    start: datetime

    @property
    def has_time(self) -> bool:
        """Whether a time of day was recorded."""
        return "T" in self.iso

    @property
    def day(self) -> str:
        """The date without its time, such as `3 February 2027` or `May 2019`."""
        words = [str(self.start.day), _MONTHS[self.start.month - 1], self.iso[:4]]
        return " ".join(words[2 - self.iso[:10].count("-") :])

    @property
    def time(self) -> str:
        """The time of day with its zone, such as `09:30 UTC+1`, or an empty string."""
        if not self.has_time:
            return ""
        if not re.search(r"(Z|[+-]\d\d:\d\d)$", self.iso):
            return f"{self.start:%H:%M}"
        offset = (
            re.sub(r"^([+-])0", r"\1", self.iso[-6:]).removesuffix(":00") if self.start.utcoffset() else ""
        )
        return f"{self.start:%H:%M} UTC{offset}"

    def __str__(self) -> str:
        return f"{self.day} at {self.time}" if self.has_time else self.day

    def is_before(self, other: ClinicalDate) -> bool:
        """Return whether this date is certainly earlier than the other. Unless both have a time of day, only the parts
        that both have are compared.
        """
        if self.has_time and other.has_time:
            return self.start < other.start
        length = min(len(self.iso), len(other.iso))
        return self.iso[:length] < other.iso[:length]


def whole_day(day: date) -> ClinicalDate:
    """Return a calendar day as a clinical date without a time."""
    return ClinicalDate(day.isoformat(), datetime(day.year, day.month, day.day, tzinfo=UTC))


def clinical_date(value: Any) -> ClinicalDate | None:
    """Parse a date, dateTime or instant. Return None if the value is not one."""
    iso = text(value).strip()
    if not _DATE.fullmatch(iso):
        return None
    try:
        start = datetime.fromisoformat(iso.replace(":60", ":59") + "0000-01-01"[len(iso) :])
    except ValueError:
        return None
    return ClinicalDate(iso, start if start.tzinfo else start.replace(tzinfo=UTC))


def date_at(time_ms: int) -> ClinicalDate:
    """Return the UTC dateTime of a timestamp."""
    start = datetime.fromtimestamp(time_ms / 1000, UTC)
    return ClinicalDate(start.isoformat(), start)


def mapping(value: Any) -> Mapping[str, Any]:
    """Return a JSON object, or an empty one for any other value."""
    return value if isinstance(value, Mapping) else {}


def items(value: Any) -> list[Any]:
    """Return the items of a list. Some systems write a single item without its list."""
    return [item for item in (value if isinstance(value, list) else [value]) if item is not None]


def select(value: Any, path: str) -> list[Any]:
    """Return the values at a dotted path, flattening lists."""
    matches = [value]
    for name in path.split("."):
        matches = [item for parent in matches for item in items(mapping(parent).get(name))]
    return matches


def join(phrases: Iterable[str], separator: str = ", ") -> str:
    """Join the phrases that are not empty. If any has right-to-left text, wrap each in Unicode isolates, so that their
    digits do not run together.
    """
    nonempty_phrases = list(filter(None, phrases))
    if len(nonempty_phrases) > 1 and any(map(_RIGHT_TO_LEFT.search, nonempty_phrases)):
        nonempty_phrases = [f"\u2068{phrase}\u2069" for phrase in nonempty_phrases]
    return separator.join(nonempty_phrases)


def qualified(phrase: str, *qualifiers: str) -> str:
    """Append qualifiers in parentheses."""
    details = join(qualifiers)
    return join([phrase, f"({details})"], " ") if phrase and details else phrase or details


def recorded_name(value: Any) -> str:
    """Return the name that the source gave a concept or a reference, or an empty string."""
    concept = mapping(value)
    named_codings = [coding for coding in parts(concept.get("coding")) if text(coding.get("display")).strip()]
    named_codings.sort(key=lambda coding: coding.get("userSelected") is not True)
    names = (
        value,
        concept.get("text"),
        *(coding["display"] for coding in named_codings),
        concept.get("display"),
    )
    return _SEMANTIC_TAG.sub("", next(filter(None, (text(name).strip() for name in names)), ""))


def concept_text(value: Any) -> str:
    """Return a concept's name, or else its code."""
    code = next(filter(None, map(text, select(value, "coding.code"))), "")
    return recorded_name(value) or (code and f"code {code}")


def number(value: Any) -> Decimal | None:
    """Return a JSON number with its recorded digits, or None. Some sources write numbers as strings."""
    digits = str(value).strip() if isinstance(value, int | float | Decimal | str) else ""
    return Decimal(digits) if _DECIMAL.fullmatch(digits) else None


def number_text(value: Any) -> str:
    """Format a number with all of its digits and without a thousands separator, or return an empty string."""
    decimal = number(value)
    if decimal is None:
        return ""
    return f"{decimal:f}" if abs(decimal.adjusted()) <= EXPONENT_MAX else str(decimal)


def unit_text(quantity: Any) -> str:
    """Return the unit of a Quantity as people write it."""
    unit = text(mapping(quantity).get("unit")).strip() or text(mapping(quantity).get("code")).strip()
    if unit in _UNITS:
        return _UNITS[unit]
    unit = re.sub(r"[{}]", "", re.sub(r"\[[Ii]U\]", "IU", unit))
    unit = re.sub(r"(?<![^/])u(?=(L|l|mol|g)\b)", "\N{MICRO SIGN}", unit)
    return re.sub(
        r"^10[*^](\d+)", lambda power: f"\N{MULTIPLICATION SIGN} 10{power[1].translate(_SUPERSCRIPTS)}", unit
    )


def compared(comparator: Any, amount: str) -> str:
    """Put a comparator before an amount. An unknown comparator is shown as recorded."""
    return f"{_COMPARATORS.get(text(comparator), text(comparator))} {amount}".strip()


def quantity_text(value: Any, *, with_unit: bool = True) -> str:
    """Format a Quantity, or return an empty string if it has no number."""
    digits = number_text(mapping(value).get("value"))
    unit = unit_text(value) if with_unit else ""
    return digits and compared(mapping(value).get("comparator"), f"{digits} {unit}".strip())


def range_text(value: Any) -> str:
    """Format a Range, or return an empty string if a limit is malformed or both are absent."""
    low, high = mapping(mapping(value).get("low")), mapping(mapping(value).get("high"))
    if any(limit.get("value") is not None and not quantity_text(limit) for limit in (low, high)):
        return ""
    if quantity_text(low) and quantity_text(high):
        return f"{quantity_text(low, with_unit=unit_text(low) != unit_text(high))} to {quantity_text(high)}"
    limit, comparator = (low, ">=") if quantity_text(low) else (high, "<=")
    return quantity_text({**limit, "comparator": limit.get("comparator") or comparator})


def ratio_text(value: Any) -> str:
    """Format a Ratio, or return an empty string if a term is missing."""
    terms = [quantity_text(mapping(value).get(name)) for name in ("numerator", "denominator")]
    return " / ".join(terms) if all(terms) else ""


def date_text(value: Any) -> str:
    """Format a date. A malformed one is shown as recorded."""
    return str(clinical_date(value) or text(value))


def time_text(value: Any) -> str:
    """Format a FHIR time, or return an empty string if the value is not one."""
    match = re.fullmatch(r"((?:[01]\d|2[0-3]):[0-5]\d)(?:(:[0-5]\d|:60)(?:\.\d+)?)?", text(value))
    return "" if match is None else match[1] + (match[2] or "").removesuffix(":00")


def period_text(value: Any) -> str:
    """Format a Period."""
    start, end = (date_text(mapping(value).get(name)) for name in ("start", "end"))
    if start and end:
        return start if start == end else f"{start} to {end}"
    return f"from {start}" if start else end and f"until {end}"


def value_text(element_name: str, value: Any) -> str:
    """Format an Observation's `value[x]`, such as its `valueQuantity`."""
    if element_name == "valueBoolean":
        return ("yes" if value else "no") if isinstance(value, bool) else ""
    formats: dict[str, Callable[[Any], str]] = {
        "valueQuantity": quantity_text,
        "valueCodeableConcept": concept_text,
        "valueInteger": number_text,
        "valueRange": range_text,
        "valueRatio": ratio_text,
        "valueTime": time_text,
        "valueDateTime": date_text,
        "valuePeriod": period_text,
    }
    return formats[element_name](value) if element_name in formats else text(value)
