"""Foreign parties: other networks, their institutions and their practitioners, as local identities.

Each is a guest, so it has no implicit access and cannot act as a member. A network has no sponsor and sponsors its
institutions, which sponsor their practitioners. Suspending a network therefore ends the access of all its readers.

Only an application registers foreign parties, and only protocol version 6 lets a consent name them. Earlier state has
none, so earlier blocks replay unchanged.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.people import identity, teams
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import identity_of

_TAG: Final = Tag("consilium/foreign-party/1")


def local_id(sponsor: bytes | None, remote: bytes) -> bytes:
    """Derive a foreign party's local id. The other network cannot choose it, so it cannot impersonate anyone."""
    return identity_of(_placeholder_key(sponsor, remote))


def lineage(state: StateReader, who: bytes) -> tuple[bytes, ...]:
    """Return the ids of a foreign party and of its sponsors up to its network, or an empty tuple for any other id."""
    party_ids: list[bytes] = []
    while (party := identity.IDENTITIES.get(state, who)) is not None and party.kind == identity.GUEST:
        party_ids.append(who)
        if party.sponsor is None:
            return tuple(party_ids)
        who = party.sponsor
    return ()


def actors(state: StateReader, party_id: bytes) -> tuple[bytes, ...]:
    """Return the ids by which a consent may name a foreign party. No consent can name a whole network."""
    return lineage(state, party_id)[:-1]


def employer(state: StateReader, who: bytes) -> bytes | None:
    """Return a foreign practitioner's institution, or None for any other id."""
    return next(iter(actors(state, who)[1:]), None)


def activate(sponsor: bytes | None, remote: bytes, context: OperationContext) -> bytes:
    """Register or reinstate a foreign party, and return its local id. The caller must authorise this.

    Raises Refused `teams.id_taken` if a team has the id, because its members would inherit the party's consents.
    """
    key, party_id = _placeholder_key(sponsor, remote), local_id(sponsor, remote)
    stored_party = identity.IDENTITIES.get(context.state, party_id)
    if stored_party is None:
        if teams.TEAMS.get(context.state, party_id) is not None:
            raise Refused("teams.id_taken", party_id.hex())
        party = identity.Identity("guest", "active", sponsor, [key], key, None, [], context.time_ms)
        identity.IDENTITIES.put(context.state, party, party_id)
    elif stored_party.status != "active":
        identity.change_status(party_id, "active", [party_id], context)
    return party_id


def suspend(who: bytes, context: OperationContext) -> None:
    """Suspend a foreign party, and with it everyone whom it sponsors. The caller must authorise this."""
    identity.change_status(who, "suspended", [who], context)


def add_key(who: bytes, key: bytes, not_after: int, context: OperationContext) -> None:
    """Let a key sign for a foreign practitioner before `not_after`. Raises Refused `identity.key_taken`."""
    if identity.KEYS.get(context.state, key) is not None:
        raise Refused("identity.key_taken", key.hex())
    identity.KEYS.put(context.state, identity.KeyEntry(who, context.time_ms, None, not_after), key)


def _placeholder_key(sponsor_id: bytes | None, remote_id: bytes) -> bytes:
    """Return the hash that stands in for the first signing key of a party from another network. It is never registered
    as a key, so it cannot sign.
    """
    return _TAG.digest(codec.encode((sponsor_id, remote_id)))
