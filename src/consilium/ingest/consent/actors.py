"""Convert between ledger identities and FHIR references such as `Organization/` followed by 32 hex digits."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.contracts.people.teams import TEAMS
from consilium.formats.fhir.values import references

KINDS: Final[Mapping[str, str]] = {
    identity.INSTITUTION: "Organization",
    identity.PATIENT: "Patient",
    identity.PRACTITIONER: "Practitioner",
    identity.APPLICATION: "Device",
    identity.GUEST: "RelatedPerson",
}
"""The FHIR resource type for each kind of identity."""
TEAM: Final = "CareTeam"

_LEDGER_REFERENCE: Final = re.compile(f"(?:{'|'.join((*KINDS.values(), TEAM))})/([0-9a-fA-F]{{32}})")


def identity_in(reference: str) -> bytes | None:
    """Return the identity or team id in a reference, or None."""
    match = _LEDGER_REFERENCE.fullmatch(reference)
    return None if match is None else bytes.fromhex(match[1])


def identities_in(resource: Mapping[str, Any]) -> dict[str, bytes]:
    """Map each reference in a resource that contains a ledger id to that id."""
    ids_by_reference = {reference: identity_in(reference) for reference in references(resource)}
    return {
        reference: ledger_id for reference, ledger_id in ids_by_reference.items() if ledger_id is not None
    }


async def reference_of_identity(session: Session, ledger_id: bytes) -> str:
    """Return the FHIR reference of an identity or team. Raises Refused `identity.unknown`."""
    if await session.state(TEAMS, ledger_id) is not None:
        return f"{TEAM}/{ledger_id.hex()}"
    return f"{KINDS.get((await session.identity_of(ledger_id)).kind, 'Device')}/{ledger_id.hex()}"
