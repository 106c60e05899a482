"""The rows of the readings table: their encrypted part, and the statements that several modules share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from consilium.applications.devices.database.log import Content
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.acceptance import UNCOUNTED, Run, SequencePosition
from consilium.applications.devices.model.entries import reading_of
from consilium.applications.devices.model.readings import Reading
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


class ReadingDetails(NamedTuple):
    """The encrypted part of a reading's row. A rejected reading has no `sensitivity`."""

    content: Content
    number: int
    sensitivity: int | None
    moved_ms: int | None

    @property
    def reading(self) -> Reading:
        """The reading as it arrived."""
        return reading_of(self.content.raw)


def details_of(transaction: DatabaseTransaction, row: sa.Row[Any]) -> ReadingDetails:
    """Decrypt a reading's row."""
    return transaction.unpack(row.details, ReadingDetails)


def stored_number(transaction: DatabaseTransaction, position: SequencePosition) -> int:
    """Return the value that the `number` column stores for a reading.

    A reading without a sequence counter is numbered by a hash of its values. That hash could be guessed, so it is
    hashed again with a secret key.
    """
    if position.run != UNCOUNTED:
        return position.number
    return int.from_bytes(transaction.database.lookup("devices.number", position.number)[:8], "big") >> 1


def run_row(device_id: int, run_id: int, run: Run) -> dict[str, Any]:
    """Return the database row for one run of a device's sequence counter. For readings without a counter, the row omits
    the newest reading's hash.
    """
    return {
        "device": device_id,
        "run": run_id,
        "newest": codec.UINT_MAX if run_id == UNCOUNTED else run.newest,
        "newest_ms": run.newest_ms,
        "moved_ms": run.clock.moved_ms,
        "is_noted": run.clock.is_noted,
        "is_proven": run.is_proven,
    }


def is_row(row: sa.Row[Any]) -> sa.ColumnElement[bool]:
    """Return the condition that selects a reading's row."""
    return sa.and_(*(column == row._mapping[column] for column in tables.READINGS.primary_key))


def next_rejected_index(
    transaction: DatabaseTransaction, device_id: int, run_id: int, sequence_number: int
) -> int:
    """Return the next `nth` value for a rejected reading with this sequence number. Rejected readings have negative
    values, and accepted readings count up from 0.
    """
    columns = tables.READINGS.c
    query = sa.select(sa.func.min(columns.nth)).where(
        columns.device == device_id, columns.run == run_id, columns.number == sequence_number
    )
    return min(0, transaction.execute(query).scalar() or 0) - 1
