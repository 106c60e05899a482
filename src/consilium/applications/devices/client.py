"""Client functions for the devices contract: operations, and queries for gateways, plans and alerts.

The device gateway calls these automatically. Plan and alert operations are dry-run before they are sent, because a
rejected transaction stays in the chain permanently.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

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


class KnownGateway(NamedTuple):
    """A gateway's id, its anchoring state and whether it is revoked."""

    id: bytes
    anchored: Gateway
    is_revoked: bool


# --- gateways -------------------------------------------------------------------------------------------------------


async def enrol(session: Session, gateway: Wallet) -> bytes:
    """Authorise a gateway to anchor for this institution with its own key, and return its id.

    `revoke` ends the authorisation from the next block.

    Args:
        gateway: The gateway's wallet.

    Returns:
        The gateway's id.

    Raises:
        Refused: as `records.enrol`.
    """
    return await records.enrol(session, "application", gateway)


async def revoke(session: Session, gateway: bytes) -> Committed:
    """Suspend a gateway that this institution enrolled.

    Args:
        gateway: The gateway's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.unknown`, `identity.not_the_sponsor`, `identity.status_unchanged`, and as
            `Session.submit`.
    """
    return await session.act("identity.suspend", identity.Suspend(gateway), certified=True)


async def anchor(session: Session, minutes: Anchor) -> Committed:
    """Submit the Merkle root of the data that a gateway received in a range of minutes.

    Args:
        minutes: The range of minutes and its Merkle root.

    Returns:
        The committed transaction.

    Raises:
        Refused: `devices.not_a_gateway`, `devices.anchored_already`, `devices.clock_ahead`, `devices.other_history`,
            and as `Session.submit`.
    """
    return await session.act("devices.anchor", minutes)


async def anchored(session: Session, gateway: bytes) -> Gateway | None:
    """Return the ledger's record of the minutes for which a device gateway has submitted Merkle roots, or None if it
    has submitted none.

    Args:
        gateway: The gateway's id.

    Returns:
        The state entry, or None.
    """
    return await session.state(contract.GATEWAYS, gateway)


async def gateways(session: Session, institution: bytes) -> list[KnownGateway]:
    """Return an institution's gateways in the order in which they first anchored.

    Args:
        institution: The institution's id.

    Returns:
        Each gateway's id, its anchoring state and whether it is suspended.
    """
    known_gateways = []
    async for event_entry in events_of(session.rpc, (contract.BEGAN.name,), institution):
        gateway_id = event_entry.event.subjects[-1]
        anchor_state = await session.state(contract.GATEWAYS, gateway_id)
        if anchor_state is not None:
            gateway_identity = await session.identity_of(gateway_id)
            known_gateways.append(KnownGateway(gateway_id, anchor_state, gateway_identity.status != "active"))
    return known_gateways


# --- plans and alerts -------------------------------------------------------------------------------------------------


async def plan(
    session: Session, plan: bytes, rules: bytes, responders: Sequence[bytes], minutes: int
) -> Committed:
    """Create, replace or end a monitoring plan.

    Args:
        plan: The plan's id.
        rules: The result of `contract.rules_digest`.
        responders: The ids of practitioners, teams or institutions, in escalation order. An empty list ends the
            plan.
        minutes: The minutes that each responder has. The last one's turn never ends.

    Returns:
        The committed transaction.

    Raises:
        Refused: `devices.not_yours`, `devices.id_taken`, `devices.bad_plan`, `devices.unknown_plan`, and as
            `Session.submit`.
    """
    return await _dry_run_and_submit(
        session, "devices.plan", contract.Plan(plan, rules, list(responders), minutes)
    )


async def flag(session: Session, look: bytes, plan: bytes) -> Committed:
    """Raise an alert under a plan. This does not guarantee that a responder is notified.

    Args:
        look: An unused id for the alert.
        plan: The plan's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `devices.unknown_plan`, `devices.not_yours`, `devices.id_taken`, and as `Session.submit`.
    """
    return await _dry_run_and_submit(session, "devices.flag", contract.Flag(look, plan))


async def answer(session: Session, look: bytes) -> Committed:
    """Acknowledge an alert as a responder to whom it has been assigned or escalated.

    Args:
        look: The alert's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `devices.unknown_look`, `devices.not_a_responder`, `devices.answered_already`,
            `devices.not_your_turn`, and as `Session.submit`.
    """
    return await _dry_run_and_submit(session, "devices.answer", contract.Answer(look))


async def close(session: Session, look: bytes) -> Committed:
    """Close an alert.

    Args:
        look: The alert's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `devices.unknown_look`, `devices.not_a_responder`, `devices.not_answered`, and as `Session.submit`.
    """
    return await _dry_run_and_submit(session, "devices.close", contract.Close(look))


async def plan_of(session: Session, plan: bytes) -> StandingPlan | None:
    """Return a plan's ledger entry, or None if it does not exist.

    Args:
        plan: The plan's id.

    Returns:
        The entry from certified state, or None.
    """
    return await session.state(contract.PLANS, plan)


async def looks(session: Session, looks: Sequence[bytes]) -> list[Look | None]:
    """Return each alert's ledger entry, or None if the alert is closed or was never raised.

    Args:
        looks: The alerts' ids.

    Returns:
        One entry or None for each id, in order.
    """
    return await session.states(contract.LOOKS, looks)


async def closing(session: Session, look: bytes) -> contract.Looked | None:
    """Return who acknowledged and closed an alert, or None if it is not closed.

    Args:
        look: The alert's id.

    Returns:
        The data of the closing event, or None.
    """
    async for event_entry in events_of(session.rpc, (contract.CLOSED.name,), look):
        return codec.decode(event_entry.event.data, contract.Looked, 1_024)
    return None


async def asked(session: Session, who: bytes, after: Cursor = BEFORE_ALL) -> tuple[list[bytes], Cursor]:
    """Return the alerts assigned to an identity after a stored position, and the position to store next.

    Args:
        who: The responder's id.
        after: The position from the previous call. The default is the start of the chain.

    Returns:
        The alerts' ids, and the position to pass as `after` next time.
    """
    cursor = EventCursor(session.rpc, (contract.FLAGGED.name,), who, after=after)
    alert_ids = [
        codec.decode(event_entry.event.data, contract.Looked, 1_024).look
        async for event_entry in cursor.read()
    ]
    return alert_ids, cursor.position


async def _dry_run_and_submit(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    operations = [registry.operation(operation_name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True)
