"""Announce that an institution leaves the network, so that other members take over its compartments."""

from __future__ import annotations

from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.contracts.custody.resharing import Leave


async def announce_leaving(session: Session, *, leaving: bool = True) -> Committed:
    """Announce that the session's institution leaves. Its node must keep running until its compartments have moved.

    Args:
        session: The institution's session.
        leaving: False withdraws the announcement. Compartments that have already moved do not move back.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_an_institution`, `transaction.unknown_operation` before protocol version 5, and as
            `Session.submit`.
    """
    return await session.act("custody.leave", Leave(leaving), certified=True)
