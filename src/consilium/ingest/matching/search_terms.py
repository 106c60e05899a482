"""Derive the terms under which the import journal indexes a patient for searches.

The index only proposes candidates. It keeps the terms of earlier versions, so a search must check each candidate's
current Patient resource.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

from consilium.formats.fhir.values import parts, text
from consilium.formats.text_search import folded
from consilium.ingest.matching.name_words import stored_words

TERMS_VERSION: Final = 3
"""Raise this number if the index gains terms or keys. The gateway then indexes every account again."""
TERMS_PER_RESOURCE_MAX: Final = 256
NAME_WORDS_MAX: Final = 64
NAME_PARTS: Final = {"family": "family", "given": "given", "name": "text"}
"""The index's fields for names, each with its element of a HumanName."""
MAIDEN_NAME: Final = "http://hl7.org/fhir/StructureDefinition/patient-mothersMaidenName"
_FIRST_WORD: Final = re.compile(r"[^\W_]+")
_ADDRESS_PARTS: Final = ("postalCode", "line", "city", "district", "state", "country", "text")


class Term(NamedTuple):
    """A normalised value of one field. Only an identifier has a `system`."""

    field: str
    value: str
    system: str = ""

    @property
    def is_prefix(self) -> bool:
        """Whether `prefix_term` made this term."""
        return self.field.endswith(" prefix")


def identifier_term(system: str, value: str) -> Term:
    """Return the term for an identifier. An empty argument matches any system or any value."""
    return Term("identifier", value.casefold(), system)


def number_term(number: str) -> Term:
    """Return the term for an identifier's value, without its case, punctuation and leading zeros."""
    return Term("number", "".join(filter(str.isalnum, folded(number))).lstrip("0"))


def word_term(word: str) -> Term:
    """Return the term for a whole word of any name, in a spelling from `name_words`."""
    return Term("word", word)


def prefix_term(field: str, prefix: str) -> Term:
    """Return the term for the beginning of a word in one of the `NAME_PARTS`."""
    return Term(f"{field} prefix", prefix)


def terms_of(patient: Mapping[str, Any]) -> set[Term]:
    """Return a valid Patient's terms."""
    terms = set(
        islice((term for term in _terms(patient) if term.value or term.system), TERMS_PER_RESOURCE_MAX)
    )
    numbers = [number_term(term.value) for term in terms if term.field == "identifier"]
    terms.update(term for term in numbers if term.value)
    for field, word in islice(_name_words(patient), NAME_WORDS_MAX):
        terms.add(word_term(word))
        terms.update(prefix_term(field, word[:length]) for length in range(1, len(word) + 1))
    return terms


def _name_words(patient: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each distinct word of a Patient's names with its field."""
    seen_words = set()
    for name in parts(patient.get("name")):
        for field, element_name in NAME_PARTS.items():
            element = name.get(element_name)
            strings = element if isinstance(element, list) else [element]
            for word in stored_words(" ".join(map(text, strings))):
                if (field, word) not in seen_words:
                    seen_words.add((field, word))
                    yield field, word


def _terms(patient: Mapping[str, Any]) -> Iterator[Term]:
    birth_date = text(patient.get("birthDate"))
    yield from (
        Term("birthdate", birth_date),
        Term("birthdate", birth_date[:4]),
        Term("gender", text(patient.get("gender"))),
    )
    for identifier in parts(patient.get("identifier")):
        system, value = text(identifier.get("system")), text(identifier.get("value"))
        yield from (identifier_term(system, value), identifier_term("", value), identifier_term(system, ""))
    for name in parts(patient.get("name")):
        for field, element_name in NAME_PARTS.items():
            yield from _string_terms(field, name.get(element_name))
    for contact in parts(patient.get("telecom")):
        yield Term("telecom", text(contact.get("value")).casefold())
    for extension in parts(patient.get("extension")):
        if extension.get("url") == MAIDEN_NAME:
            yield from _string_terms("maiden", extension.get("valueString"))
    for address in parts(patient.get("address")):
        for part in _ADDRESS_PARTS:
            yield from (Term("address", address_text) for address_text in _strings(address.get(part)))


def _string_terms(field: str, element: object) -> Iterator[Term]:
    """Yield each string and its first word, so that `Garcia` finds `García Lorca`."""
    for full_text in _strings(element):
        yield Term(field, full_text)
        if (first_word := _FIRST_WORD.match(full_text)) is not None:
            yield Term(field, first_word[0])


def _strings(element: object) -> list[str]:
    return [
        folded(string)
        for string in (element if isinstance(element, list) else [element])
        if isinstance(string, str)
    ]
