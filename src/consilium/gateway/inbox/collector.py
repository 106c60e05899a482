"""Queue a check for each ledger event about a patient whom the institution follows, or who has items in its inbox.

Every gateway follows the events. The first to see one queues its check and moves the position in one transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

import sqlalchemy as sa

from consilium.client.events import Bookmark
from consilium.client.rpc import Cursor, EventAt
from consilium.client.session import Session
from consilium.database import Database, DatabaseTransaction, care_plans, following, inbox
from consilium.gateway.gate.gate import Gate
from consilium.gateway.shared import bookmarked_events
from consilium.gateway.subscriptions import topics

_TABLES: Final = (following.FOLLOWERS, care_plans.PATIENTS, inbox.ITEMS, inbox.CHECKS)
_PATIENT: Final = sa.bindparam("of", type_=sa.LargeBinary)
_HAS_ROW: Final = sa.select(sa.or_(*(sa.exists().where(table.c.patient == _PATIENT) for table in _TABLES)))


class Collector:
    """Follows the ledger. `on_queued` is called after each new check."""

    def __init__(
        self, institution: Session, database: Database, gate: Gate, on_queued: Callable[[], None]
    ) -> None:
        self._institution = institution
        self._database = database
        self._gate = gate
        self._on_queued = on_queued

    async def follow(self) -> None:
        """Queue checks until cancelled. Raises Refused during an outage, and the next call resumes."""
        rpc, stored = self._institution.rpc, await self._database.query(self._stored)
        bookmark = await bookmarked_events.resume(rpc, topics.RECORD_KINDS, stored)
        if str(bookmark) != stored:
            await self._database.run(self.queue, bookmark, None)

        async def save(entry: EventAt, check: inbox.Check | None) -> None:
            await self._database.run(self.queue, bookmark.at(entry.cursor), check)
            self._on_queued()

        await bookmarked_events.collect(rpc, topics.RECORD_KINDS, bookmark, self._check_for, save)

    def queue(self, bookmark: Bookmark, check: inbox.Check | None) -> None:
        """Store a position with its event's check, unless another gateway has passed it. This blocks."""
        with self._database.write() as transaction:
            if (stored := inbox.bookmark(transaction)) is not None:
                position, _, generation = stored.partition("@")
                if (int(generation or 0), Cursor.parse(position)) >= (bookmark.generation, bookmark.position):
                    return
            inbox.put_setting(transaction, "bookmark", str(bookmark))
            if check is not None:
                inbox.queue_check(transaction, check)

    def _stored(self) -> str | None:
        with self._database.read() as transaction:
            return inbox.bookmark(transaction)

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
