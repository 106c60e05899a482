"""Decide whether another provider may take "no match" as final."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange import schema, work
from consilium.database.exchange.schema import REGISTRATIONS, WORK
from consilium.database.jobs.failed_items import ITEMS
from consilium.database.jobs.status_reports import CURRENT_FOR_MS, REPORTS
from consilium.runtime.clock import wall_ms

BACKLOG_ACCOUNTS: Final = 100
"""While so many accounts wait for their turn, the index counts as incomplete."""
FAILING_MS_MAX: Final = 60_000
"""The index also counts as incomplete if the gateway has failed to index an account for this long."""


def is_complete(transaction: DatabaseTransaction, now_ms: int) -> bool:
    """Return whether the index has all of the institution's patients, apart from those of the last moments."""
    due_accounts = sa.select(WORK.c.patient).where(WORK.c.due_ms <= now_ms).limit(BACKLOG_ACCOUNTS).subquery()
    due_count: int = transaction.execute(sa.select(sa.func.count()).select_from(due_accounts)).scalar_one()
    is_waiting = REGISTRATIONS.c.outcome == "waiting"
    keeps_failing = sa.exists().where(
        is_waiting,
        ITEMS.c.patient == REGISTRATIONS.c.patient,
        ITEMS.c.job == work.JOB,
        ITEMS.c.since_ms < now_ms - FAILING_MS_MAX,
    )
    is_queued = sa.exists().where(is_waiting, WORK.c.patient == REGISTRATIONS.c.patient)
    has_gateway = sa.exists().where(
        REPORTS.c.process == "gateway", REPORTS.c.reported_ms >= wall_ms() - CURRENT_FOR_MS
    )
    is_stuck = keeps_failing | (is_queued & ~has_gateway)
    return (
        due_count < BACKLOG_ACCOUNTS
        and not schema.setting(transaction, schema.NEEDS_INDEXING)
        and not transaction.execute(sa.select(is_stuck)).scalar()
    )
