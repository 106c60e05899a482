"""Match a patient among the institution's imported patients by medical record number and demographics.

The rules are those of an import: the number must match, no demographic field may conflict, and the name or birth date
must agree. Demographics alone are not enough. Nor is the number alone, because a mistyped number may belong to another
patient.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any

from consilium.gateway.bulk.wards.members import KnownPatients, Person
from consilium.ingest.validation.demographics import differences, read_traits, something_agrees
from consilium.ingest.validation.patient_identifiers import RecordNumber, says_who

Hidden = Callable[[Collection[bytes]], Awaitable[set[bytes]]]
"""Returns those of the accounts that the requester may not find."""


async def find_own(
    patient: Mapping[str, Any], known: KnownPatients, systems: Sequence[str], hidden: Hidden
) -> bytes | None:
    """Return the account of a valid Patient, or None without exactly one certain match.

    `systems` are the institution's medical record number systems. A hidden account has no effect on the result.
    """
    said = await asyncio.to_thread(says_who, patient, systems=systems)
    for numbers in (said.numbers, said.former):
        people = await asyncio.to_thread(_with_numbers, known, numbers)
        if found := people.keys() - await hidden(people.keys()):
            account = found.pop()
            is_sure = not found and await asyncio.to_thread(_is_sure, people[account], patient)
            return account if is_sure else None
    return None


def _with_numbers(known: KnownPatients, numbers: Sequence[RecordNumber]) -> dict[bytes, Person]:
    return {one.identity: one for number in numbers for one in known.known_by(number.key) if one.identity}


def _is_sure(person: Person, patient: Mapping[str, Any]) -> bool:
    if person.traits is None:
        return False
    told = read_traits(patient, person.traits.salt)
    return not differences(person.traits, told) and something_agrees(person.traits, told)
