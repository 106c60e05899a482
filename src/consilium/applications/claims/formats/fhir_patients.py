"""Read the patient of a Claim or a Coverage, and decide whether both refer to the same person."""

from __future__ import annotations

import re
import unicodedata
from typing import Final, NamedTuple

from consilium.applications.claims.formats.fhir_resource import Resource, resource_in
from consilium.applications.claims.model.documents import Bill, Cover, Names, differ
from consilium.formats import Member
from consilium.ledger.api import Refused

TITLES: Final = frozenset({"dr", "miss", "mr", "mrs", "ms", "mx", "prof"})

_WORD: Final = re.compile(r"[^\W_]+")
_APOSTROPHES: Final = re.compile("['\N{RIGHT SINGLE QUOTATION MARK}]")


class NamedPatient(NamedTuple):
    """A patient's identifiers, names and birth date from a FHIR document. `birth_date` may be a year, a month or
    empty.
    """

    identifiers: Names
    names: tuple[str, ...] = ()
    birth_date: str = ""


def patient_of(document: Bill | Cover) -> str:
    """Return the patient's name, or else their identifier, or else an empty string."""
    return next(iter(named_patient(document).names), "") or (document.patient or ("",))[-1].rpartition("|")[2]


def is_same_patient(bill: Bill, cover: Cover) -> bool | None:
    """Return whether a claim is for the covered person, or None if the documents have no data to compare.

    Different birth dates always mean different people. Identifiers in a shared system take precedence over names,
    because names change.
    """
    return is_covered_person(named_patient(bill), cover)


def is_covered_person(billed_patient: NamedPatient, cover: Cover) -> bool | None:
    """Compare a person with a coverage's beneficiary, as `is_same_patient` does."""
    covered_patient = named_patient(cover)
    shorter, longer = sorted((billed_patient.birth_date, covered_patient.birth_date), key=len)
    if not longer.startswith(shorter) or differ(billed_patient.identifiers, covered_patient.identifiers):
        return False
    if any(":" in name for name in {*billed_patient.identifiers} & {*covered_patient.identifiers}):
        return True
    if billed_patient.names and covered_patient.names:
        return any(
            is_same_name(billed_name, covered_name)
            for billed_name in billed_patient.names
            for covered_name in covered_patient.names
        )
    return None


def patient_in(resource: Resource, element_name: str) -> NamedPatient:
    """Read the patient that an element refers to, with the Patient resource if the file has it."""
    reference = resource.elements[element_name]
    target = resource.followed(reference)
    birth_date = "" if target is None else target.elements["birthDate"].text()
    return NamedPatient(resource.referred(reference), names_of(resource, reference), birth_date)


def names_of(resource: Resource, reference: Member) -> tuple[str, ...]:
    """Return a Reference's display, and the names in the person's resource if the file has it."""
    names = [reference["display"].text()]
    if (target := resource.followed(reference)) is not None and target.entry.kind != "Organization":
        names += map(_full_name, target.elements["name"])
    return tuple(filter(None, names))


def named_patient(document: Bill | Cover) -> NamedPatient:
    """Return the identifiers, names and birth date that a claim or a coverage gives for its patient."""
    resource_type, element_name = (
        ("Claim", "patient") if isinstance(document, Bill) else ("Coverage", "beneficiary")
    )
    resource = resource_in(document.document, resource_type, document.names)
    if resource is None and resource_type == "Claim":
        resource = resource_in(document.document, "CoverageEligibilityRequest", document.names)
    try:
        return NamedPatient(document.patient) if resource is None else patient_in(resource, element_name)
    except Refused:
        return NamedPatient(document.patient)


def _full_name(name: Member) -> str:
    given_names = " ".join(given_name.text() for given_name in name["given"])
    return name["text"].text() or f"{given_names} {name['family'].text()}".strip()


def is_same_name(left_name: str, right_name: str) -> bool:
    """Return whether two personal names match: each word of the shorter must match a different word of the longer.

    The order of the words does not matter. An initial matches the word that it abbreviates, but other prefixes do not:
    Carl and Carla are two people.
    """
    shorter, longer = sorted((_words(left_name), _words(right_name)), key=len)
    for word in sorted(shorter, key=len, reverse=True):
        matching_words = [other_word for other_word in longer if other_word == word] or [
            other_word for other_word in longer if other_word == word[0] or other_word[0] == word
        ]
        if not matching_words:
            return False
        longer.remove(matching_words[0])
    return True


def _words(name: str) -> list[str]:
    letters = (
        character for character in unicodedata.normalize("NFKD", name) if not unicodedata.combining(character)
    )
    return [
        word
        for word in _WORD.findall(_APOSTROPHES.sub("", "".join(letters)).casefold())
        if word not in TITLES
    ]
