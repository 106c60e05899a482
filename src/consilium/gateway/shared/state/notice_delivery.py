"""The jobs that deliver notices to other members (`database.member_notices`), and that report neglected ones."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

import sqlalchemy as sa
import structlog

from consilium.client import patient_requests
from consilium.client.rpc.patient_requests import NOTIFY_MEMBER, Accepted, MemberNotice
from consilium.client.session import Session
from consilium.database import Database, DatabaseTransaction, member_notices
from consilium.database.jobs import WorkQueue
from consilium.database.member_notices import Notice
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

NOTICES_AT_ONCE: Final = 32
CALLS_PER_MEMBER_MAX: Final = 4
TURN_TIMEOUT_S: Final = 1.0
"""If a member answers none of its calls for this long, its other notices give up their places."""
DELIVERY_TIMEOUT_S: Final = 10.0
RETRY: Final = Retry(first_s=2.0, max_s=600.0)
EXPIRY_INTERVAL_S: Final = 30.0

_log = structlog.get_logger("gateway")


class NoticeDelivery:
    """Sends each notice until its addressee has stored it, or an operator discards it."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database
        self._turns_by_member = defaultdict[bytes, asyncio.Semaphore](
            lambda: asyncio.Semaphore(CALLS_PER_MEMBER_MAX)
        )
        self._silent_members: set[bytes] = set()
        self.job = WorkQueue(
            name="notices.delivery",
            database=database,
            clock_ms=lambda: institution.clock_ms,
            table=member_notices.OUTBOX,
            read=_read,
            handle=self._deliver,
            items_at_once=NOTICES_AT_ONCE,
            timeout_s=2 * DELIVERY_TIMEOUT_S,
            retry=RETRY,
            delay_s_max=RETRY.max_s,
            pauses_in_outage=False,
            is_discardable=True,
        )

    async def _deliver(self, notice: Notice) -> None:
        try:
            await self._send_in_turn(notice)
        except (Refused, TimeoutError) as error:
            code = error.code if isinstance(error, Refused) else "rpc.timeout"
            is_overdue = self._institution.clock_ms > notice.queued_ms + member_notices.KEPT_MS
            detail = f"the member {notice.member.hex()} has not taken a notice ({code})"
            raise Refused("notices.undelivered" if is_overdue else code, detail) from error
        await self._database.run(self._finish, notice)

    async def _send_in_turn(self, notice: Notice) -> None:
        member, turns = notice.member, self._turns_by_member[notice.member]
        record_ids = [record_id.hex() for record_id in notice.records]
        body = MemberNotice(notice.kind, notice.subject.hex(), record_ids, notice.event_ms)
        try:
            async with asyncio.timeout(0 if member in self._silent_members else TURN_TIMEOUT_S):
                await turns.acquire()
        except TimeoutError:
            self._silent_members.add(member)
            raise
        try:
            async with asyncio.timeout(DELIVERY_TIMEOUT_S):
                await patient_requests.send(
                    self._institution, member, NOTIFY_MEMBER, notice.patient, body, Accepted
                )
            self._silent_members.discard(member)
        finally:
            turns.release()

    def _finish(self, notice: Notice) -> None:
        with self._database.write() as transaction:
            member_notices.finish_delivery(transaction, notice)


def expiry_job(
    database: Database, clock_ms: Callable[[], int], receipt_kinds: Collection[str]
) -> WorkQueue[Notice]:
    """Return the job that turns a received notice into a failed item if nothing has taken it in time.

    A receipt asks for no action, and stays behind if staff have closed its item first. The job logs and deletes it.
    """

    def delete(notice: Notice) -> None:
        with database.write() as transaction:
            member_notices.finish_unchanged(transaction, notice)

    async def expire(notice: Notice) -> None:
        if notice.kind not in receipt_kinds:
            raise Refused("notices.unhandled", f"{notice.kind} from the member {notice.member.hex()}")
        await database.run(delete, notice)
        _log.info("notices.receipt_expired", kind=notice.kind, member=notice.member.hex())

    return WorkQueue(
        name="notices.expiry",
        database=database,
        clock_ms=clock_ms,
        table=member_notices.RECEIVED,
        due_column="until_ms",
        read=_read,
        handle=expire,
        poll_interval_s=EXPIRY_INTERVAL_S,
        is_discardable=True,
    )


def _read(transaction: DatabaseTransaction, rows: Sequence[sa.Row[Any]]) -> Notice:
    return transaction.unpack(rows[0].value, Notice)
