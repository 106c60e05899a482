"""Whom a Group or a List names: patients by their id on the ledger, or by the institution's record number.

A list names persons. One that describes them ("all women over 50") would need an index of everybody.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts, text
from consilium.ingest.validation.demographics import Traits
from consilium.ingest.validation.patient_identifiers import PatientKey, says_who
from consilium.ingest.validation.periods import interval
from consilium.ledger.errors import Refused

MEMBERS_MAX: Final = 5_000
"""Of one list."""
KINDS: Final = ("Group", "List")

_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}
_ID_CHARS: Final = 32


class Person(Protocol):
    """A patient as the institution knows them: the account's id, and what is compared of the person."""

    @property
    def identity(self) -> bytes:
        """On the ledger; empty where the account is not open yet."""
        ...

    @property
    def traits(self) -> Traits | None:
        """None where nothing is known of the person."""
        ...


class KnownPatients(Protocol):
    """Whom the institution imported. The node's intake journal knows it. It blocks for the disk."""

    def known_by(self, person: PatientKey) -> Sequence[Person]:
        """Whose accounts have this record number."""
        ...


class Nobody:
    """Implements `KnownPatients` for an institution that imported nobody."""

    def known_by(self, person: PatientKey) -> Sequence[Person]:
        """See `KnownPatients`."""
        return ()


def require_list(resource: Any, kind: str) -> None:
    """Raises Refused `gateway.bad_request` where a resource is no list of persons."""
    if not isinstance(resource, Mapping) or resource.get("resourceType") != kind:
        raise Refused("gateway.bad_request", f"the body is no {kind}")
    if kind == "Group" and (resource.get("type") != "person" or resource.get("actual") is not True):
        raise Refused("gateway.bad_request", "a Group has the type `person` here, and is `actual`")
    count = len(parts(resource.get("member"))) + len(parts(resource.get("entry")))
    if count > MEMBERS_MAX:
        raise Refused("gateway.bad_request", f"{count} members; a list has at most {MEMBERS_MAX}")


def members(
    resource: Mapping[str, Any], known: KnownPatients, systems: Sequence[str], now_ms: int
) -> list[bytes]:
    """The patients on a list, in its order, each once. Whoever is known to nobody here is left out. `systems` are those
    of the institution's record numbers. It blocks for the disk."""
    return list(named_members(resource, known, systems, now_ms))


def named_members(
    resource: Mapping[str, Any], known: KnownPatients, systems: Sequence[str], now_ms: int
) -> dict[bytes, str]:
    """As `members`, with what the list calls each: by `display`, else by the record number."""
    found: dict[bytes, str] = {}
    for reference in _references(resource, now_ms):
        numbers = (text(one.get("value")) for one in parts(reference.get("identifier")))
        called = text(reference.get("display")) or next(numbers, "")
        for identity in _identities(reference, known, systems):
            found[identity] = found.get(identity) or called
    return found


def _references(resource: Mapping[str, Any], now_ms: int) -> Iterator[Mapping[str, Any]]:
    for member in parts(resource.get("member")):
        if member.get("inactive") is not True and _stands(member.get("period"), now_ms):
            yield from parts(member.get("entity"))
    for entry in parts(resource.get("entry")):
        if entry.get("deleted") is not True:
            yield from parts(entry.get("item"))


def _stands(period: Any, now_ms: int) -> bool:
    """Whether a stay is not over. One that cannot be read counts: who may read the chart is decided all the same."""
    try:
        end_ms = interval(period).end_ms if isinstance(period, Mapping) else None
    except (ValueError, OverflowError, TypeError):
        return True
    return end_ms is None or end_ms > now_ms


def _identities(reference: Mapping[str, Any], known: KnownPatients, systems: Sequence[str]) -> list[bytes]:
    named = text(reference.get("reference")).rpartition("Patient/")
    if named[1] and (identity := _identity(named[2])) is not None:
        return [identity]
    for identifier in parts(reference.get("identifier")):
        system, value = text(identifier.get("system")), text(identifier.get("value"))
        if system == IDENTITY_SYSTEM:
            identity = _identity(value)
            return [] if identity is None else [identity]
        if system and value:
            # Whoever names a patient by a number here means a record number, whether or not its type says so.
            asked = {"identifier": [{"type": _MEDICAL_RECORD, "system": system, "value": value}]}
            keys = says_who(asked, systems=systems).keys
            found = {one.identity for key in keys for one in known.known_by(key)} - {b""}
            return sorted(found)
    return []


def _identity(written: str) -> bytes | None:
    try:
        return bytes.fromhex(written) if len(written) == _ID_CHARS else None
    except ValueError:
        return None
