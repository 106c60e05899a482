"""Extract from a patient's chart the diagnoses, medications and measurements that queries and eligibility criteria ask
about.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from datetime import date
from typing import Final

from consilium.formats import dates, strict
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology.codes import Code, Concept
from consilium.formats.terminology.resources import Measurement, References, measurements, medication_of
from consilium.formats.terminology.statuses import is_current, occurred
from consilium.formats.terminology.tables import Tables
from consilium.formats.terminology.terms import Fact, Matcher
from consilium.formats.terminology.truth import Truth

MEDICATIONS: Final = (
    "MedicationAdministration",
    "MedicationDispense",
    "MedicationRequest",
    "MedicationStatement",
)
_MAIN_CODES: Final = ("code", "vaccineCode", "type")
_TIMES: Final = ("effectiveDateTime", "effectiveInstant", "effectivePeriod", "issued")
_VALUES: Final = "value"


def facts_of(
    chart: Sequence[Resource], kinds: Collection[str], tables: Tables, current_on: date | None = None
) -> list[Fact]:
    """Return the coded concepts of the chart's resources of these types, as `Fact` values. Negated resources are
    skipped. If `current_on` is given, so are the resources that do not apply on that day.
    """
    references = References(chart if set(kinds).intersection(MEDICATIONS) else ())
    facts = []
    for resource in chart:
        if resource.get("resourceType") not in kinds:
            continue
        certainty = occurred(resource) if current_on is None else is_current(resource, current_on)
        if certainty is Truth.NO:
            continue
        if resource["resourceType"] in MEDICATIONS:
            facts.append(medication_fact(resource, references, tables, certainty))
        elif resource["resourceType"] == "Observation":
            facts += [Fact(measurement.concept, certainty) for measurement in measurements(resource)]
        else:
            main_concept = next(
                (resource[name] for name in _MAIN_CODES if values.parts(resource.get(name))), None
            )
            facts.append(Fact(Concept.of(main_concept), certainty))
    return facts


def medication_fact(
    resource: Resource, references: References, tables: Tables, certainty: Truth = Truth.YES
) -> Fact:
    """Return a resource's medication as a `Fact`, with the codes and ingredients that the drug tables add. The
    resource's status is ignored.
    """
    product, ingredients, is_resolved = medication_of(resource, references)
    codes = [code for concept in (product, *ingredients) for code in tables.drug_codes(concept.codes)]
    names = [name for concept in (product, *ingredients) for name in concept.names]
    table_ingredients = () if (drug := tables.drug(product.codes)) is None else drug.ingredients
    listed_names = [ingredient for ingredient in table_ingredients if "|" not in ingredient]
    listed_codes = [Code.parse(ingredient) for ingredient in table_ingredients if "|" in ingredient]
    names += filter(None, (drug.name if drug else "", *listed_names))
    concept = Concept(tuple(dict.fromkeys(codes)), tuple(dict.fromkeys(names)))
    if table_ingredients:
        ingredients = (Concept(tuple(listed_codes), tuple(listed_names)),)
    # A table may give each ingredient both a name and a code, so the longer list has them all.
    named_ingredients = tuple(Concept(names=(name,)) for name in listed_names)
    coded_ingredients = tuple(Concept((code,)) for code in listed_codes)
    return Fact(
        concept, certainty, True, is_resolved, ingredients, max(named_ingredients, coded_ingredients, key=len)
    )


def latest(chart: Sequence[Resource], term: str, matcher: Matcher) -> list[Measurement] | None:
    """Return the newest measurements of a code, in observations or their components.

    There are several if their times do not say which is the newest. Return None if one of them is uncertain.
    """
    timed_measurements = list(_matching_measurements(chart, term, matcher))
    newest_start = max((span[0] for span, _, _ in timed_measurements), default=0)
    newest_measurements = [
        (certainty, measurement)
        for span, certainty, measurement in timed_measurements
        if span[1] > newest_start
    ]
    return (
        None
        if any(certainty is Truth.UNKNOWN for certainty, _ in newest_measurements)
        else [measurement for _, measurement in newest_measurements]
    )


def _matching_measurements(
    chart: Sequence[Resource], term: str, matcher: Matcher
) -> Iterator[tuple[tuple[float, float], Truth, Measurement]]:
    for resource in chart:
        if resource.get("resourceType") != "Observation":
            continue
        for measurement in measurements(resource):
            has_value = any(name.startswith(_VALUES) for name in measurement.element)
            is_wanted = has_value and matcher.matches(Fact(measurement.concept), term) is Truth.YES
            if is_wanted and (certainty := occurred(resource)) is not Truth.NO:
                yield _span(resource), certainty, measurement


def _span(observation: Resource) -> tuple[float, float]:
    """Return the time span in which an observation was made. If it has no time, the span is unbounded, because it may
    be the newest.
    """
    for name in _TIMES:
        time = observation.get(name)
        if isinstance(time, dict):
            time = time.get("end") or time.get("start")
        try:
            return dates.parse(values.text(time)).span_us(strict.date_zone())
        except ValueError, OverflowError:
            continue
    return -float("inf"), float("inf")


def value_concept(measurement: Measurement) -> Concept:
    """Return a measurement's coded, textual or boolean value."""
    element = measurement.element
    if isinstance(flag := element.get("valueBoolean"), bool):
        return Concept((Code("", str(flag).lower()),))
    return Concept.of(element.get("valueCodeableConcept"), {"text": element.get("valueString")})
