"""Resolve the members of a Group or List, given by ledger id or medical record number.

Lists must enumerate their members. A descriptive Group ("all women over 50") would need an index of all patients.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts, text
from consilium.ingest.validation.demographics import Traits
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
        """Return the patients with this medical record number key."""
        ...


class NoKnownPatients:
    """An empty `KnownPatients`."""

    def known_by(self, person: PatientKey) -> Sequence[Person]:
        """Return no patients."""
        return ()


def require_list(resource: Any, kind: str) -> None:
    """Raise Refused `gateway.bad_request` unless the resource enumerates people within the size limit."""
    if not isinstance(resource, Mapping) or resource.get("resourceType") != kind:
        raise Refused("gateway.bad_request", f"the body is not a {kind}")
    if kind == "Group" and (resource.get("type") != "person" or resource.get("actual") is not True):
        raise Refused("gateway.bad_request", "a Group must have the type `person` and be `actual`")
    count = len(parts(resource.get("member"))) + len(parts(resource.get("entry")))
    if count > MEMBERS_MAX:
        raise Refused("gateway.bad_request", f"{count} members; a list has at most {MEMBERS_MAX}")


def members(
    resource: Mapping[str, Any], known: KnownPatients, systems: Sequence[str], now_ms: int
) -> list[bytes]:
    """Return a list's distinct patients in order, skipping unknown ones. Blocks on disk I/O.

    `systems` are the institution's medical record number systems.
    """
    return list(named_members(resource, known, systems, now_ms))


def named_members(
    resource: Mapping[str, Any], known: KnownPatients, systems: Sequence[str], now_ms: int
) -> dict[bytes, str]:
    """Map a list's patients to their labels: `display`, or else the medical record number."""
    found: dict[bytes, str] = {}
    for reference in _references(resource, now_ms):
        numbers = (text(one.get("value")) for one in parts(reference.get("identifier")))
        called = text(reference.get("display")) or next(numbers, "")
        for identity in _identities(reference, known, systems):
            found[identity] = found.get(identity) or called
    return found


def _references(resource: Mapping[str, Any], now_ms: int) -> Iterator[Mapping[str, Any]]:
    for member in parts(resource.get("member")):
        if member.get("inactive") is not True and _is_current(member.get("period"), now_ms):
            yield from parts(member.get("entity"))
    for entry in parts(resource.get("entry")):
        if entry.get("deleted") is not True:
            yield from parts(entry.get("item"))


def _is_current(period: Any, now_ms: int) -> bool:
    """Return whether a membership period has not ended.

    An unreadable one counts, because access is checked separately.
    """
    try:
        end_ms = interval(period).end_ms if isinstance(period, Mapping) else None
    except (ValueError, OverflowError, TypeError):
        return True
    return end_ms is None or end_ms > now_ms


def accounts_of(resource: Mapping[str, Any], known: KnownPatients, systems: Sequence[str]) -> set[bytes]:
    """Return the accounts of all members, including former ones. This blocks."""
    listed = (member for field in MEMBER_FIELDS for member in resource.get(field) or ())
    return {account for member in listed if (account := subject_of(member, known, systems)[0]) is not None}


def without_members(
    resource: Mapping[str, Any], hidden: Container[bytes | None], known: KnownPatients, systems: Sequence[str]
) -> dict[str, Any]:
    """Return a list without the members who have one of the `hidden` accounts. This blocks."""
    kept = {
        field: [one for one in resource.get(field) or () if subject_of(one, known, systems)[0] not in hidden]
        for field in MEMBER_FIELDS
    }
    return {name: value for name, value in {**resource, **kept}.items() if value or name not in MEMBER_FIELDS}


def record_numbers(resource: Mapping[str, Any], systems: Sequence[str], now_ms: int) -> set[PatientKey]:
    """Return the keys of the record numbers by which a list names its current members."""
    return {keys[0] for one in _references(resource, now_ms) if (keys := _named_by(one, systems)[1])}


def subject_of(
    member: Any, known: KnownPatients, systems: Sequence[str]
) -> tuple[bytes | None, PatientKey | None]:
    """Return a member's account if exactly one matches, and the key of its record number if it has one. This blocks."""
    for element in parts(member):
        for reference in parts(element.get("entity") or element.get("item")):
            found, keys = _identities(reference, known, systems), _named_by(reference, systems)[1]
            return (found[0] if len(found) == 1 else None), next(iter(keys), None)
    return None, None


def _identities(reference: Mapping[str, Any], known: KnownPatients, systems: Sequence[str]) -> list[bytes]:
    identity, keys = _named_by(reference, systems)
    if identity is not None:
        return [identity]
    return sorted({one.identity for key in keys for one in known.known_by(key)} - {b""})


def _named_by(
    reference: Mapping[str, Any], systems: Sequence[str]
) -> tuple[bytes | None, Sequence[PatientKey]]:
    """Return the ledger id in a reference, or else the keys of its record number."""
    named = text(reference.get("reference")).rpartition("Patient/")
    if named[1] and (identity := _identity(named[2])) is not None:
        return identity, ()
    for identifier in parts(reference.get("identifier")):
        system, value = text(identifier.get("system")), text(identifier.get("value"))
        if system == IDENTITY_SYSTEM:
            return _identity(value), ()
        if system and value:
            # An identifier in a list is treated as a medical record number, whatever its type.
            asked = {"identifier": [{"type": _MEDICAL_RECORD, "system": system, "value": value}]}
            return None, list(says_who(asked, systems=systems).keys)
    return None, ()


def _identity(written: str) -> bytes | None:
    try:
        return bytes.fromhex(written) if len(written) == _ID_CHARS else None
    except ValueError:
        return None
