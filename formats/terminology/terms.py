"""Match the terms of a query or a criterion against a patient's facts, with a result of yes, no or unknown.

A term is `SYSTEM|CODE`, a code without its system, a name, or `valueset:NAME`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple

from consilium.formats import strict
from consilium.formats.fhir import code_systems
from consilium.formats.fhir.code_systems import ATC, ICD_10, RXNORM, SNOMED
from consilium.formats.terminology.codes import GTIN, PZN, Code, Concept, match
from consilium.formats.terminology.tables import Tables
from consilium.formats.terminology.truth import Truth

VALUE_SET: Final = "valueset:"
_CACHED_MATCHES: Final = 200_000
_CACHED_TERMS: Final = 4_096
_FORMS: Final = {
    system: re.compile(form, re.IGNORECASE)
    for system, form in {
        ICD_10: r"[A-Z][0-9][0-9A-Z]?(\.?[0-9A-Z]{1,4})?",
        code_systems.ICD_9: r"([0-9]{3}|V[0-9]{2}|E[0-9]{3})(\.?[0-9]{1,2})?",
        ATC: r"[A-Z][0-9]{2}([A-Z]([A-Z]([0-9]{2})?)?)?",
        # The second and third digits from the right of a concept's identifier are 00 or 10.
        SNOMED: r"[1-9][0-9]{2,14}[01]0[0-9]",
        RXNORM: r"[0-9]{1,7}",
        code_systems.LOINC: r"[0-9]{1,6}-[0-9]",
        code_systems.NDC: r"[0-9]{4,5}-[0-9]{3,4}(-[0-9]{1,2})?|[0-9]{11}",
        code_systems.HCPCS: r"[A-Z0-9][0-9]{3}[0-9FTU]",
        code_systems.CVX: r"[0-9]{1,3}",
        GTIN: r"[0-9]{12,14}",
        PZN: r"[0-9]{8}",
    }.items()
}
_NAMES_INGREDIENTS: Final = (ATC, RXNORM, SNOMED)
"""The systems whose displays name a medication's ingredients."""
_WORD: Final = re.compile(r"[^\W_]+")
_SEMANTIC_TAG: Final = re.compile(r" \((disorder|finding|procedure|product|substance)\)$")


class Fact(NamedTuple):
    """A diagnosis, medication or other concept in a patient's data.

    Attributes:
        certainty: Yes, or unknown if the resource is unconfirmed or has a modifier that is not understood.
        is_complete: False if a reference to a part of it led nowhere.
        has_ingredients: Whether the chart or a drug table lists the medication's ingredients.
    """

    concept: Concept
    certainty: Truth = Truth.YES
    is_medication: bool = False
    is_complete: bool = True
    has_ingredients: bool = False

    @classmethod
    def of_text(cls, text: str) -> Fact:
        """Build a fact from a cell of a table, which holds a code without its system or a name."""
        return cls(Concept((Code("", text),)) if _systems_of(text) else Concept((), (text,)))


class Matcher:
    """Matches terms with the help of an institution's tables, and caches the results."""

    def __init__(self, tables: Tables | None = None) -> None:
        self.tables = tables or Tables()
        self.matches = lru_cache(_CACHED_MATCHES)(self._matches)

    def has(self, facts: Iterable[Fact], terms: Iterable[str]) -> Truth:
        """Return whether any fact matches any term."""
        terms = tuple(terms)
        return Truth.any(self.matches(fact, term) for fact in facts for term in terms)

    def missing_value_sets(self, terms: Iterable[str]) -> list[str]:
        """Return the names of the value sets that the terms use and that are not loaded."""
        names = dict.fromkeys(filter(None, map(_value_set_name, terms)))
        return [name for name in names if self.tables.value_set(name) is None]

    def report_gaps(self, terms: Iterable[str]) -> None:
        """Tell the user about each value set that the terms use and that is not loaded."""
        for name in self.missing_value_sets(terms):
            strict.note(
                f"The value set {name} is not loaded, so its conditions are unknown: see `terminology load`."
            )

    def _matches(self, fact: Fact, term: str) -> Truth:
        term = term.strip()
        if name := _value_set_name(term):
            found = self._in_value_set(fact, name)
        elif "|" in term or _systems_of(term):
            found = Truth.YES if _is_named(fact, term) else self._has_code(fact, term)
        else:
            found = _has_name(fact, term)
        return fact.certainty & (found if fact.is_complete else found | Truth.UNKNOWN)

    def _in_value_set(self, fact: Fact, name: str) -> Truth:
        value_set = self.tables.value_set(name)
        codes = [form for code in fact.concept.codes for form in _qualified(code)]
        return Truth.UNKNOWN if value_set is None else value_set.contains(codes)

    def _has_code(self, fact: Fact, term: str) -> Truth:
        wanted = Code.parse(term)
        candidates = _qualified(wanted)
        coded = [code for code in fact.concept.codes if code.system in _FORMS]
        others = [code for code in fact.concept.codes if code.system not in _FORMS]
        results = {match(coded, candidates), *(_other_code(code, wanted, term) for code in others)}
        if Truth.YES in results or any(code == Code.of(code.system, term) for code in coded):
            return Truth.YES
        if fact.is_medication and not fact.has_ingredients and self.tables.is_ingredient(candidates):
            return Truth.UNKNOWN
        if fact.is_medication and not fact.has_ingredients and Truth.NO in results:
            strict.note("Some medications are in no drug table, so only their own codes were compared.")
        is_too_general = any(one.is_a(code) for code in coded for one in candidates)
        return Truth.NO if Truth.NO in results and not is_too_general else Truth.UNKNOWN


def may_be_related(first: str, second: str) -> bool:
    """Return whether two terms may name the same thing, or one a part of the other, without a drug table."""
    if _value_set_name(first) or _value_set_name(second):
        return True
    mine, theirs = (_qualified(Code.parse(term)) for term in (first, second))
    if mine and theirs:
        return match(mine, theirs) is not Truth.NO
    return bool(mine or theirs) or _words(first) == _words(second)


def _value_set_name(term: str) -> str:
    return term[len(VALUE_SET) :].strip() if term.casefold().startswith(VALUE_SET) else ""


@lru_cache(_CACHED_TERMS)
def _systems_of(code: str) -> frozenset[str]:
    """Return the well-known systems in which a code of this form can occur."""
    return frozenset(system for system, form in _FORMS.items() if form.fullmatch(code))


def _qualified(code: Code) -> list[Code]:
    return [code] if code.system else [Code.of(system, code.code) for system in _systems_of(code.code)]


def _other_code(found: Code, wanted: Code, term: str) -> Truth:
    """Compare a code whose system is missing or not well known."""
    if found.system and wanted.system:
        return match([found], [wanted])
    if found.system in code_systems.STRUCTURED and found.is_a(wanted):
        return Truth.YES
    mine, theirs = found.code.upper(), term.rpartition("|")[2].strip().upper()
    shared = _systems_of(mine) & ({wanted.system} if wanted.system else _systems_of(theirs))
    if mine == theirs or mine.startswith(f"{theirs}."):
        return Truth.YES
    if found.system or not shared:
        return Truth.UNKNOWN
    # Without a system, only a dot or the form of an ATC code shows a hierarchy: J4510 may be an HCPCS code.
    results = {match([Code.of(system, mine)], [Code.of(system, theirs)]) for system in shared}
    if Truth.YES in results:
        return Truth.YES if "." in mine + theirs or ATC in shared else Truth.UNKNOWN
    return Truth.any(results)


def _words(text: str) -> str:
    return f" {' '.join(_WORD.findall(_SEMANTIC_TAG.sub('', text.casefold())))} "


def _is_named(fact: Fact, term: str) -> bool:
    wanted = _words(term)
    return bool(wanted.strip()) and any(_words(name) == wanted for name in fact.concept.names)


def _has_name(fact: Fact, term: str) -> Truth:
    """Match a name, or a code of a local system. A name that contains the term matches only for a medication."""
    codes, folded = fact.concept.codes, term.casefold()
    if _is_named(fact, term) or any(f"{code.code}.".casefold().startswith(f"{folded}.") for code in codes):
        return Truth.YES
    if any(_words(term) in _words(name) for name in fact.concept.names):
        return Truth.YES if fact.is_medication else Truth.UNKNOWN
    if fact.is_medication and not fact.has_ingredients:
        is_generic = any(code.system in _NAMES_INGREDIENTS for code in codes)
        return Truth.NO if is_generic and fact.concept.names else Truth.UNKNOWN
    return Truth.NO if fact.concept.names else Truth.UNKNOWN
