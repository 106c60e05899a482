"""Choose participants by their stored urgency, without reading the others. The functions block."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

import sqlalchemy as sa

from consilium.applications.trials.database.schema import RANKS, SCHEMA
from consilium.applications.trials.database.tables import log_key
from consilium.applications.trials.database.values import default_path
from consilium.database import Database


def exceed(database: Database, participant_count: int) -> bool:
    """Return whether the logs have more than this number of participants."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        return (
            transaction.execute(sa.select(RANKS.c.number).offset(participant_count).limit(1)).first()
            is not None
        )


def lowest(
    database: Database, trial_ids: Sequence[bytes], column: Literal["rank", "ranked_ms"], limit: int
) -> tuple[dict[bytes, list[int]], bool]:
    """Return the row numbers of the `limit` participants with the lowest values, by trial, and whether others exist."""
    database.prepare(SCHEMA)
    query = (
        sa.select(RANKS.c[column], RANKS.c.number).order_by(RANKS.c[column], RANKS.c.number).limit(limit + 1)
    )
    with database.read() as transaction:
        candidates = sorted(
            (row[0], row.number, trial_id)
            for trial_id in trial_ids
            for row in transaction.execute(
                query.where(RANKS.c.log == log_key(database, default_path(trial_id)))
            )
        )
    numbers_by_trial: dict[bytes, list[int]] = {trial_id: [] for trial_id in trial_ids}
    for _, number, trial_id in candidates[:limit]:
        numbers_by_trial[trial_id].append(number)
    return numbers_by_trial, len(candidates) > limit


def store(database: Database, trial_id: bytes, ranks_by_number: Mapping[int, int], now_ms: int) -> None:
    """Store the ranks of those participants of a trial whose rows still exist."""
    is_row = (RANKS.c.log == log_key(database, default_path(trial_id))) & (
        RANKS.c.number == sa.bindparam("of")
    )
    rows = [{"of": number, "rank": rank, "ranked_ms": now_ms} for number, rank in ranks_by_number.items()]
    with database.write() as transaction:
        transaction.execute(RANKS.update().where(is_row), rows)
