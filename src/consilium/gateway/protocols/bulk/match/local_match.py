"""Match a patient among the institution's imported patients by medical record number and demographics.

The rules are those of an import: the number must match, no demographic field may conflict, and the name or birth date
must agree. Demographics alone are not enough. Nor is the number alone, because a mistyped number may belong to another
patient.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import repeat
from typing import Any

from consilium.formats.person_matching.check import check_identity
from consilium.gateway.protocols.bulk.wards.members import KnownPatients, Person
from consilium.ingest.validation.patient_identifiers import RecordNumber, says_who

Hidden = Callable[[Collection[bytes]], Awaitable[set[bytes]]]
"""A function that returns the accounts, among those given, that are hidden from the requester."""
Survivors = Callable[[Collection[bytes]], Awaitable[Mapping[bytes, bytes]]]
"""A function that maps each account to the one that survives its merges."""


async def find_local(
    patient_resource: Mapping[str, Any],
    known_patients: KnownPatients,
    systems: Sequence[str],
    find_hidden: Hidden,
    find_survivors: Survivors | None = None,
) -> bytes | None:
    """Return the account of a valid Patient, or None without exactly one certain match.

    `systems` are the institution's medical record number systems. A hidden account has no effect on the result.
    Merged accounts count as one patient, and the result is the surviving account.
    """
    identifiers = await asyncio.to_thread(says_who, patient_resource, systems=systems)
    for numbers in (identifiers.numbers, identifiers.former):
        people_by_account = await asyncio.to_thread(_people_with_numbers, known_patients, numbers)
        if visible_accounts := people_by_account.keys() - await find_hidden(people_by_account.keys()):
            survivors = (
                set((await find_survivors(visible_accounts)).values()) if find_survivors else visible_accounts
            )
            people = [people_by_account[account] for account in visible_accounts]
            is_certain = len(survivors) == 1 and await asyncio.to_thread(
                any, map(_is_certain_match, people, repeat(patient_resource))
            )
            return survivors.pop() if is_certain else None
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
    check = check_identity(person.traits, patient_resource)
    return check.has_evidence and not check.differing
