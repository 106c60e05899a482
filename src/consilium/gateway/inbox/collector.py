"""Queue a check for each ledger event about a patient whom the institution follows, or who has items in its inbox.

Every gateway follows the events. The first to see one queues its check and moves the position in one transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

import sqlalchemy as sa

from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.database import Database, DatabaseTransaction, care_plans, following, inbox
from consilium.database.jobs import Follower
from consilium.gateway.gate.gate import Gate
from consilium.gateway.subscriptions import topics

_TABLES: Final = (following.FOLLOWERS, care_plans.PATIENTS, inbox.ITEMS, inbox.CHECKS)
_PATIENT: Final = sa.bindparam("of", type_=sa.LargeBinary)
_HAS_ROW: Final = sa.select(sa.or_(*(sa.exists().where(table.c.patient == _PATIENT) for table in _TABLES)))


class Collector:
    """Declares the `job` that follows the ledger. `on_queued` is called after each new check."""

    def __init__(
        self, institution: Session, database: Database, gate: Gate, on_queued: Callable[[], None]
    ) -> None:
        self._institution = institution
        self._database = database
        self._gate = gate
        self.job = Follower[inbox.Check](
            name="inbox.events",
            database=database,
            rpc=institution.rpc,
            clock_ms=lambda: institution.clock_ms,
            kinds=topics.RECORD_KINDS,
            load_bookmark=inbox.bookmark,
            save_bookmark=lambda transaction, text: inbox.put_setting(transaction, "bookmark", text),
            find=self._check_for,
            apply=inbox.queue_check,
            patient_of=topics.patient_of,
            on_applied=on_queued,
            starts_now=True,
        )

    async def _check_for(self, entry: EventAt) -> inbox.Check | None:
        if (concern := topics.concerns(entry.event)) is None:
            return None
        (_, patient, bundle_id), event = concern, entry.event
        accounts = [patient, *await self._gate.linked_accounts(patient)]
        is_own = bool(bundle_id) and self._institution.identity in event.subjects[1:2]

        def is_relevant() -> bool:
            with self._database.read() as transaction:
                return _is_known(transaction, accounts) or (
                    is_own and event.time_ms <= inbox.restored_ms(transaction)
                )

        if not await self._database.query(is_relevant):
            return None
        return inbox.Check(patient, f"{entry.cursor} {event.transaction.hex()}", event.time_ms, bundle_id)


def _is_known(transaction: DatabaseTransaction, accounts: Collection[bytes]) -> bool:
    """Return whether any of the tables has a row of the patient. The query uses only indexes."""
    refs = [transaction.database.patient_ref(account) for account in accounts]
    return any(transaction.execute(_HAS_ROW, {"of": ref}).scalar() for ref in refs)
