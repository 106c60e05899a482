"""Finds a patient among those whom the institution imported, by a record number and by what else is known of them.

As an import does (`docs/guides/integrators/fhir.md`, "Whose record it is"): the number must fit, birth date, sex
and name must not speak
against it, and one of name and birth date must speak for it. Nobody is found by these alone, nor by a number alone: a
mistyped one is somebody else's.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from consilium.gateway.bulk.wards.members import KnownPatients, Person
from consilium.ingest.validation.demographics import differences, read_traits, something_agrees
from consilium.ingest.validation.patient_identifiers import says_who


def find_own(patient: Mapping[str, Any], known: KnownPatients, systems: Sequence[str]) -> bytes | None:
    """The account of a valid Patient; None where there is none, or not one alone for certain. `systems` are those of
    the institution's record numbers. It blocks for the disk."""
    said = says_who(patient, systems=systems)
    for numbers in (said.numbers, said.former):
        found = {
            one.identity: one for number in numbers for one in known.known_by(number.key) if one.identity
        }
        if found:
            sure = [identity for identity, person in found.items() if _is_sure(person, patient)]
            return sure[0] if len(found) == 1 and sure else None
    return None


def _is_sure(person: Person, patient: Mapping[str, Any]) -> bool:
    if person.traits is None:
        return False
    told = read_traits(patient, person.traits.salt)
    return not differences(person.traits, told) and something_agrees(person.traits, told)
