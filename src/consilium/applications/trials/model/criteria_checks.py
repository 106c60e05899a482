"""Check new eligibility criteria for values that screening would not understand, and say how it reads them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.trials.errors import BAD_CRITERIA
from consilium.applications.trials.model import eligibility
from consilium.applications.trials.model.eligibility import Age, Criteria, Group, Limits
from consilium.formats import query_terms, terminology, text_files

_TYPES_BY_KEY: Final = {
    "diagnoses": ("Condition",),
    "medicines": terminology.MEDICATIONS,
    "history": ("Condition", *terminology.MEDICATIONS),
}


def read_file(raw: bytes) -> Criteria:
    """Parse a user's new file. Raises `trials.bad_criteria` if it is invalid or has a doubtful value. This blocks."""
    criteria = eligibility.read(raw)
    if doubts := doubts_of(criteria):
        raise BAD_CRITERIA("; ".join(doubts[:10]))
    return criteria


def convert(path: Path) -> dict[str, Any] | None:
    """Return the criteria in a file as they would be published, or None if the file has other content."""
    if "who" not in text_files.json_keys(path, eligibility.FILE_BYTES_MAX):
        return None
    return {"criteria": msgspec.to_builtins(read_file(path.read_bytes()))}


def doubts_of(criteria: Criteria) -> list[str]:
    """Return the doubtful values, each with its place. This call blocks."""
    return [
        f"{name}.{place}: {problem}"
        for name, group in (("who", criteria.who), ("not", criteria.without))
        for place, problem in _problems(group)
        if problem
    ]


def describe(criteria: Criteria) -> list[str]:
    """Return one line for each criterion."""
    return [
        f"{label}: {condition}"
        for label, group in (("Required", criteria.who), ("Excluded", criteria.without))
        for condition in _conditions(group)
    ]


def _problems(group: Group) -> Iterator[tuple[str, str]]:
    for key, resource_types in _TYPES_BY_KEY.items():
        for index, term in enumerate(getattr(group, key)):
            yield f"{key}[{index}]", query_terms.problem_of(term, resource_types)
    if group.age == Age():
        yield "age", "it needs `from` or `below`, because it would apply to every age"
    for index, limits in enumerate(group.measurements):
        yield f"measurements[{index}].code", query_terms.measurement_problem(limits.code)
        yield f"measurements[{index}].unit", query_terms.unit_problem(limits.unit)
        if not terminology.analyte_of(terminology.Matcher().concept_of(limits.code).codes):
            continue
        if not limits.unit:
            yield f"measurements[{index}].unit", "only a score has no unit"
        elif any(terminology.convert(1, limits.unit, unit) for unit in ("g", "mol")):
            yield f"measurements[{index}].unit", "this test needs a concentration, such as mg/dL or mmol/L"


def _conditions(group: Group) -> Iterator[str]:
    for key, resource_types in _TYPES_BY_KEY.items():
        if terms := [query_terms.describe(term, resource_types) for term in getattr(group, key)]:
            yield f"{'a history of' if key == 'history' else f'current {key}:'} {', or '.join(terms)}"
    if group.sex:
        yield f"the sex {group.sex}"
    if group.age:
        yield f"an age of {_range(group.age)} years"
    for limits in group.measurements:
        unit = terminology.ucum(limits.unit)
        yield f"a newest result of {_range(limits)} {unit} for {query_terms.describe(limits.code)}"


def _range(limits: Age | Limits) -> str:
    bounds = (("at least", limits.since), ("less than", limits.below))
    return " and ".join(f"{relation} {bound:g}" for relation, bound in bounds if bound is not None)
