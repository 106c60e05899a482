"""Review a benefit plan before it is published: name its doubtful values, and describe what was understood.

A published plan cannot be changed, so `plan_terms.read` accepts doubtful values. Only `load` refuses them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from difflib import get_close_matches
from typing import Final, NamedTuple

from consilium.applications.claims.errors import BAD_PLAN
from consilium.applications.claims.model import code_patterns
from consilium.applications.claims.model.code_patterns import CodePattern
from consilium.applications.claims.model.plan_terms import Criterion, Plan, PlanFile, Service
from consilium.applications.claims.model.totals import in_words
from consilium.formats import as_utf8, attestation_problem, terminology

DOUBTS_SHOWN_MAX: Final = 10
_TYPO_SIMILARITY: Final = 0.85
_SHORT_SYSTEM_NAMES: Final = ("cpt", "cdt", "hcpcs", "icd10", "loinc", "ndc", "rxnorm", "snomed")
_NUMERIC_MODIFIER: Final = re.compile(r"2[2-7]|3[23]|47|5[0-9]|6[236]|7[346-9]|8[0-2]|9[0-35-79]")
"""Matches CPT's numeric modifiers. Two other digits after a code are usually the abbreviated end of a range."""


class LoadedPlan(NamedTuple):
    """A plan without doubtful values, and the content to publish."""

    plan: Plan
    content: bytes


def load(raw: bytes) -> LoadedPlan:
    """Read a plan that is about to be published. Raises Refused `claims.bad_plan`, naming each doubtful value."""
    plan_file = PlanFile(as_utf8(raw))
    if doubts := doubtful_values(plan_file):
        raise BAD_PLAN(". ".join(doubts[:DOUBTS_SHOWN_MAX]))
    return LoadedPlan(plan_file.plan, plan_file.standard_content())


def doubtful_values(plan_file: PlanFile) -> list[str]:
    """Return the place and the reason of each value that may not mean what its author intended."""
    doubts = [*plan_file.ambiguous_amounts, *_doubtful_codes(plan_file.plan), *_conflicts(plan_file.plan)]
    return [plan_file.locate(path, reason) for path, reason in doubts]


def corrected_values(plan_file: PlanFile) -> list[str]:
    """Name each range, list and modifier, which releases before 0.5.0 misread, with its present meaning."""
    if any(service.modifiers or service.places for service in plan_file.plan.services):
        return []  # Those releases could not publish this plan.
    messages = []
    for path, code in _codes_by_path(plan_file.plan).items():
        with suppress(ValueError):  # `doubtful_values` names a code that cannot be parsed.
            patterns = code_patterns.parse(code)
            if len(patterns) > 1 or patterns[0].last or patterns[0].modifiers:
                reason = (
                    f"this now means {', '.join(map(str, patterns))}. Releases before 0.5.0 read at most its first "
                    "code, so review any claims that they decided"
                )
                messages.append(plan_file.locate(path, reason))
    return messages


def describe(plan: Plan) -> list[str]:
    """Return a sentence on the plan's yearly terms, and one on each entry and criterion."""
    maximum, period = plan.patient_pays_at_most, plan.bill_within
    sentences = [
        f"From {plan.from_day}, the deductible is {in_words(plan.deductible, plan.currency)}, and the out-of-pocket "
        f"maximum is {'unlimited' if maximum is None else in_words(maximum, plan.currency)}. The plan year begins on "
        f"{plan.year_begins} (month and day). Claims are due within {period.months} months and {period.days} days."
    ]
    for service in plan.services:
        sentences.append(f"{service.title} ({_scope(service)}): {', '.join(_terms(service, plan.currency))}.")
        sentences += map(_describe_criterion, service.criteria)
    if any(service.modifiers or service.places for service in plan.services):
        sentences.append("Providers need this release to bill under a plan with `modifiers` or `places`.")
    return sentences


# --- doubts -----------------------------------------------------------------------------------------------------------


def _codes_by_path(plan: Plan) -> dict[str, str]:
    codes_by_path: dict[str, str] = {}
    for service_index, service in enumerate(plan.services):
        path = f".services[{service_index}]"
        codes_by_path |= {f"{path}.codes[{index}]": code for index, code in enumerate(service.codes)}
        for criterion_index, criterion in enumerate(service.criteria):
            criterion_path = f"{path}.criteria[{criterion_index}]"
            for index, code in enumerate(criterion.diagnoses):
                codes_by_path[f"{criterion_path}.diagnoses[{index}]"] = code
            for index, finding in enumerate(criterion.findings):
                codes_by_path[f"{criterion_path}.findings[{index}].code"] = finding.code
    return codes_by_path


def _doubtful_codes(plan: Plan) -> Iterator[tuple[str, str]]:
    for code_path, code in _codes_by_path(plan).items():
        try:
            for pattern in code_patterns.parse(code):
                _check_pattern(pattern)
        except ValueError as error:
            yield code_path, str(error)
    for index, service in enumerate(plan.services):
        for problem in filter(None, map(attestation_problem, service.evidence)):
            yield f".services[{index}].evidence", problem


def _check_pattern(pattern: CodePattern) -> None:
    """Raise ValueError if a pattern has a valid form, but is probably a slip that no claim would match."""
    system, first = pattern.system, pattern.first
    if system not in _SHORT_SYSTEM_NAMES and system.isalnum():
        anagrams = [name for name in _SHORT_SYSTEM_NAMES if sorted(name) == sorted(system)]
        for name in anagrams or get_close_matches(system, _SHORT_SYSTEM_NAMES, 1, _TYPO_SIMILARITY):
            raise ValueError(f"the code system {system} is unknown; did you mean {name}?")
    for modifier in sorted(pattern.modifiers):
        if modifier.isdecimal() and not _NUMERIC_MODIFIER.fullmatch(modifier):
            raise ValueError(
                f"{modifier} is not a CPT modifier; write a range in full, as in {first}-{first[:-2]}{modifier}, "
                "or put a local modifier in `modifiers`"
            )
    if system == terminology.ICD_10 and first.endswith("X") and not (pattern.is_prefix or pattern.last):
        raise ValueError("no billable ICD-10 code ends in X; write * for any ending, as in M54.5*")


def _conflicts(plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield the entries that claim the same line as another entry, without either being more specific."""
    indexes_by_key: dict[tuple[object, ...], int] = {}
    ranges_by_conditions: dict[tuple[object, ...], list[tuple[CodePattern, int]]] = {}
    for rule in plan.rules:
        pattern, conditions = rule.pattern, (rule.modifiers, rule.place)
        codes = None if pattern is None else pattern._replace(modifiers=frozenset())
        other_index = indexes_by_key.setdefault((codes, *conditions), rule.entry)
        if other_index != rule.entry:
            subject = "these services" if pattern is None else pattern
            yield (
                f".services[{rule.entry}]",
                f"services[{other_index}] already covers {subject}; keep one of the two",
            )
        if pattern is not None and pattern.last:
            ranges_by_conditions.setdefault((pattern.system, *conditions), []).append((pattern, rule.entry))
    for ranges in ranges_by_conditions.values():
        yield from _overlaps(ranges)


def _overlaps(ranges: Sequence[tuple[CodePattern, int]]) -> Iterator[tuple[str, str]]:
    """Yield each range that begins inside another entry's range and ends outside it."""
    enclosing_ranges: list[tuple[CodePattern, int]] = []
    for pattern, index in sorted(ranges, key=lambda entry: (entry[0].first, -entry[0].breadth)):
        while enclosing_ranges and not enclosing_ranges[-1][0].matches(f"{pattern.system}|{pattern.first}"):
            enclosing_ranges.pop()
        for other_pattern, other_index in enclosing_ranges[-1:]:
            if other_index != index and not other_pattern.matches(f"{pattern.system}|{pattern.last}"):
                yield f".services[{index}]", f"{pattern} overlaps {other_pattern}; shorten one of the ranges"
        enclosing_ranges.append((pattern, index))


# --- descriptions -----------------------------------------------------------------------------------------------------


def _codes(codes: Sequence[str]) -> str:
    return ", ".join(str(pattern) for code in codes for pattern in code_patterns.parse(code))


def _scope(service: Service) -> str:
    scope = _codes(service.codes) or "all other services"
    if service.modifiers:
        combinations = (
            " and ".join(sorted(code_patterns.parse_modifiers(text))) for text in service.modifiers
        )
        scope += f", only with modifier {' or '.join(combinations)}"
    if service.places:
        scope += f", only in place of service {' or '.join(map(code_patterns.place_name, service.places))}"
    return scope


def _terms(service: Service, currency: str) -> Iterator[str]:
    if not service.pays_percent:
        yield "not covered"
        return
    yield f"the plan pays {service.pays_percent}%"
    amounts = {
        "the price is {} a unit": service.price_per_unit,
        "the copayment is {} a unit": service.copay_per_unit,
        "the copayment is {} a line": service.copay_per_line,
    }
    yield from (text.format(in_words(amount, currency)) for text, amount in amounts.items() if amount)
    conditions = {
        "the deductible does not apply": service.before_deductible,
        f"{service.units_a_year} units a year are covered": service.units_a_year,
        f"services must be {service.once_in_days} days apart": service.once_in_days,
        "prior authorisation is required": service.authorisation,
        f"the evidence must be {' or '.join(service.evidence)}": service.evidence,
    }
    yield from (text for text, applies in conditions.items() if applies)


def _describe_criterion(criterion: Criterion) -> str:
    requirements = [f"a diagnosis among {_codes(criterion.diagnoses)}"]
    if limits := _limits(criterion.age_min, criterion.age_max):
        requirements.append(f"an age of {limits}")
    for finding in criterion.findings:
        value = (
            f" of {limits} {finding.unit}".rstrip() if (limits := _limits(finding.min, finding.max)) else ""
        )
        age = f" from the last {finding.within_days} days" if finding.within_days else ""
        requirements.append(f"the finding {_codes([finding.code])}{value}{age}")
    return (
        f"The rule {criterion.rule} authorises up to {criterion.units_max} units for {criterion.valid_days} days. "
        f"It needs {'; '.join(requirements)}."
    )


def _limits(low: object, high: object) -> str:
    limits = (("at least", low), ("at most", high))
    return " and ".join(f"{words} {limit}" for words, limit in limits if limit is not None)
