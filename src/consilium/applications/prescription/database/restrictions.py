"""The store of what prescribers' decisions require of prescriptions. The functions block."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.prescription.database.schema import BOOKMARKS, RESTRICTIONS
from consilium.database import DatabaseTransaction

Action = Literal["end", "suspend", "pause", "resume"]
"""`suspend` follows another institution's stop or change. Unlike `pause`, it is not lifted by `resume`."""

_BOOKMARK: Final = "corrections"
EARLIER_CORRECTIONS: Final = "earlier corrections"
"""The name of the bookmark in the saved slips, whose charts are searched once for orders that have already ended."""
_FINALITY: Final = {"end": 2, "suspend": 1, "pause": 0, "resume": 0}


class Restriction(msgspec.Struct, frozen=True):
    """What must happen to one prescription.

    Attributes:
        order: The result of `chart_entries.order_id`.
        is_pending: Whether the ledger or the chart may not show it yet.
        has_paused: Whether a pause has put the prescription on hold. No other hold is lifted automatically.
        order_holds_ms: When each record of the order was put on hold, if it still is. These holds are independent
            of `action`, except that a later `resume` overrules them.
        is_by_patient: Whether the patient or her representative asked for the `end`.
    """

    patient: bytes
    order: str
    action: Action
    decided_ms: int
    is_pending: bool = True
    has_paused: bool = False
    order_holds_ms: dict[str, int] = {}
    is_by_patient: bool = False

    @property
    def is_blocking(self) -> bool:
        """Whether a decision or the order's own status forbids dispensing."""
        return self.action != "resume" or max(self.order_holds_ms.values(), default=0) > self.decided_ms

    @property
    def is_temporary(self) -> bool:
        """Whether a hold that this restriction causes is lifted automatically."""
        return self.action in ("pause", "resume")


def request(transaction: DatabaseTransaction, restriction: Restriction) -> None:
    """Store a restriction, unless the prescription has a more final or a later one."""
    if (earlier := find(transaction, restriction.order)) is None:
        put(transaction, restriction)
    elif _precedence(restriction) > _precedence(earlier):
        put(
            transaction,
            replace(restriction, has_paused=earlier.has_paused, order_holds_ms=earlier.order_holds_ms),
        )


def request_order_hold(
    transaction: DatabaseTransaction, patient: bytes, order: str, source: str, held_ms: int | None
) -> None:
    """Store that one record of an order is on hold, or with None as `held_ms` that it is active again."""
    stored = find(transaction, order) or Restriction(patient, order, "resume", 0, is_pending=False)
    holds_ms = {name: time_ms for name, time_ms in stored.order_holds_ms.items() if name != source}
    if held_ms is not None:
        put(transaction, replace(stored, order_holds_ms=holds_ms | {source: held_ms}, is_pending=True))
    elif source in stored.order_holds_ms:
        is_pending = stored.is_pending or stored.action == "resume"
        put(transaction, replace(stored, order_holds_ms=holds_ms, is_pending=is_pending))


def find(transaction: DatabaseTransaction, order: str) -> Restriction | None:
    """Return a prescription's restriction."""
    query = sa.select(RESTRICTIONS.c.value).where(RESTRICTIONS.c.key == _key(transaction, order))
    value = transaction.execute(query).scalar()
    return None if value is None else transaction.unpack(value, Restriction)


def due(transaction: DatabaseTransaction, now_ms: int, limit: int) -> list[Restriction]:
    """Return the pending restrictions whose next attempt is due."""
    query = sa.select(RESTRICTIONS.c.value).where(RESTRICTIONS.c.due_ms <= now_ms)
    rows = transaction.execute(query.order_by(RESTRICTIONS.c.due_ms).limit(limit)).scalars().all()
    return [transaction.unpack(value, Restriction) for value in rows]


def note_pause(transaction: DatabaseTransaction, order: str, *, has_paused: bool) -> None:
    """Record whether a pause is the reason for a prescription's hold."""
    if (stored := find(transaction, order)) is not None:
        put(transaction, replace(stored, has_paused=has_paused))


def note_attempt(transaction: DatabaseTransaction, restriction: Restriction, retry_ms: int | None) -> None:
    """Mark a restriction as done, or postpone it until `retry_ms`. One that has replaced it meanwhile stays due."""
    stored = find(transaction, restriction.order)
    if stored is None or stored.order_holds_ms != restriction.order_holds_ms:
        return
    if _precedence(stored) == _precedence(restriction):
        put(transaction, replace(stored, is_pending=retry_ms is not None), retry_ms or 0)


def put(transaction: DatabaseTransaction, restriction: Restriction, due_ms: int = 0) -> None:
    """Store a restriction as it is, unless its patient has been erased."""
    owner = transaction.database.patient_ref(restriction.patient)
    if transaction.admits(RESTRICTIONS, owner):
        row = {
            "key": _key(transaction, restriction.order),
            "patient": owner,
            "due_ms": due_ms if restriction.is_pending else None,
            "value": transaction.pack(owner, restriction),
        }
        transaction.upsert(RESTRICTIONS, row)


def load_bookmark(transaction: DatabaseTransaction, name: str = _BOOKMARK) -> str | None:
    """Return how far the institution's corrections have been searched for ended orders."""
    return transaction.execute(sa.select(BOOKMARKS.c.bookmark).where(BOOKMARKS.c.name == name)).scalar()


def save_bookmark(transaction: DatabaseTransaction, bookmark: str, name: str = _BOOKMARK) -> None:
    """Store the result of `load_bookmark`."""
    transaction.upsert(BOOKMARKS, {"name": name, "bookmark": bookmark})


def _precedence(restriction: Restriction) -> tuple[int, int]:
    return _FINALITY[restriction.action], restriction.decided_ms


def _key(transaction: DatabaseTransaction, order: str) -> bytes:
    return transaction.database.lookup("prescription.restriction", order)
