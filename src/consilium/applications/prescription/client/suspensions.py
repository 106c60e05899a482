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
    Cursor,
    Session,
    events_of,
    reading_private_data as reading,
)
from consilium.contracts.api import identity
from consilium.formats import strict
from consilium.ledger.api import EVENT_BYTES_MAX, codec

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
    changes = [
        (
            change.event.time_ms,
            codec.decode(change.event.data, identity.StatusChanged, EVENT_BYTES_MAX).status,
        )
        async for change in events_of(session.rpc, [identity.STATUS_CHANGED.name], text.doctor)
    ]
    if not changes:  # A node that started from a snapshot may lack the event.
        doctor = await status.known.judge(lambda state: identity.IDENTITIES.get(state, text.doctor))
        return None if doctor is None or doctor.status == "active" else "time-unknown"
    (first_change_ms, _), (last_change_ms, current_status) = changes[0], changes[-1]
    is_signed_after_return = (
        current_status == "active" and last_change_ms <= text.signed_ms <= status.state.acted_ms
    )
    if status.state.acted_ms < first_change_ms or is_signed_after_return:
        return None
    issued_ms = await _issue_time(session, status, text.signed_ms)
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


async def _issue_time(session: Session, status: SlipStatus, signed_ms: int) -> int | None:
    """Return the block time at which a slip was issued, or None if it cannot be found.

    The issue's event is indexed only by the issuer, so the search starts at the time that the doctor has stated.
    """
    first_key, issuer, kinds = status.slip.place(0), status.state.clinic, [contract.CHANGED.name]
    if status.place == first_key:
        return status.state.acted_ms
    moves = await session.rpc.events(BEFORE_ALL, 1, kinds, first_key)
    if not moves:
        return None
    start = await _position_before(session, issuer, signed_ms - CLOCK_SKEW_MS, moves[0].cursor.height)
    searched_count = 0
    async for change in events_of(session.rpc, kinds, issuer, start):
        if change.cursor >= moves[0].cursor or searched_count == SEARCHED_EVENTS_MAX:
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
