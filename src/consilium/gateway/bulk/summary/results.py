"""Render results and allergic reactions, as `web/clinical/results.ts` and `reactions.ts` do."""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

from consilium.formats.clinical.records import fold
from consilium.formats.fhir import display
from consilium.formats.fhir.display import concept_text, join, mapping, qualified, recorded_name, select
from consilium.formats.fhir.values import Resource, code, codings, parts, text

SEVERE: Final = 3
"""The rank of a severe reaction. Anaphylaxis ranks one higher, whatever severity was recorded."""

_SEVERITIES: Final = {"": 1, "moderate": 2, "severe": SEVERE}
_ANAPHYLAXIS: Final = "39579001"
_UNREADABLE: Final = "a value that only the source shows"
_NORMAL_RANGE_NAMES: Final = ("normal", "normal range", "reference range")
_NUMBER: Final = r"([-+]?[0-9]+(?:\.[0-9]+|,[0-9]{1,2})?)"
_RANGE_TEXT: Final = re.compile(
    rf"(?:{_NUMBER} *[-\u2013] *{_NUMBER}|(?:<=?|\u2264) *{_NUMBER}|(?:>=?|\u2265) *{_NUMBER}) *([^\s0-9.,]\S*)?"
)
"""A range such as `0.6-1.2`, `<5` or `>60 mL/min`. A comma before three digits is ambiguous, so it does not match."""
_ORDINARY_CONDITIONS: Final = frozenset({"CFU", "COOL", "FROZ", "LIVE", "ROOM"})
"""The conditions of a specimen (HL7 table 0493) that cast no doubt on its results."""
_DECISIVE_FLAGS: Final = {
    "HH": "critically high",
    "LL": "critically low",
    "AA": "critically abnormal",
    "H": "high",
    "L": "low",
    "A": "abnormal",
    "HU": "significantly high",
    "H>": "significantly high",
    "LU": "significantly low",
    "L<": "significantly low",
    "HX": "above the threshold",
    "LX": "below the threshold",
    "EX": "outside the threshold",
    ">": "above the measuring range",
    "<": "below the measuring range",
    "POS": "positive",
    "DET": "detected",
    "RR": "reactive",
    "WR": "weakly reactive",
    "R": "resistant",
    "NS": "not susceptible",
    "UNE": "unexpected",
    "N": "normal",
    "NEG": "negative",
    "ND": "not detected",
    "NR": "non-reactive",
    "S": "susceptible",
    "EXP": "expected",
}
"""The flags that say whether a result is normal, the most serious first."""
_FLAGS: Final = _DECISIVE_FLAGS | {
    "IND": "indeterminate",
    "E": "equivocal",
    "B": "better",
    "W": "worse",
    "I": "intermediate",
    "U": "significant increase",
    "D": "significant decrease",
    "CAR": "carrier",
    "SDD": "susceptible, depending on the dose",
    "IE": "insufficient evidence",
}
_FLAG_NAMES: Final = {
    **{name: flag for flag, name in _FLAGS.items() if flag in ("HH", "LL", "H", "L", "N", "A")},
    "critical": "AA",
    "panic": "AA",
    "critical high": "HH",
    "critical low": "LL",
    "hh": "HH",
    "ll": "LL",
    "h": "H",
    "l": "L",
    **dict.fromkeys(("aa", "crit", "kritisch"), "AA"),
    **dict.fromkeys(("high panic", "panic high", "kritisch hoch"), "HH"),
    **dict.fromkeys(("low panic", "panic low", "kritisch niedrig"), "LL"),
    **dict.fromkeys(("hi", "hoch", "erhoht"), "H"),
    **dict.fromkeys(("lo", "niedrig", "erniedrigt"), "L"),
    "abn": "A",
}
"""Flags that sources send as plain text."""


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


def flag_text(observation: Resource) -> str:
    """Format the recorded flags. If none says whether the result is normal, compare it with its reference range."""
    flags = sorted(map(_flag, select(observation, "interpretation")), key=lambda flag: _seriousness(flag[0]))
    derived_flag = "" if any(flag in _DECISIVE_FLAGS for flag, _ in flags) else _derived_flag(observation)
    return join(dict.fromkeys([derived_flag, *(name for _, name in flags)]))


def worst_flag(observation: Resource) -> str:
    """Return the most serious flag of a result, its components and the results that it contains.

    A value outside its reference range has `above-range` or `below-range`, unless its sender has judged it.
    The flag N does not count as a judgement, because a sender may set it by default and the inbox would fold the value.
    """
    flags = []
    for result in (observation, *parts(observation.get("contained"))):
        for measurement in (result, *parts(result.get("component"))):
            own_flags = [
                _flag(concept)[0] or min(code(concept), default="") or concept_text(concept)
                for concept in select(measurement, "interpretation")
            ]
            is_judged = any(flag in _DECISIVE_FLAGS and flag != "N" for flag in own_flags)
            if not is_judged and (derived_flag := _derived_flag(measurement)):
                own_flags.insert(0, f"{derived_flag.split()[0]}-range")
            # One normal component does not make the whole result normal.
            flags += [flag for flag in own_flags if measurement is observation or is_abnormal(flag)]
    return min(filter(None, flags), key=_seriousness, default="")


def is_abnormal(flag: str) -> bool:
    """Return whether a flag is present, and is not known to mean a normal result."""
    return bool(flag) and _seriousness(flag) < _seriousness("N")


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


def _seriousness(flag: str) -> float:
    """Return the position of a flag in the order from critical to normal."""
    order = [*_DECISIVE_FLAGS]
    return order.index(flag) if flag in order else order.index("UNE") + 0.5


def _is_normal_range(reference_range: Resource) -> bool:
    range_type = reference_range.get("type")
    return (
        not range_type
        or "normal" in code(range_type)
        or fold(recorded_name(range_type)) in _NORMAL_RANGE_NAMES
    )


def _with_limits(reference_range: Resource) -> Resource:
    """Return a range with the limits that its text states, if it has no others. HL7 v2 sends only a text."""
    match = _RANGE_TEXT.fullmatch(text(reference_range.get("text")).strip())
    if match is None or reference_range.get("low") or reference_range.get("high"):
        return reference_range
    low, high, below, above, unit = match.groups()
    return {
        name: {"value": Decimal(number.replace(",", ".")), "unit": unit}
        for name, number in (("low", low or above), ("high", high or below))
        if number
    }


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
        "" if _is_normal_range(reference_range) else concept_text(reference_range["type"]),
        *map(concept_text, select(reference_range, "appliesTo")),
        age_text and f"Age {age_text}",
    )


def _flag(concept: Any) -> tuple[str, str]:
    standard_codes = (
        text(coding.get("code"))
        for coding in codings(concept)
        if re.search(r"^$|ObservationInterpretation|v2[-/]0078|113883\.5\.83$", text(coding.get("system")))
    )
    # Of several codings and the text, the most serious wins. "Critical" next to "high" means "critically high".
    flags = [*standard_codes, _FLAG_NAMES.get(fold(recorded_name(concept)), "")]
    flags += [flag * 2 for flag in flags if flag in ("H", "L") and "AA" in flags]
    flag = min(filter(None, flags), key=_seriousness, default="")
    if flag not in _FLAGS:
        return flag, concept_text(concept)
    free_text = text(mapping(concept).get("text"))
    is_restated = free_text == flag or fold(free_text) in (*_FLAG_NAMES, _FLAGS[flag])
    return flag, qualified(_FLAGS[flag], "" if is_restated else free_text)


def _derived_flag(observation: Resource) -> str:
    """Compare a value with its reference range.

    Return an empty string if the units differ, or if a comparator makes the comparison inconclusive.
    """
    quantity = mapping(observation.get("valueQuantity")) or {"value": observation.get("valueInteger")}
    normal_ranges = list(filter(_is_normal_range, parts(observation.get("referenceRange"))))
    value, comparator = display.number(quantity.get("value")), text(quantity.get("comparator"))
    if (
        value is None
        or len(normal_ranges) != 1
        or normal_ranges[0].get("appliesTo")
        or normal_ranges[0].get("age")
    ):
        return ""
    limits = _with_limits(normal_ranges[0])
    low, high = (_limit(mapping(limits.get(name)), quantity) for name in ("low", "high"))
    if high is not None and (
        value >= high if comparator == ">" else comparator in ("", ">=") and value > high
    ):
        return "above the reference range"
    if low is not None and (value <= low if comparator == "<" else comparator in ("", "<=") and value < low):
        return "below the reference range"
    return ""


def _limit(limit: Mapping[str, Any], quantity: Mapping[str, Any]) -> Decimal | None:
    limit_unit, value_unit = (measure.get("code") or measure.get("unit") for measure in (limit, quantity))
    is_comparable = not limit_unit or limit_unit == value_unit or _unit_name(limit) == _unit_name(quantity)
    return display.number(limit.get("value")) if is_comparable else None


def _unit_name(quantity: Mapping[str, Any]) -> str:
    """Return a unit in one spelling, because laboratories write the litre as `l` or `L`."""
    return re.sub(r"l\b", "L", display.unit_text(quantity))
