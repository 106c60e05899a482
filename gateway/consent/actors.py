"""Whom a FHIR Consent names by the ledger's ids: `Organization/` and 32 digits, say, as exported consents do."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.contracts.people.teams import TEAMS

KINDS: Final[Mapping[str, str]] = {
    identity.INSTITUTION: "Organization",
    identity.PATIENT: "Patient",
    identity.PRACTITIONER: "Practitioner",
    identity.APPLICATION: "Device",
    identity.GUEST: "RelatedPerson",
}
"""What FHIR calls an identity."""
TEAM: Final = "CareTeam"

_NAMED: Final = re.compile(f"(?:{'|'.join((*KINDS.values(), TEAM))})/([0-9a-fA-F]{{32}})")


def references_in(value: Any) -> Iterator[str]:
    """All literal references in a resource."""
    if isinstance(value, dict):
        reference = value.get("reference")
        if isinstance(reference, str):
            yield reference
        value = list(value.values())
    if isinstance(value, list):
        for one in value:
            yield from references_in(one)


def identity_in(reference: str) -> bytes | None:
    """The identity or team that a reference names by its id, or None."""
    matched = _NAMED.fullmatch(reference)
    return None if matched is None else bytes.fromhex(matched[1])


def identities_in(resource: Mapping[str, Any]) -> dict[str, bytes]:
    """All that a resource names so, by reference."""
    found = {one: identity_in(one) for one in references_in(resource)}
    return {reference: one for reference, one in found.items() if one is not None}


async def called(session: Session, one: bytes) -> str:
    """An identity or team as a Consent names it. Raises Refused `identity.unknown`."""
    if await session.state(TEAMS, one) is not None:
        return f"{TEAM}/{one.hex()}"
    return f"{KINDS.get((await session.identity_of(one)).kind, 'Device')}/{one.hex()}"
