"""Test a chart against a trial's eligibility criteria. A criterion that the chart cannot answer is unknown."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date
from typing import Final

from consilium.appkit import sensitive_terms
from consilium.applications.trials.model.eligibility import Age, Criteria, Group, Limits
from consilium.formats import Resource, age_in_years, dates, terminology

_DIAGNOSES: Final = ("Condition",)

Truth = terminology.Truth


def screen(
    criteria: Criteria, chart: Sequence[Resource], today: date, matcher: terminology.Matcher
) -> tuple[Truth, list[str]]:
    """Return whether a patient is eligible and, if that is unknown, the criteria that could not be evaluated.

    A deceased patient is never eligible. The chart has only general records, so a criterion about sensitive records
    is unknown unless the chart meets it.
    """
    people = [one for one in chart if one.get("resourceType") == "Patient"]
    if any(one.get("deceasedBoolean") is True or one.get("deceasedDateTime") for one in people):
        return Truth.NO, []
    met = [(f"who.{name}", one) for name, one in _results(criteria.who, chart, today, matcher)]
    met += [(f"not.{name}", ~one) for name, one in _results(criteria.without, chart, today, matcher)]
    result = Truth.all(one for _, one in met)
    return result, [name for name, one in met if one is Truth.UNKNOWN and result is Truth.UNKNOWN]


def report_gaps(criteria: Criteria, matcher: terminology.Matcher) -> None:
    """Tell the user about the terms that screening cannot evaluate in full."""
    matcher.report_gaps((*criteria.who.terms, *criteria.without.terms))
    report_sensitive_terms(criteria, matcher.tables)


def report_sensitive_terms(criteria: Criteria, tables: terminology.Tables) -> None:
    """Tell the user about the terms that ask about records that screening never reads."""
    for _, terms, kinds in (*_searches(criteria.who), *_searches(criteria.without)):
        sensitive_terms.report(terms, kinds, tables)


def _searches(group: Group) -> list[tuple[str, Sequence[str], tuple[str, ...]]]:
    """Return each criterion's name, its terms, and the resource types in which to look for them."""
    searches: list[tuple[str, Sequence[str], tuple[str, ...]]] = [
        ("diagnoses", group.diagnoses, _DIAGNOSES),
        ("medicines", group.medicines, terminology.MEDICATIONS),
    ]
    for kinds in (_DIAGNOSES, terminology.MEDICATIONS):
        searches.append(
            ("history", [one for one in group.history if terminology.applies_to(one, kinds)], kinds)
        )
    return [search for search in searches if search[1]]


def _results(
    group: Group, chart: Sequence[Resource], today: date, matcher: terminology.Matcher
) -> Iterator[tuple[str, Truth]]:
    found: dict[str, Truth] = {}
    for name, terms, kinds in _searches(group):
        facts = terminology.facts_of(chart, kinds, matcher.tables, None if name == "history" else today)
        result = matcher.has(facts, terms) | found.get(name, Truth.NO)
        is_withheld = any(sensitive_terms.is_sensitive(term, kinds, matcher.tables) for term in terms)
        found[name] = result | Truth.UNKNOWN if is_withheld else result
    yield from found.items()
    people = [one for one in chart if one.get("resourceType") == "Patient"]
    if group.sex is not None:
        sexes = [one.get("gender") for one in people if one.get("gender") not in (None, "unknown")]
        is_missing = not sexes and group.sex == "unknown"
        yield "sex", Truth.YES if is_missing else _agreed([Truth.of(sex == group.sex) for sex in sexes])
    if group.age is not None:
        births = [str(one["birthDate"]) for one in people if one.get("birthDate")]
        yield "age", _agreed([_is_of_age(group.age, born, today) for born in births])
    for limits in group.measurements:
        newest = terminology.latest(chart, limits.code, matcher) or []
        yield f"measurements[{limits.code}]", _agreed([_is_within(limits, one) for one in newest])


def _is_of_age(age: Age, born: str, today: date) -> Truth:
    """Test both ends of a partial birth date."""
    try:
        ages = [age_in_years(one, today) for one in (born, dates.parse(born).last_day.isoformat())]
    except ValueError:
        return Truth.UNKNOWN
    return _agreed(
        [
            Truth.of(age.since <= one and (age.below is None or one < age.below))
            for one in ages
            if one is not None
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


def _agreed(results: Sequence[Truth]) -> Truth:
    """Return the result on which all sources agree. It is unknown if they differ or if there are none."""
    return results[0] if len(set(results)) == 1 else Truth.UNKNOWN
