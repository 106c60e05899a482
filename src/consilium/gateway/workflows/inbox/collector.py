"""Queue a check for each ledger event about a patient whom the institution follows, or who has items in its inbox.

Every gateway follows the events. The first to see one queues its check and moves the position in one transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

import sqlalchemy as sa

from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.contracts.access import consent, delegation, treatment
from consilium.contracts.people import choices, preferences
from consilium.contracts.writing import corrections
from consilium.database import Database, DatabaseTransaction, care_plans, following, inbox
from consilium.database.jobs import Follower
from consilium.gateway.protocols.subscriptions import topics
from consilium.gateway.shared.gate.gate import Gate

_ACCESS_KINDS: Final = tuple(
    kind.name
    for kind in (
        *(consent.GRANTED, consent.REVOKED, delegation.PASSED_ON, treatment.ATTESTED),
        *(choices.CHOSEN, preferences.CHANGED),
    )
)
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
        self.job = Follower[Sequence[inbox.Check]](
            name="inbox.events",
            database=database,
            rpc=institution.rpc,
            clock_ms=lambda: institution.clock_ms,
            kinds=(*topics.RECORD_KINDS, *_ACCESS_KINDS),
            load_bookmark=inbox.bookmark,
            save_bookmark=lambda transaction, text: inbox.put_setting(transaction, "bookmark", text),
            find=self._checks_for,
            apply=_queue_checks,
            patient_of=lambda event: event.subjects[0],
            on_applied=on_queued,
            starts_now=True,
        )

    async def _checks_for(self, entry: EventAt) -> list[inbox.Check]:
        event = entry.event
        if event.kind not in _ACCESS_KINDS:
            return [check] if (check := await self._check_for(entry)) else []
        # A new consent may open what a follower has missed. Those records wait in a check, which this one wakes.
        accounts = {event.subjects[0], *await self._gate.linked_accounts(event.subjects[0])}

        def waiting_accounts() -> list[bytes]:
            with self._database.read() as transaction:
                return [account for account in sorted(accounts) if inbox.has_checks(transaction, account)]

        name = f"{entry.cursor} {event.transaction.hex()}"
        return [
            inbox.Check(account, name, event.time_ms)
            for account in await self._database.query(waiting_accounts)
        ]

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

        if not await self._database.query_grouped(is_relevant):
            return None
        name = f"{entry.cursor} {event.transaction.hex()}"
        height = entry.cursor.height if bundle_id or event.kind == corrections.CORRECTED.name else 0
        return inbox.Check(patient, name, event.time_ms, bundle_id, height=height)


def _queue_checks(transaction: DatabaseTransaction, checks: Sequence[inbox.Check]) -> None:
    for check in checks:
        inbox.queue_check(transaction, check)


def _is_known(transaction: DatabaseTransaction, accounts: Collection[bytes]) -> bool:
    """Return whether any of the tables has a row of the patient. The query uses only indexes."""
    refs = [transaction.database.patient_ref(account) for account in accounts]
    return any(transaction.execute(_HAS_ROW, {"of": ref}).scalar() for ref in refs)
