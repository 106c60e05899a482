"""Check and describe the terms of new criteria and research questions, such as `J45`, `I20-I25` or `warfarin`.

Matching accepts any text as a name, so that published files keep working. A text such as `asthma or COPD` would then
match nobody, so a new file is refused for it.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from consilium.formats.decision_support.vocabulary import DrugClass, vocabulary, words
from consilium.formats.fhir import code_systems
from consilium.formats.terminology import ATC, CVX, HCPCS, LOINC, MEDICATIONS, Code, units
from consilium.formats.terminology.analytes import ANALYTES
from consilium.formats.terminology.term_syntax import (
    FORMS,
    LITERAL,
    VALUE_SET,
    alternatives,
    applies_to,
    codes_of,
    value_set_name,
)

_QUOTED_CHARS_MAX: Final = 60
_NAME_PROBLEMS: Final = {
    r"\b(?!B12\b)[A-Z]\d\d(?![A-Z]?\d)|\b\d{5}|\d-\d\b|^[\W\d]*$|\*": (
        "is not one code, range or name: write each code alone, as in J45, I20-I25 or SYSTEM|CODE"
    ),
    r"[,;]|\b(?:or|oder)\b": "may be a list: write each entry separately, or one name without a comma or `or`",
    r"[<>≤≥=]|^(?:no|not|without|history of)\b|\b(?:except|excluding|within|in the (?:last|past))\b"
    r"|\b(?:last|past|previous) \d": ("contains a condition, but a term can only be a code or a name"),
}


def problem_of(term: str, resource_types: Collection[str] = ()) -> str:
    """Return why a term about these resource types would not be understood, or an empty string."""
    reason = "" if value_set_name(term.strip()) else _reason(term.strip(), resource_types)
    return reason and f"{term[:_QUOTED_CHARS_MAX]!r} {reason}"


def measurement_problem(term: str) -> str:
    """Return why a term would not find a test's results, or an empty string.

    A name such as `HbA1c` would miss the results that a laboratory calls `Hemoglobin A1c`, so a test needs its code.
    """
    if term.startswith(LITERAL) and term.removeprefix(LITERAL).strip():
        return ""
    if (problem := problem_of(term, ("Observation",))) or value_set_name(term.strip()) or codes_of(term):
        return problem
    analyte = ANALYTES.get(term.strip().casefold())
    example = f" (such as {analyte.loinc.split()[0]})" if analyte else ""
    return (
        f"{term[:_QUOTED_CHARS_MAX]!r} is a name, which laboratories spell differently: write the test's LOINC "
        f"code{example}, a local code as SYSTEM|CODE, or `{LITERAL}` before the exact words"
    )


def unit_problem(unit: str) -> str:
    """Return why values cannot be converted to a unit, or an empty string. This call blocks."""
    is_known = not unit or units.is_known(unit)
    return (
        ""
        if is_known
        else f"{unit[:_QUOTED_CHARS_MAX]!r} is not a known unit: write its UCUM code, such as mg/dL"
    )


def describe(term: str, resource_types: Collection[str] = ()) -> str:
    """Say how a term is read."""
    if name := value_set_name(term.strip()):
        return f"the value set {name}"
    if not (codes := codes_of(term, resource_types)):
        return f'the exact words "{alternatives(term)[0]}"'
    systems = " or ".join(sorted({code.system for code in codes}))
    count = len(alternatives(term))
    return f"{term} ({f'{count} codes' if count > 1 else 'a code'} of {systems})"


def _reason(term: str, resource_types: Collection[str]) -> str:
    if term.casefold().startswith(VALUE_SET):
        return "names no value set"
    if not (codes := codes_of(term)):
        return _name_reason(term, resource_types)
    if reason := next(filter(None, (_code_reason(part) for part in alternatives(term) if "|" in part)), ""):
        return reason
    for part in alternatives(term):
        systems = {code.system for code in codes_of(part, resource_types)}
        is_diagnosis = set(resource_types) == {"Condition"}
        if not applies_to(part, resource_types) or (
            is_diagnosis and "|" not in part and systems <= {CVX, HCPCS, LOINC}
        ):
            known_systems = " or ".join(sorted({code.system for code in codes}))
            return f"is a code of {known_systems}, which these records lack: move it, or write SYSTEM|CODE"
    return ""


def _code_reason(text: str) -> str:
    system_text, _, code_text = (part.strip() for part in text.rpartition("|"))
    system = Code.parse(text).system
    if system in FORMS:
        is_valid = FORMS[system].fullmatch(code_text.rstrip("†!")) or (system == ATC and len(code_text) == 1)
        return (
            "" if is_valid else f"is not a code of {system}: write each code alone, without its description"
        )
    if not re.fullmatch(r"[^\s,;*|]+", code_text) or "|" in system_text:
        return "is not one code: write each code alone, as SYSTEM|CODE"
    if system not in code_systems.STRUCTURED and not re.search(
        "[:.]|^(?:icd|icpc|ops|cdt|local)", system_text.casefold()
    ):
        return "has an unknown code system: write its URL"
    return ""


def _name_reason(term: str, resource_types: Collection[str]) -> str:
    is_local_code = re.fullmatch(r"[A-Za-z]{2,}[\w.-]*", term)
    for pattern, reason in _NAME_PROBLEMS.items():
        if not is_local_code and re.search(pattern, term, re.IGNORECASE):
            return reason
    if not is_local_code and _joins_names(term, resource_types):
        return "may be a list: write each entry separately, or the code of the one thing that it names"
    entries = vocabulary().entries.get(words(term), ()) if set(resource_types) & set(MEDICATIONS) else ()
    if entries and all(isinstance(entry, DrugClass) for entry in entries):
        codes = ", ".join(
            sorted(code for entry in entries if isinstance(entry, DrugClass) for code in entry.atc)
        )
        example = f", such as {codes}" if codes else ""
        return (
            f"is a drug class, which a name does not match: write its ATC codes{example}, or use a value set"
        )
    return ""


def _joins_names(term: str, resource_types: Collection[str]) -> bool:
    """Return whether a term joins diagnoses or drugs, as `COPD/emphysema` and `warfarin and aspirin` do."""
    if "Condition" in resource_types and re.search(r"[^\W\d]{2} ?/ ?[^\W\d]{2}\D*$", term):
        return True
    if not set(resource_types) & set(MEDICATIONS) or words(term) in vocabulary().entries:
        return False
    names = re.split(r"[/&+]|\b(?:and|und)\b", term, flags=re.IGNORECASE)
    return len(names) > 1 and all(words(name) in vocabulary().entries for name in names)
