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


def stored_number(transaction: DatabaseTransaction, place: SequencePosition) -> int:
    """Return the value of the `number` column.

    The number of a reading without a counter is a hash of its values, which could be guessed. It is hashed with a key.
    """
    if place.run != UNCOUNTED:
        return place.number
    return int.from_bytes(transaction.database.lookup("devices.number", place.number)[:8], "big") >> 1


def run_row(device: int, number: int, run: Run) -> dict[str, Any]:
    """Return a run's row. Readings without a counter have no order, so their hashes are left out."""
    return {
        "device": device,
        "run": number,
        "newest": codec.UINT_MAX if number == UNCOUNTED else run.newest,
        "newest_ms": run.newest_ms,
        "moved_ms": run.clock.moved_ms,
        "is_noted": run.clock.is_noted,
        "is_proven": run.is_proven,
    }


def is_row(row: sa.Row[Any]) -> sa.ColumnElement[bool]:
    """Return the condition that selects a reading's row."""
    return sa.and_(*(column == row._mapping[column] for column in tables.READINGS.primary_key))


def next_rejected_index(transaction: DatabaseTransaction, device: int, run: int, number: int) -> int:
    """Return the next negative index for a rejected reading under a stored number. Accepted readings start at 0."""
    c = tables.READINGS.c
    lowest = sa.select(sa.func.min(c.nth)).where(c.device == device, c.run == run, c.number == number)
    return min(0, transaction.execute(lowest).scalar() or 0) - 1
