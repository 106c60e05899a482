"""Read the parts that wait in a patient's queue, without taking her lease. The functions here block."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database
from consilium.ingest.queue.contents import Share, decode_share
from consilium.ingest.queue.inbox import GROUP_BYTES_MAX, GROUP_PARTS_MAX
from consilium.ingest.queue.tables import BATCHES, PARTS

_IS_PATIENTS: Final = PARTS.c.patient == sa.bindparam("of", type_=sa.LargeBinary)
# SQLite finds a minimum or a maximum in the index only if the query asks for nothing else.
_RANGE: Final = sa.select(
    *(
        sa.select(end(PARTS.c.number)).where(_IS_PATIENTS).scalar_subquery()
        for end in (sa.func.min, sa.func.max)
    )
)
_AFTER: Final = (
    sa.select(PARTS.c.number, PARTS.c.size)
    .where(_IS_PATIENTS, PARTS.c.number > sa.bindparam("after", type_=sa.BigInteger))
    .order_by(PARTS.c.number)
    .limit(GROUP_PARTS_MAX)
)
_CONTENTS: Final = (
    sa.select(PARTS.c.number, BATCHES.c.at_ms, PARTS.c.contents)
    .join(BATCHES, BATCHES.c.key == PARTS.c.batch)
    .where(_IS_PATIENTS, PARTS.c.number.in_(sa.bindparam("numbers", expanding=True)))
    .order_by(PARTS.c.number)
)


class PendingPart(NamedTuple):
    """One patient's part of an accepted batch. Its `number` gives its place in the queue."""

    number: int
    accepted_ms: int
    share: Share


def number_range(database: Database, account: bytes) -> tuple[int, int] | None:
    """Return the numbers of a patient's first and last pending part, or None if she has none."""
    with database.read() as transaction:
        numbers = list[Any](transaction.execute(_RANGE, {"of": database.patient_ref(account)}).one())
    return None if numbers[0] is None else (numbers[0], numbers[1])


def after(database: Database, account: bytes, number: int) -> list[PendingPart]:
    """Return a limited amount of the pending parts that follow a number."""
    owner, numbers, size = database.patient_ref(account), list[int](), 0
    with database.read() as transaction:
        for row in transaction.execute(_AFTER, {"of": owner, "after": number}).all():
            if numbers and (size := size + row.size) > GROUP_BYTES_MAX:
                break
            numbers.append(row.number)
        return [
            PendingPart(row.number, row.at_ms, decode_share(transaction.decrypt(row.contents)))
            for row in transaction.execute(_CONTENTS, {"of": owner, "numbers": numbers}).all()
        ]
