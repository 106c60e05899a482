"""What stands for somebody: the things whose ids an application keeps in a short list (`contracts.kernel.expiring`).

    held = await standing(session, contract.HELD, contract.SLIPS)

The list says which they are, so nobody searches. It costs one question for the list and one for each thing.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

from consilium.client.certified_state import CertifiedState
from consilium.client.session import Session
from consilium.contracts.kernel.expiring import ExpiringList
from consilium.contracts.kernel.operation import Slot
from consilium.ledger import codec
from consilium.ledger.state import StateReader

_W = TypeVar("_W", bound=codec.Wire)


@dataclass(frozen=True, slots=True)
class Standing(Generic[_W]):
    """A thing, its id, and until when it is listed (block time, exclusive)."""

    id: bytes
    until_ms: int
    thing: _W


async def standing(
    session: Session, listed: ExpiringList, things: Slot[_W], *key: bytes
) -> list[Standing[_W]]:
    """The things that stand now under this key of the list, oldest first; without a key, those of the session's
    identity. What is gone from state by now is left out."""
    time_ms = await session.tip_ms()
    owner = key or (session.identity,)

    def look(state: StateReader) -> list[Standing[_W]]:
        found = [(one, things.get(state, one.id)) for one in listed.standing(state, time_ms, *owner)]
        return [Standing(one.id, one.not_after, thing) for one, thing in found if thing is not None]

    return await CertifiedState(session.rpc).judge(look)
