"""Tell what kind of party an id belongs to, although a portal listener hides patients' identities from strangers."""

from __future__ import annotations

from typing import NamedTuple

from consilium.client.certified_state import StateSource
from consilium.contracts.people.identity import IDENTITIES, PATIENT, Kind
from consilium.ledger.errors import Refused


class Party(NamedTuple):
    """An identity's kind, and its sponsor if it has one that the caller may know."""

    kind: Kind
    sponsor: bytes | None


async def party_of(source: StateSource, party_id: bytes) -> Party | None:
    """Return a party's kind and sponsor, or None for an unknown id. Only a patient's entry can be refused."""
    try:
        raw, _ = await source.state(IDENTITIES.key(party_id))
    except Refused as refusal:
        if refusal.code != "portal.unauthorised":
            raise
        return Party(PATIENT, None)
    entry = None if raw is None else IDENTITIES.decode(raw)
    return None if entry is None else Party(entry.kind, entry.sponsor)
