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
"""A function that returns the accounts, among those given, that are hidden from the requester."""


async def find_local(
    patient_resource: Mapping[str, Any],
    known_patients: KnownPatients,
    systems: Sequence[str],
    find_hidden: Hidden,
) -> bytes | None:
    """Return the account of a valid Patient, or None without exactly one certain match.

    `systems` are the institution's medical record number systems. A hidden account has no effect on the result.
    """
    identifiers = await asyncio.to_thread(says_who, patient_resource, systems=systems)
    for numbers in (identifiers.numbers, identifiers.former):
        people_by_account = await asyncio.to_thread(_people_with_numbers, known_patients, numbers)
        if visible_accounts := people_by_account.keys() - await find_hidden(people_by_account.keys()):
            account = visible_accounts.pop()
            is_certain = not visible_accounts and await asyncio.to_thread(
                _is_certain_match, people_by_account[account], patient_resource
            )
            return account if is_certain else None
    return None


def _people_with_numbers(
    known_patients: KnownPatients, numbers: Sequence[RecordNumber]
) -> dict[bytes, Person]:
    return {
        person.identity: person
        for number in numbers
        for person in known_patients.known_by(number.key)
        if person.identity
    }


def _is_certain_match(person: Person, patient_resource: Mapping[str, Any]) -> bool:
    if person.traits is None:
        return False
    submitted_traits = read_traits(patient_resource, person.traits.salt)
    return not differences(person.traits, submitted_traits) and something_agrees(
        person.traits, submitted_traits
    )
