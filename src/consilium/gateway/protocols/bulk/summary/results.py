"""Render results and allergic reactions, as `web/clinical/results.ts` and `reactions.ts` do."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from consilium.formats.clinical.records import fold
from consilium.formats.fhir import display
from consilium.formats.fhir.display import concept_text, join, mapping, qualified, select
from consilium.formats.fhir.values import Resource, code, parts, text
from consilium.formats.results import flags
from consilium.formats.results.ranges import is_normal_range
from consilium.formats.results.ranking import NO_RULES, ResultRules, agreed_birth_date, measurements_of, rank

SEVERE: Final = 3
"""The rank of a severe reaction. Anaphylaxis ranks one higher, whatever severity was recorded."""

_SEVERITIES: Final = {"": 1, "moderate": 2, "severe": SEVERE}
_ANAPHYLAXIS: Final = "39579001"
_UNREADABLE: Final = "a value that only the source shows"
_ORDINARY_CONDITIONS: Final = frozenset({"CFU", "COOL", "FROZ", "LIVE", "ROOM"})
"""The conditions of a specimen (HL7 table 0493) that cast no doubt on its results."""
_COMPARISONS: Final = {
    "above-range": "above the reference range",
    "below-range": "below the reference range",
    "above-limit": "critically high by this institution's limit",
    "below-limit": "critically low by this institution's limit",
    "not-comparable": "not comparable with this institution's critical limit",
}
_ranking: Final = ContextVar("ranking", default=(NO_RULES, ""))


def value_text(observation: Resource) -> str:
    """Format the value[x] of an observation or component, or the reason for its absence."""
    value_field = next(
        (name for name in observation if name.startswith("value") and observation[name] is not None), ""
    )
    reason = concept_text(observation.get("dataAbsentReason"))
    if not value_field or (
        value_field == "valueQuantity" and mapping(observation[value_field]).get("value") is None
    ):
        return qualified("no value", reason) if value_field or reason else ""
    if value_field == "valueSampledData":
        return "sampled data, which only the source shows"
    return display.value_text(value_field, observation[value_field]) or _UNREADABLE


def specimen_text(specimen: Resource | None) -> str:
    """Return the conditions of a specimen that may affect its results, such as haemolysis."""
    conditions = select(specimen, "condition")
    names = [
        concept_text(condition) for condition in conditions if not code(condition) & _ORDINARY_CONDITIONS
    ]
    return join(names) or ("unsatisfactory" if mapping(specimen).get("status") == "unsatisfactory" else "")


def reference_range_text(observation: Resource) -> str:
    """Format all reference ranges, each with the group to which it applies."""
    return join(map(_reference_range, parts(observation.get("referenceRange"))), "; ")


@contextmanager
def ranked_by(rules: ResultRules, patients: Iterable[Resource]) -> Iterator[None]:
    """Make `flag_text` apply an institution's rules at the age that a chart's Patient resources agree on."""
    token = _ranking.set((rules, agreed_birth_date(text(patient.get("birthDate")) for patient in patients)))
    try:
        yield
    finally:
        _ranking.reset(token)


def flag_text(observation: Resource) -> str:
    """Format the recorded flags, after what the comparison with the limits or with the reference range has found."""
    rules, birth_date = _ranking.get()
    own_rank = rank(measurements_of(observation)[0], rules, birth_date)
    named_flags = [_named_flag(concept, rules) for concept in select(observation, "interpretation")]
    named_flags.sort(key=lambda named_flag: flags.seriousness(named_flag[0]))
    return join(dict.fromkeys([_COMPARISONS.get(own_rank.flag, ""), *(name for _, name in named_flags)]))


def reactions(allergy: Resource) -> list[tuple[int, str]]:
    """Return the rank and text of each symptom of an allergy, the worst first."""
    ranked_symptoms = []
    for reaction in parts(allergy.get("reaction")):
        severity = text(reaction.get("severity"))
        for symptom in select(reaction, "manifestation") or [reaction.get("description")]:
            name = concept_text(symptom)
            is_anaphylaxis = _ANAPHYLAXIS in code(symptom) or _names_anaphylaxis(name)
            ranked_symptoms.append(
                (SEVERE + 1 if is_anaphylaxis else _SEVERITIES.get(severity, 0), qualified(name, severity))
            )
    return sorted(dict.fromkeys(ranked_symptoms), key=lambda reaction: (-reaction[0], -len(reaction[1])))


def _names_anaphylaxis(name: str) -> bool:
    mentions = re.finditer(r"\b((no|not|non|without|keine?|ohne)[ -])?ana(ph|f)[iy]la", fold(name))
    return any(not mention[1] for mention in mentions)


def _reference_range(reference_range: Resource) -> str:
    numeric_text, free_text, age_text = (
        display.range_text(reference_range),
        text(reference_range.get("text")),
        display.range_text(reference_range.get("age")),
    )
    unit = display.unit_text(reference_range.get("low") or reference_range.get("high"))
    adds_words = numeric_text and any(map(str.isalpha, free_text.replace(unit, "")))
    return qualified(
        numeric_text
        or free_text
        or (_UNREADABLE if reference_range.get("low") or reference_range.get("high") else ""),
        free_text if adds_words else "",
        "" if is_normal_range(reference_range) else concept_text(reference_range["type"]),
        *map(concept_text, select(reference_range, "appliesTo")),
        age_text and f"Age {age_text}",
    )


def _named_flag(concept: Any, rules: ResultRules) -> tuple[str, str]:
    """Return a flag with its name, and with its sender's text if that says more."""
    if not (flag := flags.flag_of(concept, rules.own_flags)):
        return "", concept_text(concept)
    free_text = text(mapping(concept).get("text"))
    return flag, qualified(flags.NAMES[flag], "" if flags.only_names_flag(free_text, flag) else free_text)
