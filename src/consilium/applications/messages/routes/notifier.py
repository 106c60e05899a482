"""The gateway's background jobs: notifying patients, and deleting abandoned uploads."""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.appkit import ItemId, JobContext, JobItems, Retry, deaths
from consilium.applications.messages.database import files, notifications, threads
from consilium.applications.messages.errors import NOT_NOTIFIED, UNKNOWN_THREAD
from consilium.applications.messages.model import Thread
from consilium.applications.messages.routes.access import store_of
from consilium.client import CertifiedState, notify
from consilium.contracts.api import DAY_MS, representation
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused, StateReader

NOTIFICATIONS_PER_RUN_MAX: Final = 32
RETRY: Final = Retry(first_s=5.0, max_s=60.0)
OVERDUE_AFTER_MS: Final = DAY_MS


def has_due_notification(transaction: DatabaseTransaction, now_ms: int) -> bool:
    """Return whether `notify_patients` has work."""
    return bool(notifications.due(transaction, now_ms, 1))


async def notify_patients(context: JobContext) -> None:
    """Send the queued notifications. One that cannot be delivered stays queued, and counts as failed after a day."""
    store, time_ms, job_items = (
        store_of(context),
        context.session.clock_ms,
        JobItems(context, "messages.notify"),
    )
    limit = await job_items.page_size(NOTIFICATIONS_PER_RUN_MAX)
    due_notifications = await store.run(partial(notifications.due, time_ms=time_ms, limit=limit))

    async def deliver(queued_notification: notifications.QueuedNotification) -> None:
        recipients = [
            recipient
            for recipient in await _recipients(context, queued_notification, time_ms)
            if recipient not in queued_notification.notified
        ]
        notified_recipients = [
            recipient
            for recipient in recipients
            if await notify(context.session, recipient, representatives=False)
        ]
        updated_notification = queued_notification._replace(
            notified=(*queued_notification.notified, *notified_recipients)
        )
        is_sent = notified_recipients == recipients
        await store.run(
            partial(notifications.finish, notification=updated_notification, is_sent=is_sent), write=True
        )
        if not is_sent and time_ms > queued_notification.queued_ms + OVERDUE_AFTER_MS:
            raise NOT_NOTIFIED()
        if not is_sent:
            raise Refused(
                "institutions.unreached", "a recipient's institution did not accept the notification"
            )

    await job_items.for_each(
        due_notifications,
        deliver,
        lambda queued: ItemId(
            queued.patient + f" {queued.thread} {queued.queued_ms}".encode(), queued.patient
        ),
        is_complete=len(due_notifications) < limit,
        items_at_once=NOTIFICATIONS_PER_RUN_MAX,
        retry=RETRY,
        discard=lambda queued: store.run(
            partial(notifications.finish, notification=queued, is_sent=True), write=True
        ),
    )


async def expire_uploads(context: JobContext) -> None:
    """Delete the uploads whose message was never sent."""
    await store_of(context).run(partial(files.expire_uploads, time_ms=context.session.clock_ms), write=True)


async def _recipients(
    context: JobContext, notification: notifications.QueuedNotification, time_ms: int
) -> list[bytes]:
    """Return the patient and those representatives who may read the new message or tip.

    The other representatives must not learn that it exists. Tips stop with a death, but a reply does not.
    """
    thread: Thread | None = None
    if notification.thread != notifications.TIP:
        try:
            thread = await store_of(context).run(partial(threads.get, thread_id=notification.thread))
        except Refused as refusal:
            if refusal.code != UNKNOWN_THREAD.code:
                raise
            return []  # The patient was erased meanwhile.
        if not thread.is_shared and thread.representative is None:
            return [notification.patient]
    elif await deaths.has_died(context.session, context.database, [notification.patient]):
        return []

    def representatives(state: StateReader) -> list[bytes]:
        return [
            representative.identity
            for representative in representation.acting(state, notification.patient, time_ms)
            if thread is None or thread.is_open_to(representative.identity, representative.capacity)
        ]

    return [notification.patient, *await CertifiedState(context.session.rpc).judge(representatives)]
