"""Resolve the members of a Group or List, given by ledger id or medical record number.

Lists must enumerate their members. A descriptive Group ("all women over 50") would need an index of all patients.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts, text
from consilium.formats.person_matching.traits import Traits
from consilium.ingest.validation.patient_identifiers import PatientKey, says_who
from consilium.ingest.validation.periods import interval
from consilium.ledger.errors import Refused

MEMBERS_MAX: Final = 5_000
"""The maximum number of members in a list."""
KINDS: Final = ("Group", "List")
MEMBER_FIELDS: Final = ("member", "entry")

_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}
_ID_CHARS: Final = 32


class Person(Protocol):
    """An imported patient's account id and demographics."""

    @property
    def identity(self) -> bytes:
        """The ledger id, or empty if the patient is not enrolled yet."""
        ...

    @property
    def traits(self) -> Traits | None:
        """The demographics for matching, or None if unknown."""
        ...


class KnownPatients(Protocol):
    """A lookup of imported patients, implemented by the import journal. It blocks on disk I/O."""

    def known_by(self, person: PatientKey) -> Sequence[Person]:
        """Return the imported patients whose medical record number has this lookup key."""
        ...


class NoKnownPatients:
    """An empty `KnownPatients`."""

    def known_by(self, person: PatientKey) -> Sequence[Person]:
        """Return no patients."""
        return ()


def require_list(resource: Any, list_type: str) -> None:
    """Raise Refused `gateway.bad_request` unless the resource enumerates people within the size limit."""
    if not isinstance(resource, Mapping) or resource.get("resourceType") != list_type:
        raise Refused("gateway.bad_request", f"the body is not a {list_type}")
    if list_type == "Group" and (resource.get("type") != "person" or resource.get("actual") is not True):
        raise Refused("gateway.bad_request", "a Group must have the type `person` and be `actual`")
    count = len(parts(resource.get("member"))) + len(parts(resource.get("entry")))
    if count > MEMBERS_MAX:
        raise Refused("gateway.bad_request", f"{count} members; a list has at most {MEMBERS_MAX}")


def members(
    resource: Mapping[str, Any], known_patients: KnownPatients, systems: Sequence[str], now_ms: int
) -> list[bytes]:
    """Return a list's distinct patients in order, skipping unknown ones. Blocks on disk I/O.

    `systems` are the institution's medical record number systems.
    """
    return list(named_members(resource, known_patients, systems, now_ms))


def named_members(
    resource: Mapping[str, Any], known_patients: KnownPatients, systems: Sequence[str], now_ms: int
) -> dict[bytes, str]:
    """Map a list's patients to their labels: `display`, or else the medical record number."""
    labels_by_patient: dict[bytes, str] = {}
    for reference in _references(resource, now_ms):
        numbers = (text(identifier.get("value")) for identifier in parts(reference.get("identifier")))
        label = text(reference.get("display")) or next(numbers, "")
        for identity in _identities(reference, known_patients, systems):
            labels_by_patient[identity] = labels_by_patient.get(identity) or label
    return labels_by_patient


def _references(resource: Mapping[str, Any], now_ms: int) -> Iterator[Mapping[str, Any]]:
    for member in parts(resource.get("member")):
        if member.get("inactive") is not True and _is_current(member.get("period"), now_ms):
            yield from parts(member.get("entity"))
    for entry in parts(resource.get("entry")):
        if entry.get("deleted") is not True:
            yield from parts(entry.get("item"))


def _is_current(period: Any, now_ms: int) -> bool:
    """Return whether a membership period has not ended.

    A period that cannot be parsed counts as current. That is safe, because access is checked separately.
    """
    try:
        end_ms = interval(period).end_ms if isinstance(period, Mapping) else None
    except ValueError, OverflowError, TypeError:
        return True
    return end_ms is None or end_ms > now_ms


def accounts_of(
    resource: Mapping[str, Any], known_patients: KnownPatients, systems: Sequence[str]
) -> set[bytes]:
    """Return the accounts of all members, including former ones. This blocks."""
    all_members = (member for field in MEMBER_FIELDS for member in resource.get(field) or ())
    return {
        account
        for member in all_members
        if (account := subject_of(member, known_patients, systems)[0]) is not None
    }


def without_members(
    resource: Mapping[str, Any],
    hidden_accounts: Container[bytes | None],
    known_patients: KnownPatients,
    systems: Sequence[str],
) -> dict[str, Any]:
    """Return a list without the members whose account is in `hidden_accounts`. This blocks."""
    visible_members = {
        field: [
            member
            for member in resource.get(field) or ()
            if subject_of(member, known_patients, systems)[0] not in hidden_accounts
        ]
        for field in MEMBER_FIELDS
    }
    return {
        name: value
        for name, value in {**resource, **visible_members}.items()
        if value or name not in MEMBER_FIELDS
    }


def record_numbers(resource: Mapping[str, Any], systems: Sequence[str], now_ms: int) -> set[PatientKey]:
    """Return the keys of the record numbers by which a list names its current members."""
    return {
        keys[0]
        for reference in _references(resource, now_ms)
        if (keys := _parse_reference(reference, systems)[1])
    }


def subject_of(
    member: Any, known_patients: KnownPatients, systems: Sequence[str]
) -> tuple[bytes | None, PatientKey | None]:
    """Return a member's account if exactly one matches, and the key of its record number if it has one. This blocks."""
    for member_part in parts(member):
        for reference in parts(member_part.get("entity") or member_part.get("item")):
            accounts, keys = (
                _identities(reference, known_patients, systems),
                _parse_reference(reference, systems)[1],
            )
            return (accounts[0] if len(accounts) == 1 else None), next(iter(keys), None)
    return None, None


def _identities(
    reference: Mapping[str, Any], known_patients: KnownPatients, systems: Sequence[str]
) -> list[bytes]:
    identity, keys = _parse_reference(reference, systems)
    if identity is not None:
        return [identity]
    return sorted({person.identity for key in keys for person in known_patients.known_by(key)} - {b""})


def _parse_reference(
    reference: Mapping[str, Any], systems: Sequence[str]
) -> tuple[bytes | None, Sequence[PatientKey]]:
    """Return the ledger id in a reference, or else the keys of its record number."""
    reference_parts = text(reference.get("reference")).rpartition("Patient/")
    if reference_parts[1] and (identity := _identity(reference_parts[2])) is not None:
        return identity, ()
    for identifier in parts(reference.get("identifier")):
        system, value = text(identifier.get("system")), text(identifier.get("value"))
        if system == IDENTITY_SYSTEM:
            return _identity(value), ()
        if system and value:
            # An identifier in a list is treated as a medical record number, whatever its type.
            patient_resource = {"identifier": [{"type": _MEDICAL_RECORD, "system": system, "value": value}]}
            return None, list(says_who(patient_resource, systems=systems).keys)
    return None, ()


def _identity(hex_id: str) -> bytes | None:
    try:
        return bytes.fromhex(hex_id) if len(hex_id) == _ID_CHARS else None
    except ValueError:
        return None
