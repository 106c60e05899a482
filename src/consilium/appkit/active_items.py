"""Read the active state objects that an application indexes in an expiring list (`contracts.kernel.expiring`).

The list holds their ids, so no search is needed. A read costs one request for the list and one for each object.
"""

from __future__ import annotations

from dataclasses import dataclass

from consilium.client.certified_state import CertifiedState
from consilium.client.session import Session
from consilium.contracts.kernel.expiring import ExpiringList
from consilium.contracts.kernel.operation import Slot
from consilium.ledger import codec
from consilium.ledger.state import StateReader


@dataclass(frozen=True, slots=True)
class Standing[W: codec.Wire]:
    """An active state object with its id and the block time (exclusive) at which it leaves the list."""

    id: bytes
    until_ms: int
    thing: W


async def standing[W: codec.Wire](
    session: Session, listed: ExpiringList, things: Slot[W], *key: bytes
) -> list[Standing[W]]:
    """Return the objects that are currently in an expiring list, oldest first, omitting those deleted from state.

    Args:
        session: The session to read with.
        listed: The expiring list of ids.
        things: The state slot that holds the objects.
        *key: The list's key. Defaults to the session's identity.
    """
    time_ms = await session.tip_ms()
    list_key = key or (session.identity,)

    def read_active(state: StateReader) -> list[Standing[W]]:
        pairs = [
            (list_entry, things.get(state, list_entry.id))
            for list_entry in listed.standing(state, time_ms, *list_key)
        ]
        return [
            Standing(list_entry.id, list_entry.not_after, state_object)
            for list_entry, state_object in pairs
            if state_object is not None
        ]

    return await CertifiedState(session.rpc).judge(read_active)
