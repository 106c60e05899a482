"""Keep track of the followed accounts that the gateway must still search for links.

For example, Ada linked her accounts at another hospital last year, and her new family doctor has never opened her
chart. A link is an encrypted record, so the gateway reads the records that could be links, once and in his name. It
finds later links among the new records that it reads for him anyway. The functions that take a database block.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

import sqlalchemy as sa

from consilium.client.operations.network.history import RecordLine
from consilium.database import Database, DatabaseTransaction, account_links, care_plans, following, inbox
from consilium.database.account_links import SEARCHES

CHECK_NAME: Final = "search for links"
BACKLOG_INTERVAL_MS: Final = 200
"""The time between two searches after an upgrade, so that they do not delay new results."""


def could_be_link(line: RecordLine, general_compartments: Collection[bytes]) -> bool:
    """Return whether a record is anchored as a link is: alone, in the general category, and by an institution."""
    is_by_practitioner = line.written is not None and bool(line.written.practitioner)
    is_current = line.visible and line.later is None and not line.is_placeholder
    return (
        is_current and line.count == 1 and line.compartment in general_compartments and not is_by_practitioner
    )


def queue(transaction: DatabaseTransaction, account: bytes, now_ms: int, due_ms: int = 0) -> None:
    """Make the gateway search an account, even if it has done so before."""
    transaction.execute(
        SEARCHES.delete().where(SEARCHES.c.patient == transaction.database.patient_ref(account))
    )
    inbox.queue_check(transaction, inbox.Check(account, CHECK_NAME, now_ms), due_ms)


def queue_backlog(database: Database, clock_ms: Callable[[], int]) -> None:
    """Queue a search of each followed account that has had none, and has no check waiting."""
    for store in (account_links, following, inbox):
        database.prepare(store.SCHEMA)

    def unsearched_rows(table: sa.Table) -> list[sa.Row[tuple[object, ...]]]:
        conditions = [
            ~sa.exists().where(other.c.patient == table.c.patient) for other in (SEARCHES, inbox.CHECKS)
        ]
        return list(transaction.execute(table.select().where(*conditions)))

    with database.read() as transaction:
        followers = (
            transaction.unpack(row.value, following.Follower) for row in unsearched_rows(following.FOLLOWERS)
        )
        accounts = {follower.patient for follower in followers if follower.follows_chart}
        accounts.update(
            transaction.unpack(row.value, care_plans.FollowUp).patient
            for row in unsearched_rows(care_plans.PATIENTS)
            if row.has_plan
        )
    if accounts:
        now_ms = clock_ms()
        with database.write() as transaction:
            for position, account in enumerate(sorted(accounts)):
                queue(transaction, account, now_ms, now_ms + position * BACKLOG_INTERVAL_MS)


def is_finished(database: Database, account: bytes) -> bool:
    """Return whether an account has been searched."""
    with database.read() as transaction:
        return next(transaction.rows_of(SEARCHES, account), None) is not None


def finish(database: Database, account: bytes) -> None:
    """Store that an account has been searched."""
    with database.write() as transaction:
        if transaction.admits(SEARCHES, owner := database.patient_ref(account)):
            transaction.insert_new(SEARCHES, {"patient": owner})
