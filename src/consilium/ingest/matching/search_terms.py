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

TERMS_PER_RESOURCE_MAX: Final = 256
MAIDEN_NAME: Final = "http://hl7.org/fhir/StructureDefinition/patient-mothersMaidenName"
_FIRST_WORD: Final = re.compile(r"[^\W_]+")
_ADDRESS_PARTS: Final = ("postalCode", "line", "city", "district", "state", "country", "text")


class Term(NamedTuple):
    """A normalised value of one field. Only an identifier has a `system`."""

    field: str
    value: str
    system: str = ""


def identifier_term(system: str, value: str) -> Term:
    """Return the term for an identifier. An empty argument matches any system or any value."""
    return Term("identifier", value.casefold(), system)


def terms_of(patient: Mapping[str, Any]) -> set[Term]:
    """Return a valid Patient's terms."""
    return set(
        islice((term for term in _terms(patient) if term.value or term.system), TERMS_PER_RESOURCE_MAX)
    )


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
        yield from _string_terms("family", name.get("family"))
        yield from _string_terms("given", name.get("given"))
        yield from _string_terms("name", name.get("text"))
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
