"""Test a chart against a trial's eligibility criteria. A criterion that the chart cannot answer is unknown."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date
from typing import Final

from consilium.appkit import sensitive_terms
from consilium.applications.trials.model.eligibility import Age, Criteria, Group, Limits
from consilium.formats import Resource, age_in_years, dates, is_deceased, terminology

_DIAGNOSES: Final = ("Condition",)

Truth = terminology.Truth


def screen(
    criteria: Criteria, chart: Sequence[Resource], today: date, matcher: terminology.Matcher
) -> tuple[Truth, list[str]]:
    """Return whether a patient is eligible and, if that is unknown, the criteria that could not be evaluated.

    A deceased patient is never eligible. The chart has only general records, so a criterion about sensitive records
    is unknown unless the chart meets it.
    """
    patient_resources = [resource for resource in chart if resource.get("resourceType") == "Patient"]
    if any(map(is_deceased, patient_resources)):
        return Truth.NO, []
    criterion_results = [
        (f"who.{criterion_name}", truth)
        for criterion_name, truth in _results(criteria.who, chart, today, matcher)
    ]
    criterion_results += [
        (f"not.{criterion_name}", ~truth)
        for criterion_name, truth in _results(criteria.without, chart, today, matcher)
    ]
    eligibility = Truth.all(truth for _, truth in criterion_results)
    return eligibility, [
        criterion_name
        for criterion_name, truth in criterion_results
        if truth is Truth.UNKNOWN and eligibility is Truth.UNKNOWN
    ]


def report_gaps(criteria: Criteria, matcher: terminology.Matcher) -> None:
    """Tell the user about the terms that screening cannot evaluate in full."""
    matcher.report_gaps((*criteria.who.terms, *criteria.without.terms))
    report_sensitive_terms(criteria, matcher.tables)


def report_sensitive_terms(criteria: Criteria, tables: terminology.Tables) -> None:
    """Tell the user about the terms that ask about records that screening never reads."""
    for _, terms, resource_types in (*_searches(criteria.who), *_searches(criteria.without)):
        sensitive_terms.report(terms, resource_types, tables)


def _searches(group: Group) -> list[tuple[str, Sequence[str], tuple[str, ...]]]:
    """Return each criterion's name, its terms, and the resource types in which to look for them."""
    searches: list[tuple[str, Sequence[str], tuple[str, ...]]] = [
        ("diagnoses", group.diagnoses, _DIAGNOSES),
        ("medicines", group.medicines, terminology.MEDICATIONS),
    ]
    for resource_types in (_DIAGNOSES, terminology.MEDICATIONS):
        searches.append(
            (
                "history",
                [term for term in group.history if terminology.applies_to(term, resource_types)],
                resource_types,
            )
        )
    return [search for search in searches if search[1]]


def _results(
    group: Group, chart: Sequence[Resource], today: date, matcher: terminology.Matcher
) -> Iterator[tuple[str, Truth]]:
    results_by_name: dict[str, Truth] = {}
    for criterion_name, terms, resource_types in _searches(group):
        facts = terminology.facts_of(
            chart, resource_types, matcher.tables, None if criterion_name == "history" else today
        )
        result = matcher.has(facts, terms) | results_by_name.get(criterion_name, Truth.NO)
        is_withheld = any(
            sensitive_terms.is_sensitive(term, resource_types, matcher.tables) for term in terms
        )
        results_by_name[criterion_name] = result | Truth.UNKNOWN if is_withheld else result
    yield from results_by_name.items()
    patient_resources = [resource for resource in chart if resource.get("resourceType") == "Patient"]
    if group.sex is not None:
        sexes = [
            patient.get("gender")
            for patient in patient_resources
            if patient.get("gender") not in (None, "unknown")
        ]
        is_missing = not sexes and group.sex == "unknown"
        yield (
            "sex",
            Truth.YES if is_missing else _common_result([Truth.of(sex == group.sex) for sex in sexes]),
        )
    if group.age is not None:
        birth_dates = [str(patient["birthDate"]) for patient in patient_resources if patient.get("birthDate")]
        yield "age", _common_result([_is_of_age(group.age, birth_date, today) for birth_date in birth_dates])
    for limits in group.measurements:
        latest_measurements = terminology.latest(chart, limits.code, matcher) or []
        yield (
            f"measurements[{limits.code}]",
            _common_result([_is_within(limits, measurement) for measurement in latest_measurements]),
        )


def _is_of_age(age: Age, birth_date: str, today: date) -> Truth:
    """Return whether an age is in range. For a partial birth date, its first and last possible days must agree."""
    try:
        ages = [
            age_in_years(possible_date, today)
            for possible_date in (birth_date, dates.parse(birth_date).last_day.isoformat())
        ]
    except ValueError:
        return Truth.UNKNOWN
    return _common_result(
        [
            Truth.of(age.since <= years and (age.below is None or years < age.below))
            for years in ages
            if years is not None
        ]
    )


def _is_within(limits: Limits, measurement: terminology.Measurement) -> Truth:
    quantity, analyte = measurement.quantity, terminology.analyte_of(measurement.concept.codes)
    if quantity is None:
        return Truth.UNKNOWN
    bounds = ((">=", limits.since), ("<", limits.below))
    return Truth.all(
        quantity.compare(relation, bound, limits.unit, analyte)
        for relation, bound in bounds
        if bound is not None
    )


def _common_result(results: Sequence[Truth]) -> Truth:
    """Return the common value of `results`, or UNKNOWN if they differ or the list is empty."""
    return results[0] if len(set(results)) == 1 else Truth.UNKNOWN
