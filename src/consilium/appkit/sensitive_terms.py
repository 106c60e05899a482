"""Tell whether a query or a criterion asks about sensitive records, which research never reads.

The answer depends only on the term, so it reveals nothing about any patient.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final

from consilium.formats import strict
from consilium.formats.terminology import RXNORM, SNOMED, Concept, Matcher, Tables
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.classification.table import network_table
from consilium.ingest.classification.word_search import sensitive_words

_CACHED_TERMS: Final = 4_096
_ALWAYS_GENERAL: Final = frozenset({"AllergyIntolerance", "Immunization"})


@lru_cache(_CACHED_TERMS)
def is_sensitive(term: str, kinds: tuple[str, ...], tables: Tables) -> bool:
    """Return whether the classifier withholds some of the resources of these types that match a term."""
    if _ALWAYS_GENERAL.issuperset(kinds):
        return False
    concept = Matcher(tables).concept_of(term, kinds)
    # A study's terms are in lower case, and the classifier knows some abbreviations only in capitals.
    return is_sensitive_concept(concept) or any(sensitive_words(name.upper()) for name in concept.names)


def is_sensitive_concept(concept: Concept) -> bool:
    """Return whether the records of a test, procedure or medicine are sensitive because of its codes or names."""
    return any(network_table().has_sensitive_codes_under(*code) for code in concept.codes) or any(
        map(sensitive_words, concept.names)
    )


def categories_in(text: str) -> set[int]:
    """Return the sensitivity categories (`contracts.api.classes`) whose keywords occur in a text."""
    return set(sensitive_words(text))


def categories_of_resource(resource: Mapping[str, Any]) -> set[int]:
    """Return the sensitivity categories in which an import would file a FHIR resource."""
    return set(classify([SourcedResource(None, resource)])[0].classes)


def report(terms: Iterable[str], kinds: tuple[str, ...], tables: Tables) -> None:
    """Warn the user about each search term that covers sensitive records, because research never reads
    those records.
    """
    for term in terms:
        if is_sensitive(term, kinds, tables):
            strict.note(
                f"The term {term} covers sensitive records, which are never read from charts. It is unknown for "
                "every patient whose general records do not match it."
            )
        elif not _ALWAYS_GENERAL.issuperset(kinds) and _is_bare_code(term, kinds, tables):
            strict.note(
                "Sensitive records are never read from charts, and not every sensitive SNOMED CT or RxNorm code "
                "is known as one. If a code is sensitive, list its name too."
            )


def _is_bare_code(term: str, resource_types: tuple[str, ...], tables: Tables) -> bool:
    """Return whether a term has SNOMED CT or RxNorm codes but no names.

    The classifier judges such codes mostly by their display text.
    """
    codes, names = Matcher(tables).concept_of(term, resource_types)
    return not names and any(code.system in (RXNORM, SNOMED) for code in codes)
