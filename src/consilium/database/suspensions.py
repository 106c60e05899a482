"""Activities that a restore has suspended until the operator confirms them with `consilium database confirm`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.database.schema import SUSPENSIONS

if TYPE_CHECKING:
    from consilium.database.transaction import BaseTransaction

_SUSPENSION: Final = SUSPENSIONS.select().where(SUSPENSIONS.c.kind == sa.bindparam("of"))


def suspend(transaction: BaseTransaction, activity: str) -> None:
    """Suspend an activity, such as `clients` or `enrolment`."""
    transaction.insert_new(SUSPENSIONS, {"kind": activity})


def is_suspended(transaction: BaseTransaction, activity: str) -> bool:
    """Return whether an activity is suspended."""
    return transaction.execute(_SUSPENSION, {"of": activity}).first() is not None


def suspended(transaction: BaseTransaction) -> list[str]:
    """Return the suspended activities, sorted."""
    return sorted(transaction.execute(SUSPENSIONS.select()).scalars())


def confirm(transaction: BaseTransaction, activity: str) -> bool:
    """Resume an activity. Return False if it was not suspended."""
    return bool(transaction.execute(SUSPENSIONS.delete().where(SUSPENSIONS.c.kind == activity)).rowcount)
