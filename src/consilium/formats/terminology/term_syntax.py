"""Parse the terms of queries and criteria: codes with or without a system, ranges, wildcards and value sets."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Final

from consilium.formats.fhir import code_systems
from consilium.formats.fhir.code_systems import ATC, ICD_9, ICD_10, NDC, RXNORM, SNOMED
from consilium.formats.terminology.codes import GTIN, PZN, Code, system_name

VALUE_SET: Final = "valueset:"
FORMS: Final = {
    system: re.compile(form, re.IGNORECASE)
    for system, form in {
        ICD_10: r"[A-Z][0-9]([0-9A-Z](\.?[0-9][0-9A-Z]{0,3}|\.[A-Z][0-9A-Z]{0,3}|[AX]([0-9X][0-9A-Z]{0,2})?)?)?",
        ICD_9: r"([0-9]{3}|V[0-9]{2}|E[0-9]{3})(\.?[0-9]{1,2})?",
        ATC: r"[ABCDGHJLMNPRSV](0[1-9]|1[0-6]|20)([A-Z]([A-Z]([0-9]{2})?)?)?",
        # The second and third digits from the right of a concept's identifier are 00 or 10.
        SNOMED: r"[1-9][0-9]{2,14}[01]0[0-9]",
        RXNORM: r"[0-9]{1,7}",
        code_systems.LOINC: r"[0-9]{1,6}-[0-9]",
        NDC: r"[0-9]{4,5}-[0-9]{3,4}(-[0-9]{1,2})?|[0-9]{11}",
        code_systems.HCPCS: r"[A-Z0-9][0-9]{3}[0-9FTU]",
        code_systems.CVX: r"[0-9]{1,3}",
        GTIN: r"[0-9]{12,14}",
        PZN: r"[0-9]{8}",
    }.items()
}
"""The regular expression that the codes of each well-known code system match."""

LITERAL: Final = "name:"
"""The prefix of a name that is only compared with the words of a record."""

_CACHED_TERMS: Final = 4_096
_DIAGNOSIS_SYSTEMS: Final = frozenset({ICD_9, ICD_10, code_systems.ICD_11, code_systems.ICPC})
_DRUG_SYSTEMS: Final = frozenset({ATC, RXNORM, NDC, GTIN, PZN})
_SYSTEM_PREFIX: Final = re.compile(r"(.*[^:\s])[:\s]+(\S+)")
_WILDCARD: Final = re.compile(
    r"([A-Z][0-9][0-9A-Z.]*?|[0-9]{3}[0-9.]*?)(?:\.?[*%]|\.-)|([A-Z0-9][0-9]{2}\.[0-9]*)X+", re.IGNORECASE
)
_RANGE: Final = re.compile(
    r"([A-Z][0-9]{2}(?:\.[0-9])?|[0-9]{3}) ?[-\u2013] ?([A-Z][0-9]{2}(?:\.[0-9])?|[0-9]{3})"
)
_LETTERED_CATEGORIES: Final = ("C4A", "C7A", "C7B", "D3A", "I1A", "I5A", "J4A", "M1A", "O9A", "Z3A")
"""The categories of ICD-10-CM that end in a letter."""


def value_set_name(term: str) -> str:
    """Return the name of the value set that a term refers to, or an empty string."""
    return term[len(VALUE_SET) :].strip() if term.casefold().startswith(VALUE_SET) else ""


@lru_cache(_CACHED_TERMS)
def systems_of(code: str) -> frozenset[str]:
    """Return the well-known code systems whose code pattern matches this code."""
    return frozenset(system for system, form in FORMS.items() if form.fullmatch(code))


def qualified(code: Code) -> list[Code]:
    """Return the code itself if it has a system. Otherwise return one copy of it for each well-known code system whose
    pattern it matches.
    """
    return [code] if code.system else [Code.of(system, code.code) for system in sorted(systems_of(code.code))]


@lru_cache(_CACHED_TERMS)
def alternatives(term: str) -> tuple[str, ...]:
    """Expand `E11.*`, `I20-I25`, `ICD-10: E11` and `E10, E11` to simple terms. Any other term stays as it is."""
    term = term.strip()
    if value_set_name(term):
        return (term,)
    if term.startswith(LITERAL):
        return (term.removeprefix(LITERAL).strip() or term,)
    parts = [_simple_codes(part.strip()) for part in re.split("[,;]", term) if part.strip()]
    return tuple(code for part in parts for code in part) if parts and all(parts) else (term,)


def codes_of(term: str, resource_types: Collection[str] = ()) -> list[Code]:
    """Return the codes that a query term may stand for. Codes from systems that these resource types cannot use are
    left out.
    """
    codes = [code for simple_term in alternatives(term) for code in qualified(Code.parse(simple_term))]
    foreign_system_sets = [_foreign_systems(resource_type) for resource_type in resource_types]
    return [
        code
        for code in codes
        if not foreign_system_sets or any(code.system not in systems for systems in foreign_system_sets)
    ]


def applies_to(term: str, kinds: Collection[str]) -> bool:
    """Return whether a query term can match resources of these types. For example, a drug code cannot match a
    diagnosis, and a diagnosis code cannot match a medication.
    """
    return bool(value_set_name(term) or codes_of(term, kinds)) or not codes_of(term)


def _foreign_systems(resource_type: str) -> frozenset[str]:
    if resource_type == "Condition":
        return _DRUG_SYSTEMS
    return _DIAGNOSIS_SYSTEMS if resource_type.startswith("Medication") else frozenset()


def _simple_codes(text: str) -> list[str]:
    """Return the codes that a text stands for, or an empty list if it is a name."""
    system, _, code = text.rpartition("|")
    prefix_match = None if system else _SYSTEM_PREFIX.fullmatch(text)
    if prefix_match and system_name(prefix_match[1]) in FORMS and any(map(str.isdecimal, prefix_match[2])):
        system, code = prefix_match.groups()
    code = code.strip()
    if wildcard_match := _WILDCARD.fullmatch(code):
        code = (wildcard_match[1] or wildcard_match[2]).rstrip(".")
    elif (range_match := _RANGE.fullmatch(code.upper())) and (codes := _icd_range(*range_match.groups())):
        system = system or (ICD_9 if code[0].isdecimal() else ICD_10)
        return [f"{system}|{range_code}" for range_code in codes]
    return [f"{system}|{code}"] if system else [code] if systems_of(code) else []


def _icd_range(first: str, last: str) -> list[str]:
    """Return the ICD codes from `first` to `last`: whole categories where possible, and otherwise subcategories."""
    if first.isdecimal() or last.isdecimal():
        is_numeric = first.isdecimal() and last.isdecimal()
        return [f"{number:03}" for number in range(int(first), int(last) + 1)] if is_numeric else []
    low, high = f"{first}.0"[:5], f"{last}.9"[:5]
    letters = map(chr, range(ord(first[0]), ord(last[0]) + 1))
    codes = []
    for category in (f"{letter}{number:02}" for letter in letters for number in range(100)):
        subcategories = [
            subcategory for digit in range(10) if low <= (subcategory := f"{category}.{digit}") <= high
        ]
        codes += [category] if len(subcategories) == 10 else subcategories
    # A lettered category belongs to the range if the range has all the categories that begin like it.
    return codes + [
        category
        for category in _LETTERED_CATEGORIES
        if {f"{category[:2]}0", f"{category[:2]}9"} <= set(codes)
    ]
