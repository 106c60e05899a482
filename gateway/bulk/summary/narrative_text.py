"""Render a resource's content, date and author as text for the summary's narrative."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names, instant
from consilium.formats.fhir.values import Resource, code, parts, text
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.ingest.validation.periods import data_period

WORDS_CHARS_MAX: Final = 400
"""The maximum length of a narrative cell. The resource itself is not truncated."""

_NAMED: Final = ("code", "vaccineCode", "medicationCodeableConcept", "type", "deviceName", "category")
"""The elements that describe a resource's subject, in order of preference."""
_SAID_BY: Final = (
    *("asserter", "recorder", "informationSource", "requester", "author", "performer", "interpreter"),
    "source",
)


def when(entry: Entry) -> str:
    """Return the resource's clinical date, or else the date on which it was recorded."""
    period = data_period(entry.resource)
    if period is None or period.start_ms is None:
        return f"recorded {instant(entry.recorded_ms)[:10]}"
    return instant(period.start_ms)[:10]


def time_ms(entry: Entry) -> int:
    """Return the clinical time, or else the recording time, as a sort key."""
    period = data_period(entry.resource)
    return entry.recorded_ms if period is None or period.start_ms is None else period.start_ms


def what(entry: Entry, chart: OpenChart) -> str:
    """Describe a resource and its values, using the author's text."""
    return _cut(": ".join([kind(entry, chart), *_values(entry.resource)]))


def kind(entry: Entry, chart: OpenChart) -> str:
    """Return the name of the resource's main concept, using the author's text."""
    resource = entry.resource
    drug = _find(chart, resource.get("medicationReference"))
    concepts = [None if drug is None else drug.resource.get("code"), *map(resource.get, _NAMED)]
    named = next(filter(None, map(_concept_words, concepts)), "")
    return named or _display(resource.get("medicationReference")) or entry.type


def who(entry: Entry, chart: OpenChart, names: Names = NO_NAMES) -> str:
    """Return the person whom the resource names as its source, and the institution that recorded it."""
    institution = names.get(entry.author, f"institution {entry.author.hex()}")
    for name in _SAID_BY:
        for reference in parts(entry.resource.get(name)):
            found = _find(chart, reference) or _find(chart, reference.get("actor"))
            person = "" if found is None else _person_words(found.resource)
            person = person or _display(reference) or _display(reference.get("actor"))
            if person:
                return _cut(f"{person}, {institution}")
    return institution


def _find(chart: OpenChart, reference: Any) -> Entry | None:
    if not isinstance(reference, Mapping):
        return None
    resource_type, _, identifier = text(reference.get("reference")).partition("/")
    return chart.find(resource_type, identifier)


def _concept_words(value: Any) -> str:
    for concept in parts(value):
        coded = [text(one.get("display")) or text(one.get("code")) for one in parts(concept.get("coding"))]
        said = next(filter(None, [text(concept.get("text")), text(concept.get("name")), *coded]), "")
        if said:
            return said
    return ""


def _values(resource: Resource) -> list[str]:
    """Return a result's values, and any clinical or verification status other than active and confirmed."""
    said: list[str] = []
    for holder in (resource, *parts(resource.get("component"))):
        said += filter(None, [_value(holder)])
    states = code(resource.get("clinicalStatus")) | code(resource.get("verificationStatus"))
    return [", ".join(part) for part in (said, sorted(states - {"active", "confirmed", ""})) if part]


def _value(holder: Mapping[str, Any]) -> str:
    """Format the value[x] of an observation or of one of its components."""
    if isinstance(answer := holder.get("valueBoolean"), bool):
        return "yes" if answer else "no"
    if isinstance(count := holder.get("valueInteger"), int):
        return str(count)
    for ratio in parts(holder.get("valueRatio")):
        terms = [_quantity(ratio.get("numerator")), _quantity(ratio.get("denominator"))]
        return " / ".join(terms) if all(terms) else ""
    for limits in parts(holder.get("valueRange")):
        low, high = _quantity(limits.get("low")), _quantity(limits.get("high"))
        if low and high:
            return f"{low} to {high}"
        return f"at least {low}" if low else high and f"at most {high}"
    return (
        _quantity(holder.get("valueQuantity"))
        or _concept_words(holder.get("valueCodeableConcept"))
        or text(holder.get("valueString"))
    )


def _quantity(value: Any) -> str:
    if not isinstance(value, Mapping) or not isinstance(value.get("value"), int | float | Decimal):
        return ""
    unit = text(value.get("unit")) or text(value.get("code"))
    return f"{text(value.get('comparator'))}{value['value']} {unit}".strip()


def _display(reference: Any) -> str:
    return text(reference.get("display")) if isinstance(reference, Mapping) else ""


def _person_words(resource: Resource) -> str:
    name = resource.get("name")
    if isinstance(name, str):
        return name
    for one in parts(name):
        given = one.get("given")
        written = [*_texts(one.get("prefix")), *_texts(given), text(one.get("family"))]
        said = text(one.get("text")) or " ".join(filter(None, written))
        if said:
            return said
    return ""


def _texts(value: Any) -> list[str]:
    """Return the strings in a list."""
    return [one for one in value if isinstance(one, str)] if isinstance(value, list) else []


def _cut(said: str) -> str:
    return said if len(said) <= WORDS_CHARS_MAX else f"{said[: WORDS_CHARS_MAX - 1]}…"
