"""Match a patient among the institution's imported patients by medical record number and demographics.

The rules are those of an import: the number must match, no demographic field may conflict, and the name or birth date
must agree. Demographics alone are not enough. Nor is the number alone, because a mistyped number may belong to another
patient.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from consilium.gateway.bulk.wards.members import KnownPatients, Person
from consilium.ingest.validation.demographics import differences, read_traits, something_agrees
from consilium.ingest.validation.patient_identifiers import says_who


def find_own(patient: Mapping[str, Any], known: KnownPatients, systems: Sequence[str]) -> bytes | None:
    """Return the account of a valid Patient, or None without exactly one certain match. Blocks on disk I/O.

    `systems` are the institution's medical record number systems.
    """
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
