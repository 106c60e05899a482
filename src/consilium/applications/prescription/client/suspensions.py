"""Find out whether a prescription was issued while its prescriber was suspended.

The ledger does not know who prescribed, so only a reader of the encrypted text can check this. Leaving an employer is
recorded as a suspension too, so an earlier prescription stays valid. The block time of the slip's issue decides,
because the doctor chooses the time in the signed text.
"""

from __future__ import annotations

from typing import Final, Literal

from consilium.applications.prescription import contract
from consilium.applications.prescription.client.queries import SlipStatus
from consilium.applications.prescription.errors import PRESCRIBER_SUSPENDED, PRESCRIBER_UNCONFIRMED
from consilium.client import (
    BEFORE_ALL,
    CertifiedState,
    Cursor,
    Session,
    events_of,
    reading_private_data as reading,
)
from consilium.contracts.api import identity
from consilium.formats import strict
from consilium.ledger.api import EVENT_BYTES_MAX, Refused, codec

Suspension = Literal["at-issue", "time-unknown"]
"""The prescriber was suspended when the slip was issued, or the node cannot tell which of the two came first."""

SEARCHED_EVENTS_MAX: Final = 20_000
CLOCK_SKEW_MS: Final = 3_600_000
WARNINGS: Final[dict[Suspension, str]] = {
    "at-issue": "This prescription was issued while its prescriber was suspended. Do not dispense it.",
    "time-unknown": "The prescriber has been suspended or has left, and the ledger does not show whether this "
    "prescription is older. Ask the issuing institution before you dispense.",
}


async def check(session: Session, status: SlipStatus) -> Suspension | None:
    """Return how a suspension affects a decrypted prescription, or None if none does."""
    if (text := status.text) is None:
        return None
    changes = await _status_changes(session, text.doctor)
    if not changes:
        # The cached status may be seconds old, which is safe only if the node would have listed a newer change.
        certified_state = CertifiedState(session.rpc) if changes is None else status.known
        doctor = await certified_state.judge(lambda state: identity.IDENTITIES.get(state, text.doctor))
        return None if doctor is None or doctor.status == "active" else "time-unknown"
    first_change_ms, _ = changes[0]
    if status.state.acted_ms < first_change_ms:
        return None
    if status.place == status.slip.place(0):
        issued_ms: int | None = status.state.acted_ms
    else:
        moves = await session.rpc.events(BEFORE_ALL, 1, [contract.CHANGED.name], status.slip.place(0))
        if moves and moves[0].event.time_ms < first_change_ms:
            return None
        issued_ms = await _issue_time(session, status, text.signed_ms, moves[0].cursor) if moves else None
    if issued_ms is None:
        return "time-unknown"
    earlier_statuses = [new_status for change_ms, new_status in changes if change_ms <= issued_ms]
    return "at-issue" if earlier_statuses and earlier_statuses[-1] != "active" else None


async def warn(session: Session, status: SlipStatus) -> None:
    """Tell the reader of a prescription about a suspension that affects it."""
    if suspension := await check(session, status):
        strict.note(WARNINGS[suspension])


async def require_none(session: Session, status: SlipStatus, *, allows_unknown: bool) -> None:
    """Check that the prescriber was not suspended at the issue. With `allows_unknown`, a doubt is only a warning.

    Raises RefusedByReader `prescription.prescriber_suspended`, `prescription.prescriber_unconfirmed`.
    """
    suspension = await check(session, status)
    with reading():
        if suspension == "at-issue":
            raise PRESCRIBER_SUSPENDED()
        if suspension and not allows_unknown:
            raise PRESCRIBER_UNCONFIRMED()
    if suspension:
        strict.note(WARNINGS[suspension])


async def _status_changes(session: Session, doctor: bytes) -> list[tuple[int, str]] | None:
    """Return the times of a doctor's status changes, each with the new status.

    A node that started from a snapshot may lack them. A remote member, or a caller without the node's token, gets None.
    """
    try:
        changes = [change async for change in events_of(session.rpc, [identity.STATUS_CHANGED.name], doctor)]
    except Refused as refusal:
        if refusal.code != "portal.unauthorised":
            raise
        return None
    return [
        (
            change.event.time_ms,
            codec.decode(change.event.data, identity.StatusChanged, EVENT_BYTES_MAX).status,
        )
        for change in changes
    ]


async def _issue_time(session: Session, status: SlipStatus, signed_ms: int, first_move: Cursor) -> int | None:
    """Return the block time at which a slip was issued, or None if it cannot be found.

    The issue's event is indexed only by the issuer, so the search starts at the time that the doctor has stated. A
    second search starts earlier, because the doctor's clock may be fast.
    """
    first_key, issuer = status.slip.place(0), status.state.clinic
    for start_ms in (signed_ms, signed_ms - CLOCK_SKEW_MS):
        start = await _position_before(session, issuer, start_ms, first_move.height)
        searched_count = 0
        async for change in events_of(session.rpc, [contract.CHANGED.name], issuer, start):
            if change.cursor >= first_move or searched_count == SEARCHED_EVENTS_MAX:
                break
            if codec.decode(change.event.data, contract.Changed, EVENT_BYTES_MAX).place == first_key:
                return change.event.time_ms
            searched_count += 1
    return None


async def _position_before(session: Session, issuer: bytes, time_ms: int, max_height: int) -> Cursor:
    """Return the position before the issuer's first prescription event at or after a time, by binary search."""
    low, high = 0, max_height
    while low < high:
        middle = (low + high) // 2
        events = await session.rpc.events(Cursor(middle, -1), 1, [contract.CHANGED.name], issuer)
        if events and events[0].event.time_ms < time_ms:
            low = middle + 1
        else:
            high = middle
    return Cursor(low, -1)
