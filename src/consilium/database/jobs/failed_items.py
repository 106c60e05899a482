"""The store of the items that a background job could not finish. A row stays until its item succeeds or is discarded.

The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.database.connection import DatabaseTransaction
from consilium.database.keys import PatientRef
from consilium.database.schema import StoreSchema, Unowned, patient_column
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import code_of, is_transient
from consilium.runtime.retry import Retry

RETRY: Final = Retry(first_s=1.0, max_s=60.0)
"""The default delays after an error that may pass."""
RETRY_FAILED: Final = Retry(first_s=5.0, max_s=3_600.0)
"""The delays after any other error. A repaired setting or an upgrade then takes effect without an operator."""
ITEMS_PER_QUERY: Final = 100
DETAIL_CHARS_MAX: Final = 500

SCHEMA: Final = StoreSchema("failed_items")
ITEMS: Final = SCHEMA.table(
    "items",
    sa.Column("job", sa.Text, primary_key=True),
    sa.Column("item", sa.LargeBinary, primary_key=True),  # a keyed hash
    patient_column(nullable=True),
    sa.Column("number", sa.BigInteger, nullable=False, index=True),
    sa.Column("order_key", sa.LargeBinary, index=True),  # a keyed hash
    sa.Column("since_ms", sa.BigInteger, nullable=False),
    sa.Column("due_ms", sa.BigInteger),  # NULL while the item waits for an earlier one
    sa.Column("attempts", sa.Integer, nullable=False),
    sa.Column("code", sa.Text, nullable=False),
    sa.Column("is_failed", sa.Boolean, nullable=False),
    sa.Column("is_discardable", sa.Boolean, nullable=False),
    sa.Column("is_discarded", sa.Boolean, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_failed_items_items_job_due_ms", "job", "due_ms"),
    retainable=False,
    unowned=Unowned("An item can concern no patient, or several.", until="the item succeeds or is discarded"),
)
"""`is_failed` is false while the item only waits for an error to pass. `number` is its id for operators."""

_IS_JOB: Final = ITEMS.c.job == sa.bindparam("of_job")
_IS_ITEM: Final = _IS_JOB & (ITEMS.c.item == sa.bindparam("of_item"))
_GET: Final = ITEMS.select().where(_IS_ITEM)
_UPDATE: Final = ITEMS.update().where(_IS_ITEM)
_DELETE: Final = ITEMS.delete().where(_IS_ITEM)
_DUE: Final = (
    ITEMS.select()
    .where(_IS_JOB, ITEMS.c.due_ms <= sa.bindparam("now_ms"))
    .order_by(ITEMS.c.due_ms)
    .limit(ITEMS_PER_QUERY)
)
_FIRST_DELAYED: Final = sa.select(ITEMS.c.number).where(_IS_JOB, ~ITEMS.c.is_failed).limit(1)
_ANY: Final = sa.select(ITEMS.c.number).where(_IS_JOB).limit(1)
_FIRST_IN_ORDER: Final = (
    ITEMS.select().where(ITEMS.c.order_key == sa.bindparam("of_key")).order_by(ITEMS.c.number).limit(1)
)


class Details(msgspec.Struct, frozen=True):
    """The encrypted part of a row: the error's message, and what the job needs to find the item again."""

    message: str
    payload: bytes


class JobItem(NamedTuple):
    """The identity of one item of a job. `key` and `order_key` are keyed hashes."""

    job: str
    key: bytes
    patient: PatientRef | None = None
    payload: bytes = b""
    order_key: bytes | None = None
    is_discardable: bool = False


class ItemSummary(msgspec.Struct, frozen=True):
    """What an operator sees of an item. Its `state` is `failed`, `delayed`, `held` by an earlier one or `discarded`."""

    id: int
    job: str
    state: str
    since_ms: int
    attempts: int
    code: str
    message: str
    is_discardable: bool


def item_of(transaction: DatabaseTransaction, row: sa.Row[Any]) -> JobItem:
    """Return the item that a row describes."""
    payload = transaction.unpack(row.value, Details).payload
    return JobItem(row.job, row.item, row.patient, payload, row.order_key, row.is_discardable)


def find(transaction: DatabaseTransaction, item: JobItem) -> sa.Row[Any] | None:
    """Return an item's row, or None if the item has not failed."""
    return transaction.execute(_GET, _parameters(item)).first()


def due(transaction: DatabaseTransaction, job: str, now_ms: int) -> Sequence[sa.Row[Any]]:
    """Return some of a job's rows whose next attempt is due, or which an operator has discarded."""
    return transaction.execute(_DUE, {"of_job": job, "now_ms": now_ms}).all()


def has_delayed(transaction: DatabaseTransaction, job: str) -> bool:
    """Return whether one of a job's items only waits for an error to pass, or for an earlier item."""
    return transaction.execute(_FIRST_DELAYED, {"of_job": job}).first() is not None


def has_items(transaction: DatabaseTransaction, job: str) -> bool:
    """Return whether any of a job's items is stored."""
    return transaction.execute(_ANY, {"of_job": job}).first() is not None


def is_held(transaction: DatabaseTransaction, order_key: bytes | None) -> bool:
    """Return whether a new item must wait for a stored one with the same ordering key."""
    return order_key is not None and _first_in_order(transaction, order_key) is not None


def record(
    transaction: DatabaseTransaction,
    item: JobItem,
    error: BaseException | None,
    now_ms: int,
    retry: Retry = RETRY,
    delay_s_max: float | None = None,
    *,
    message: str = "",
) -> int | None:
    """Store a failed attempt, and return the time of the next one. Without an error, the item waits for an earlier one.

    A `message` replaces that of the error. An erased patient's item is not stored.
    """
    row = find(transaction, item)
    attempts = (row.attempts if row else 0) + (error is not None)
    is_failed = error is not None and not is_transient(error)
    delay_s = max(retry.delay_s(attempts), RETRY_FAILED.delay_s(attempts) if is_failed else 0)
    delay_s = delay_s if delay_s_max is None else min(delay_s, delay_s_max)
    due_ms = None if error is None else now_ms + round(delay_s * 1_000)
    if transaction.admits(ITEMS, item.patient):
        message = message or (error.words if isinstance(error, Refused) else str(error or ""))
        values = {
            "job": item.job,
            "item": item.key,
            "patient": item.patient,
            "number": row.number if row else transaction.next_number("failed_items"),
            "order_key": item.order_key,
            "since_ms": row.since_ms if row else now_ms,
            "due_ms": 0 if row and row.is_discarded else due_ms,
            "attempts": attempts,
            "code": "" if error is None else code_of(error),
            "is_failed": is_failed,
            "is_discardable": item.is_discardable,
            "is_discarded": bool(row and row.is_discarded),
            "value": transaction.pack(item.patient, Details(message[:DETAIL_CHARS_MAX], item.payload)),
        }
        transaction.upsert(ITEMS, values)
    return due_ms


def reschedule(transaction: DatabaseTransaction, item: JobItem, due_ms: int) -> None:
    """Set the time of a stored item's next attempt. A job also claims an item in this way."""
    transaction.execute(_UPDATE, {**_parameters(item), "due_ms": due_ms})


def finish(transaction: DatabaseTransaction, item: JobItem) -> bool:
    """Delete an item's row, and release the item that waits behind it. Return whether the row existed."""
    if not transaction.execute(_DELETE, _parameters(item)).rowcount:
        return False
    _release_first(transaction, item.order_key)
    return True


def oldest(transaction: DatabaseTransaction, job: str, after_number: int, limit: int) -> list[ItemSummary]:
    """Return the oldest items after a number. An empty job's name selects all jobs."""
    query = ITEMS.select().where(_selection(job, None), ITEMS.c.number > after_number)
    summaries = []
    for row in transaction.execute(query.order_by(ITEMS.c.number).limit(limit)).all():
        state = "failed" if row.is_failed else "held" if row.due_ms is None else "delayed"
        state, message = (
            "discarded" if row.is_discarded else state,
            transaction.unpack(row.value, Details).message,
        )
        summaries.append(
            ItemSummary(
                row.number, row.job, state, row.since_ms, row.attempts, row.code, message, row.is_discardable
            )
        )
    return summaries


def request_retry(transaction: DatabaseTransaction, job: str, number: int | None) -> int:
    """Make the selected items due, and return their number. A held item still waits for its turn.

    Raises Refused `jobs.unknown_item` if a job or a number is given and selects nothing.
    """
    selection = _selection(job, number)
    if (job or number) and transaction.execute(ITEMS.select().where(selection).limit(1)).first() is None:
        raise Refused("jobs.unknown_item", f"{job or 'the list'} has no item {number or 'to retry'}")
    retry_now = ITEMS.update().where(selection, ITEMS.c.due_ms.is_not(None)).values(due_ms=0)
    return transaction.execute(retry_now).rowcount


def request_discard(transaction: DatabaseTransaction, number: int) -> str:
    """Mark an item for its job to discard, and return that job's name.

    Raises Refused `jobs.unknown_item` or `jobs.not_discardable`.
    """
    selection = _selection("", number)
    if (row := transaction.execute(ITEMS.select().where(selection)).first()) is None:
        raise Refused("jobs.unknown_item", f"the list has no item {number}")
    if not row.is_discardable:
        raise Refused("jobs.not_discardable", f"the job {row.job} must finish item {number}")
    transaction.execute(ITEMS.update().where(selection).values(due_ms=0, is_discarded=True))
    return str(row.job)


def _selection(job: str, number: int | None) -> sa.ColumnElement[bool]:
    is_job = ITEMS.c.job == job if job else sa.true()
    return is_job if number is None else is_job & (ITEMS.c.number == number)


def _parameters(item: JobItem) -> dict[str, object]:
    return {"of_job": item.job, "of_item": item.key}


def _first_in_order(transaction: DatabaseTransaction, order_key: bytes) -> sa.Row[Any] | None:
    return transaction.execute(_FIRST_IN_ORDER, {"of_key": order_key}).first()


def _release_first(transaction: DatabaseTransaction, order_key: bytes | None) -> None:
    row = None if order_key is None else _first_in_order(transaction, order_key)
    if row is not None and row.due_ms is None:
        reschedule(transaction, JobItem(row.job, row.item), 0)


@SCHEMA.before_erasure
def _release_other_patients(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Finish the patient's items, because another patient's items may wait behind them."""
    for row in list(transaction.rows_of(ITEMS, patient)):
        finish(transaction, JobItem(row.job, row.item, order_key=row.order_key))
