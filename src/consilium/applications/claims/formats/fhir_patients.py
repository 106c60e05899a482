"""Read whom a Claim or Coverage is about, and compare the two patients."""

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
    """What a document says about its patient. `birth_date` may be a year, a month or empty."""

    identifiers: Names
    names: tuple[str, ...] = ()
    birth_date: str = ""


def patient_of(said: Bill | Cover) -> str:
    """Return the patient's name, or else their identifier, or else an empty string."""
    return next(iter(named_patient(said).names), "") or (said.patient or ("",))[-1].rpartition("|")[2]


def is_same_patient(bill: Bill, cover: Cover) -> bool | None:
    """Return whether a claim is about the covered person, or None if the documents have nothing to compare.

    A different birth date always decides. An identifier of a shared system comes next, because names change.
    """
    return is_covered_person(named_patient(bill), cover)


def is_covered_person(billed: NamedPatient, cover: Cover) -> bool | None:
    """Compare a person with a coverage's beneficiary, as `is_same_patient` does."""
    covered = named_patient(cover)
    shorter, longer = sorted((billed.birth_date, covered.birth_date), key=len)
    if not longer.startswith(shorter) or differ(billed.identifiers, covered.identifiers):
        return False
    if any(":" in name for name in {*billed.identifiers} & {*covered.identifiers}):
        return True
    if billed.names and covered.names:
        return any(is_same_name(one, other) for one in billed.names for other in covered.names)
    return None


def patient_in(resource: Resource, element: str) -> NamedPatient:
    """Read the patient that an element refers to, with the Patient resource if the file has it."""
    reference = resource.said[element]
    target = resource.followed(reference)
    birth_date = "" if target is None else target.said["birthDate"].text()
    return NamedPatient(resource.referred(reference), names_of(resource, reference), birth_date)


def names_of(resource: Resource, reference: Member) -> tuple[str, ...]:
    """Return a Reference's display, and the names in the person's resource if the file has it."""
    names = [reference["display"].text()]
    if (target := resource.followed(reference)) is not None and target.found.kind != "Organization":
        names += map(_full_name, target.said["name"])
    return tuple(filter(None, names))


def named_patient(said: Bill | Cover) -> NamedPatient:
    """Return what a claim or a coverage says about its patient."""
    kind, element = ("Claim", "patient") if isinstance(said, Bill) else ("Coverage", "beneficiary")
    resource = resource_in(said.document, kind, said.names)
    if resource is None and kind == "Claim":
        resource = resource_in(said.document, "CoverageEligibilityRequest", said.names)
    try:
        return NamedPatient(said.patient) if resource is None else patient_in(resource, element)
    except Refused:
        return NamedPatient(said.patient)


def _full_name(name: Member) -> str:
    given = " ".join(one.text() for one in name["given"])
    return name["text"].text() or f"{given} {name['family'].text()}".strip()


def is_same_name(one: str, other: str) -> bool:
    """Return whether each word of the shorter name matches its own word of the longer one, in any order.

    An initial matches the word that it abbreviates. Other prefixes do not: Carl and Carla are two people.
    """
    shorter, longer = sorted((_words(one), _words(other)), key=len)
    for word in sorted(shorter, key=len, reverse=True):
        fitting = [each for each in longer if each == word] or [
            each for each in longer if each == word[0] or each[0] == word
        ]
        if not fitting:
            return False
        longer.remove(fitting[0])
    return True


def _words(name: str) -> list[str]:
    letters = (one for one in unicodedata.normalize("NFKD", name) if not unicodedata.combining(one))
    return [
        one for one in _WORD.findall(_APOSTROPHES.sub("", "".join(letters)).casefold()) if one not in TITLES
    ]
