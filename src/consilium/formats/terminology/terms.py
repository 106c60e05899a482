"""Match the terms of a query or a criterion against a patient's facts, with a result of yes, no or unknown.

A term is `SYSTEM|CODE`, a code without its system, a range of codes, a name, or `valueset:NAME`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import Final, NamedTuple

from consilium.formats import strict
from consilium.formats.fhir import code_systems
from consilium.formats.fhir.code_systems import ATC, RXNORM, SNOMED
from consilium.formats.terminology.codes import Code, Concept, match
from consilium.formats.terminology.tables import Tables
from consilium.formats.terminology.term_syntax import (
    FORMS,
    alternatives,
    codes_of,
    qualified,
    systems_of,
    value_set_name,
)
from consilium.formats.terminology.truth import Truth

_CACHED_MATCHES: Final = 200_000
_NAMES_INGREDIENTS: Final = (ATC, RXNORM, SNOMED)
"""The systems whose displays name a medication's ingredients."""
_HAS_INGREDIENT_CODES: Final = (RXNORM, SNOMED)
"""The systems in which the form of a code does not show whether it is an ingredient or a product."""
_BEGINS_WITH_CODE: Final = re.compile(r"[A-Z][0-9]{2}\b|[0-9]{5}", re.IGNORECASE)
"""Detects a term, such as `J45 J46`, that was meant as codes and cannot be read as codes."""
_WORD: Final = re.compile(r"[^\W_]+")
_SEMANTIC_TAG: Final = re.compile(r" \((disorder|finding|procedure|product|substance)\)$")


class Fact(NamedTuple):
    """A diagnosis, medication or other concept in a patient's data.

    Attributes:
        certainty: Yes, or unknown if the resource is unconfirmed or has a modifier that is not understood.
        is_complete: False if a reference to a part of it led nowhere.
        ingredients: The medication's ingredients, if the chart or a drug table lists them.
        listed: The ingredients in a drug table's row, one by one. `ingredients` has them as a single concept.
    """

    concept: Concept
    certainty: Truth = Truth.YES
    is_medication: bool = False
    is_complete: bool = True
    ingredients: tuple[Concept, ...] = ()
    listed: tuple[Concept, ...] = ()

    @classmethod
    def of_text(cls, text: str) -> Fact:
        """Build a fact from a cell of a table, which holds a code without its system or a name."""
        return cls(Concept((Code("", text),)) if systems_of(text) else Concept((), (text,)))


class Matcher:
    """Matches terms with the help of an institution's tables, and caches the results."""

    def __init__(self, tables: Tables | None = None) -> None:
        self.tables = tables or Tables()
        self.matches = lru_cache(_CACHED_MATCHES)(self._matches)

    def has(self, facts: Iterable[Fact], terms: Iterable[str]) -> Truth:
        """Return yes, no or unknown for whether any of a patient's diagnoses, medications or other concepts (`facts`)
        matches any of the query terms.
        """
        terms = tuple(terms)
        return Truth.any(self.matches(fact, term) for fact in facts for term in terms)

    def missing_value_sets(self, terms: Iterable[str]) -> list[str]:
        """Return the names of the value sets that the terms use and that are not loaded."""
        names = dict.fromkeys(filter(None, map(value_set_name, terms)))
        return [name for name in names if self.tables.value_set(name) is None]

    def report_gaps(self, terms: Iterable[str]) -> None:
        """Tell the user about the terms that cannot be evaluated, or that may match less than intended."""
        terms = tuple(terms)
        for name in self.missing_value_sets(terms):
            strict.note(
                f"The value set {name} is not loaded, so its conditions are unknown: see `terminology load`."
            )
        codes_by_term = [codes_of(term) for term in terms if not value_set_name(term)]
        if any(code.system == SNOMED for term_codes in codes_by_term for code in term_codes):
            strict.note("A SNOMED CT code does not match its descendants. To include them, use a value set.")
        if not all(codes_by_term):
            strict.note("A name matches only the same words, and no synonym, brand or class. Prefer codes.")

    def concept_of(self, term: str, kinds: Collection[str] = ()) -> Concept:
        """Return the codes and names that a term covers in resources of these types, as far as the tables say."""
        if name := value_set_name(term.strip()):
            value_set = self.tables.value_set(name)
            pairs = (*value_set.codes, *value_set.subtrees) if value_set else ()
            codes, names = [Code.of(*pair) for pair in pairs], [value_set.name if value_set else name]
        else:
            codes = codes_of(term, kinds)
            names = [] if codes_of(term) else [term]
        drugs = [drug for code in codes if (drug := self.tables.drug([code]))]
        drugs += self.tables.products_of(codes)
        codes += [Code.of(ATC, atc_code) for drug in drugs for atc_code in drug.atc]
        names += [
            drug_name
            for drug in drugs
            for drug_name in (drug.name, *drug.ingredients)
            if drug_name and "|" not in drug_name
        ]
        return Concept(tuple(dict.fromkeys(codes)), tuple(dict.fromkeys(names)))

    def _matches(self, fact: Fact, term: str) -> Truth:
        is_match = Truth.any(self._matches_simple(fact, simple_term) for simple_term in alternatives(term))
        return fact.certainty & (is_match if fact.is_complete else is_match | Truth.UNKNOWN)

    def _matches_simple(self, fact: Fact, term: str) -> Truth:
        if name := value_set_name(term):
            return self._in_value_set(fact, name)
        if "|" in term or systems_of(term):
            return Truth.YES if _is_named(fact, term) else self._has_code(fact, term)
        return _has_name(fact, term)

    def _in_value_set(self, fact: Fact, name: str) -> Truth:
        value_set = self.tables.value_set(name)
        codes = [form for code in fact.concept.codes for form in qualified(code)]
        return Truth.UNKNOWN if value_set is None else value_set.contains(codes)

    def _has_code(self, fact: Fact, term: str) -> Truth:
        term_code = Code.parse(term)
        term_codes = qualified(term_code)
        standard_codes = [code for code in fact.concept.codes if code.system in FORMS]
        other_codes = [code for code in fact.concept.codes if code.system not in FORMS]
        results = {
            match(standard_codes, term_codes),
            *(_match_other_code(code, term_code, term) for code in other_codes),
        }
        if Truth.YES in results or any(code == Code.of(code.system, term) for code in standard_codes):
            return Truth.YES
        is_too_general = any(
            candidate_code.is_a(code) for code in standard_codes for candidate_code in term_codes
        )
        if Truth.NO not in results or is_too_general:
            return Truth.UNKNOWN
        if fact.is_medication and not all(
            self._is_other_drug(fact, candidate_code) for candidate_code in term_codes
        ):
            strict.note(
                f"The code {term} may be an ingredient or a brand of medications with other codes, so they are "
                "unknown. Load a drug table with ingredient codes, or use a value set: see `terminology load`."
            )
            return Truth.UNKNOWN
        return Truth.NO

    def _is_other_drug(self, fact: Fact, term_code: Code) -> bool:
        """Return whether a medication that lacks the term's code is certainly a different drug, and not a product,
        brand or ingredient of that code.
        """
        if term_code.system not in _HAS_INGREDIENT_CODES:
            return True
        product = None if self.tables.is_ingredient([term_code]) else self.tables.drug([term_code])
        if product is None:
            return bool(fact.ingredients) and all(
                any(code.system == term_code.system for code in ingredient.codes)
                for ingredient in fact.ingredients
            )
        if self.tables.is_ingredient(code for code in fact.concept.codes if code.system == term_code.system):
            product_ingredients = {
                Code.parse(ingredient) for ingredient in product.ingredients if "|" in ingredient
            }
            return bool(product_ingredients) and product_ingredients.isdisjoint(fact.concept.codes)
        fact_drug = self.tables.drug(fact.concept.codes)
        if fact_drug is None:
            return False
        return not {ingredient.casefold() for ingredient in fact_drug.ingredients} & {
            ingredient.casefold() for ingredient in product.ingredients
        }


def may_be_related(first: str, second: str) -> bool:
    """Return whether two terms may overlap, judging without a drug table: they may be synonyms, or one may be a part of
    the other.
    """
    if value_set_name(first) or value_set_name(second):
        return True
    first_codes, second_codes = codes_of(first), codes_of(second)
    if first_codes and second_codes:
        return match(first_codes, second_codes) is not Truth.NO
    return bool(first_codes or second_codes) or _words(first) == _words(second)


def _match_other_code(fact_code: Code, term_code: Code, term: str) -> Truth:
    """Return whether a patient's code matches a query term's code, for the case that a code system is missing or not
    well known.
    """
    if fact_code.system and term_code.system:
        return match([fact_code], [term_code])
    if fact_code.system in code_systems.STRUCTURED and fact_code.is_a(term_code):
        return Truth.YES
    fact_text, term_text = fact_code.code.upper(), term.rpartition("|")[2].strip().upper()
    shared_systems = systems_of(fact_text) & (
        {term_code.system} if term_code.system else systems_of(term_text)
    )
    if fact_text == term_text or fact_text.startswith(f"{term_text}."):
        return Truth.YES
    if fact_code.system or not shared_systems:
        return Truth.UNKNOWN
    # Without a system, only a dot or the form of an ATC code shows a hierarchy: J4510 may be an HCPCS code.
    results = {match([Code.of(system, fact_text)], [Code.of(system, term_text)]) for system in shared_systems}
    if Truth.YES in results:
        return Truth.YES if "." in fact_text + term_text or ATC in shared_systems else Truth.UNKNOWN
    return Truth.any(results)


def _words(text: str) -> str:
    return f" {' '.join(_WORD.findall(_SEMANTIC_TAG.sub('', text.casefold())))} "


def _is_named(fact: Fact, term: str) -> bool:
    term_words = _words(term)
    return bool(term_words.strip()) and any(_words(name) == term_words for name in fact.concept.names)


def _may_mean(fact: Fact, name: str, term: str) -> bool:
    """Return whether a name may be a rewording of a term, as `Diabetes mellitus type 2` is of `type 2 diabetes`."""
    name_words, term_words = _words(name).split(), _words(term).split()
    if not (name_words and term_words):
        return False
    if fact.is_medication and any(term_words[0] in word for word in name_words):
        return True  # `statin` is in `simvastatin`, and `warfarin sodium` may be written without the salt.
    return set(name_words) <= set(term_words) or set(term_words) <= set(name_words)


def _has_name(fact: Fact, term: str) -> Truth:
    """Match a name, or a code of a local system. A name that contains the term matches only for a medication."""
    codes, folded_term = fact.concept.codes, term.casefold()
    if _is_named(fact, term) or any(
        f"{code.code}.".casefold().startswith(f"{folded_term}.") for code in codes
    ):
        return Truth.YES
    if any(_words(term) in _words(name) for name in fact.concept.names):
        return Truth.YES if fact.is_medication else Truth.UNKNOWN
    if _BEGINS_WITH_CODE.match(term) or any(_may_mean(fact, name, term) for name in fact.concept.names):
        return Truth.UNKNOWN
    if fact.is_medication and not (
        fact.ingredients and all(ingredient.names for ingredient in fact.ingredients)
    ):
        is_generic = any(code.system in _NAMES_INGREDIENTS for code in codes)
        return Truth.NO if is_generic and fact.concept.names else Truth.UNKNOWN
    return Truth.NO if fact.concept.names else Truth.UNKNOWN
