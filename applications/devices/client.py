"""A function for each operation of devices; and what the ledger says of gateways, plans and looks.

`gateway` does all of it by itself, from a book. What the ledger would refuse is found before anything is sent: a
refused transaction stands in the chain for good."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, TypeVar

from consilium.applications.devices import contract
from consilium.applications.devices.contract import Anchor, Gateway, Look, StandingPlan
from consilium.client import (
    BEFORE_ALL,
    CertifiedState,
    Committed,
    Cursor,
    EventCursor,
    Session,
    Wallet,
    events_of,
    records,
    registry,
    rehearse,
)
from consilium.contracts.api import identity
from consilium.ledger.api import codec

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))
_W = TypeVar("_W", bound=codec.Wire)


class KnownGateway(NamedTuple):
    """A gateway, what it has anchored, and whether it may anchor more."""

    id: bytes
    anchored: Gateway
    is_revoked: bool


# --- gateways -------------------------------------------------------------------------------------------------------


async def enrol(session: Session, gateway: Wallet) -> bytes:
    """Let a gateway anchor for this institution, with a key of its own. Returns its id. Whoever suspends it (`revoke`)
    ends that from the next block on."""
    return await records.enrol(session, "application", gateway)


async def revoke(session: Session, gateway: bytes) -> Committed:
    """End what a gateway may do, as the institution that enrolled it."""
    return await session.act("identity.suspend", identity.Suspend(gateway), certified=True)


async def anchor(session: Session, minutes: Anchor) -> Committed:
    """Anchor what a gateway took in."""
    return await session.act("devices.anchor", minutes)


async def anchored(session: Session, gateway: bytes) -> Gateway | None:
    """What a gateway has anchored; None where that is nothing."""
    return await session.state(contract.GATEWAYS, gateway)


async def gateways(session: Session, institution: bytes) -> list[KnownGateway]:
    """All gateways of an institution that have anchored, the first one first."""
    found = []
    async for item in events_of(session.rpc, (contract.BEGAN.name,), institution):
        gateway = item.event.subjects[-1]
        known = await session.state(contract.GATEWAYS, gateway)
        if known is not None:
            who = await session.identity_of(gateway)
            found.append(KnownGateway(gateway, known, who.status != "active"))
    return found


# --- plans and looks ------------------------------------------------------------------------------------------------


async def plan(
    session: Session, plan: bytes, rules: bytes, responders: Sequence[bytes], minutes: int
) -> Committed:
    """Say who is asked in which order when something needs a look, and how long each has. Without responders the plan
    ends. `rules` is `contract.rules_digest`."""
    return await _act(session, "devices.plan", contract.Plan(plan, rules, list(responders), minutes))


async def flag(session: Session, look: bytes, plan: bytes) -> Committed:
    """Say that something needs a look. Nobody is promised to be woken by it."""
    return await _act(session, "devices.flag", contract.Flag(look, plan))


async def answer(session: Session, look: bytes) -> Committed:
    """Look at it now, as a responder whose turn has come."""
    return await _act(session, "devices.answer", contract.Answer(look))


async def close(session: Session, look: bytes) -> Committed:
    """Say that nobody needs to look at it any more."""
    return await _act(session, "devices.close", contract.Close(look))


async def plan_of(session: Session, plan: bytes) -> StandingPlan | None:
    """What the ledger says of a plan."""
    return await session.state(contract.PLANS, plan)


async def looks(session: Session, looks: Sequence[bytes]) -> list[Look | None]:
    """What the ledger says of some looks; None where one is closed, or was never flagged."""
    return await session.states(contract.LOOKS, looks)


async def closing(session: Session, look: bytes) -> contract.Looked | None:
    """Who has looked, and who closed it; None where it is not closed."""
    async for item in events_of(session.rpc, (contract.CLOSED.name,), look):
        return codec.decode(item.event.data, contract.Looked, 1_024)
    return None


async def asked(session: Session, who: bytes, after: Cursor = BEFORE_ALL) -> tuple[list[bytes], Cursor]:
    """Return the alerts assigned to an identity after a stored position, and the position to store next."""
    cursor = EventCursor(session.rpc, (contract.FLAGGED.name,), who, after=after)
    found = [codec.decode(item.event.data, contract.Looked, 1_024).look async for item in cursor.read()]
    return found, cursor.position


async def _act(session: Session, name: str, body: codec.Wire) -> Committed:
    operations = [registry.operation(name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True)
