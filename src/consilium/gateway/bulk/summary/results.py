"""Render results and allergic reactions, as `web/clinical/results.ts` and `reactions.ts` do."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any, Final

from consilium.formats.fhir import display
from consilium.formats.fhir.display import concept_text, join, mapping, qualified, recorded_name, select
from consilium.formats.fhir.values import Resource, code, codings, parts, text
from consilium.gateway.bulk.summary.records import fold

SEVERE: Final = 3
"""The rank of a severe reaction. Anaphylaxis ranks one higher, whatever severity was recorded."""

_SEVERITIES: Final = {"": 1, "moderate": 2, "severe": SEVERE}
_ANAPHYLAXIS: Final = "39579001"
_UNREADABLE: Final = "a value that only the source shows"
_VALUES: Final[dict[str, Callable[[Any], str]]] = {
    "valueQuantity": display.quantity_text,
    "valueCodeableConcept": concept_text,
    "valueString": text,
    "valueBoolean": lambda value: {True: "yes", False: "no"}[value] if isinstance(value, bool) else "",
    "valueInteger": display.number_text,
    "valueRange": display.range_text,
    "valueRatio": display.ratio_text,
    "valueTime": display.time_text,
    "valueDateTime": display.date_text,
    "valuePeriod": display.period_text,
    "valueSampledData": lambda _: "sampled data, which only the source shows",
}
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


def value_text(holder: Resource) -> str:
    """Format the value[x] of an observation or component, or the reason for its absence."""
    name = next((name for name in holder if name.startswith("value") and holder[name] is not None), "")
    reason = concept_text(holder.get("dataAbsentReason"))
    if not name or (name == "valueQuantity" and mapping(holder[name]).get("value") is None):
        return qualified("no value", reason) if name or reason else ""
    return _VALUES.get(name, text)(holder[name]) or _UNREADABLE


def reference_range_text(holder: Resource) -> str:
    """Format all reference ranges, each with the group to which it applies."""
    return join(map(_reference_range, parts(holder.get("referenceRange"))), "; ")


def flag_text(holder: Resource) -> str:
    """Format the recorded flags. If none says whether the result is normal, compare it with its reference range."""
    flags = sorted(map(_flag, select(holder, "interpretation")), key=lambda flag: _seriousness(flag[0]))
    derived = "" if any(flag in _DECISIVE_FLAGS for flag, _ in flags) else _derived_flag(holder)
    return join(dict.fromkeys([derived, *(name for _, name in flags)]))


def reactions(allergy: Resource) -> list[tuple[int, str]]:
    """Return the rank and text of each symptom of an allergy, the worst first."""
    found = []
    for reaction in parts(allergy.get("reaction")):
        severity = text(reaction.get("severity"))
        for symptom in select(reaction, "manifestation") or [reaction.get("description")]:
            name = concept_text(symptom)
            is_anaphylaxis = _ANAPHYLAXIS in code(symptom) or _names_anaphylaxis(name)
            found.append(
                (SEVERE + 1 if is_anaphylaxis else _SEVERITIES.get(severity, 0), qualified(name, severity))
            )
    return sorted(dict.fromkeys(found), key=lambda reaction: (-reaction[0], -len(reaction[1])))


def _names_anaphylaxis(name: str) -> bool:
    mentions = re.finditer(r"\b((no|not|non|without|keine?|ohne)[ -])?ana(ph|f)[iy]la", fold(name))
    return any(not mention[1] for mention in mentions)


def _seriousness(flag: str) -> float:
    """Return the position of a flag in the order from critical to normal."""
    order = [*_DECISIVE_FLAGS]
    return order.index(flag) if flag in order else order.index("UNE") + 0.5


def _is_normal_range(limits: Resource) -> bool:
    return not limits.get("type") or "normal" in code(limits["type"])


def _reference_range(limits: Resource) -> str:
    numbers, written, age = (
        display.range_text(limits),
        text(limits.get("text")),
        display.range_text(limits.get("age")),
    )
    unit = display.unit_text(limits.get("low") or limits.get("high"))
    adds_words = numbers and any(map(str.isalpha, written.replace(unit, "")))
    return qualified(
        numbers or written or (_UNREADABLE if limits.get("low") or limits.get("high") else ""),
        written if adds_words else "",
        "" if _is_normal_range(limits) else concept_text(limits["type"]),
        *map(concept_text, select(limits, "appliesTo")),
        age and f"Age {age}",
    )


def _flag(concept: Any) -> tuple[str, str]:
    standard = (
        text(coding.get("code"))
        for coding in codings(concept)
        if re.search(r"^$|ObservationInterpretation|v2[-/]0078|113883\.5\.83$", text(coding.get("system")))
    )
    # Of several codings and the text, the most serious wins. "Critical" next to "high" means "critically high".
    flags = [*standard, _FLAG_NAMES.get(fold(recorded_name(concept)), "")]
    flags += [flag * 2 for flag in flags if flag in ("H", "L") and "AA" in flags]
    flag = min(filter(None, flags), key=_seriousness, default="")
    if flag not in _FLAGS:
        return flag, concept_text(concept)
    written = text(mapping(concept).get("text"))
    is_restated = written == flag or fold(written) in (*_FLAG_NAMES, _FLAGS[flag])
    return flag, qualified(_FLAGS[flag], "" if is_restated else written)


def _derived_flag(holder: Resource) -> str:
    """Compare a value with its range. Different units, or a comparator that leaves it open, give no answer."""
    quantity = mapping(holder.get("valueQuantity")) or {"value": holder.get("valueInteger")}
    normal = list(filter(_is_normal_range, parts(holder.get("referenceRange"))))
    value, comparator = display.number(quantity.get("value")), text(quantity.get("comparator"))
    if value is None or len(normal) != 1 or normal[0].get("appliesTo") or normal[0].get("age"):
        return ""
    low, high = (_limit(mapping(normal[0].get(name)), quantity) for name in ("low", "high"))
    if high is not None and (
        value >= high if comparator == ">" else comparator in ("", ">=") and value > high
    ):
        return "above the reference range"
    if low is not None and (value <= low if comparator == "<" else comparator in ("", "<=") and value < low):
        return "below the reference range"
    return ""


def _limit(limit: Mapping[str, Any], quantity: Mapping[str, Any]) -> Decimal | None:
    unit, other = (item.get("code") or item.get("unit") for item in (limit, quantity))
    is_comparable = not unit or unit == other or display.unit_text(limit) == display.unit_text(quantity)
    return display.number(limit.get("value")) if is_comparable else None
