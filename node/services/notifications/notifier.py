"""Turn ledger events into queued notifications, and send the queue. Delivery is at least once."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
import structlog

from consilium.client.rpc import patient_requests as calls
from consilium.config.sections.services import NotificationsSection
from consilium.contracts.people.suspensions import SUSPENSIONS
from consilium.contracts.records.tombstones import patient_erased
from consilium.database import Database, DatabaseTransaction
from consilium.database.jobs import failed_items
from consilium.database.jobs.attempts import is_outage
from consilium.database.jobs.failed_items import JobItem
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.node.services.notifications import events, mail, messages, push, store
from consilium.node.services.notifications.outcomes import DELIVERY_JOB, EVENTS_JOB, Attempt, Outcome
from consilium.node.services.notifications.settings import Settings, is_code_valid
from consilium.node.services.notifications.store import KEYS, POSITION, Channel, Pending
from consilium.runtime.jobs import JobProgress
from consilium.runtime.net.outbound import DIRECT, Outbound
from consilium.runtime.retry import Retry
from consilium.runtime.threads import Bulkhead
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, EVENTS_READ_MAX, Place

SENDS_AT_ONCE: Final = 8
BACKOFF: Final = Retry(first_s=5.0, max_s=3_600.0)
ATTEMPTS_MAX: Final = 60
"""With BACKOFF, the attempts span about two days."""

_log = structlog.get_logger("consilium.notifications")


class Notifier:
    """An institution's notifications. The constructor and the synchronous methods block."""

    def __init__(
        self,
        section: NotificationsSection,
        folder: Path,
        database: Database,
        chain: ChainStore,
        clock_ms: Callable[[], int],
        outbound: Outbound = DIRECT,
    ) -> None:
        self.outbound = outbound
        database.prepare(store.SCHEMA)
        database.prepare(failed_items.SCHEMA)
        self._progress = {job: JobProgress(job) for job in (EVENTS_JOB, DELIVERY_JOB)}
        self._section, self._folder, self._database = section, folder, database
        self._chain, self._clock_ms = chain, clock_ms
        self._settings = Settings(section)
        self._mail_calls = Bulkhead("email", "rpc.busy")
        self._push = push.PushSender(section, self._vapid_key()) if section.push_hosts else None
        with database.read() as transaction:
            row = transaction.execute(POSITION.select()).first()
        self._position = (
            Place(chain.tip.height, EVENT_INDEX_LAST) if row is None else Place(row.height, row.event)
        )

    def _vapid_key(self) -> bytes:
        with self._database.write() as transaction:
            transaction.insert_new(
                KEYS, {"name": "vapid", "value": transaction.encrypt(None, push.new_key())}
            )
            return transaction.decrypt(
                transaction.execute(KEYS.select().where(KEYS.c.name == "vapid")).one().value
            )

    def configure(self, person_id: bytes, change: calls.NotificationChange) -> calls.NotificationSettings:
        """Apply a person's change, and return their settings. Raises Refused `notifications.*`, `erasure.erased`."""
        with self._database.write() as transaction:
            # This check holds the write lock, so that no address can follow the deletion of the patient's rows.
            if patient_erased(self._chain.state, person_id):
                raise Refused("erasure.erased", person_id.hex())
            keys_replaced_ms = self._remove_lost_devices(transaction, person_id)
            error = self._settings.apply(transaction, person_id, change, self._clock_ms(), keys_replaced_ms)
            settings = self._settings.describe(
                transaction, person_id, self._push.public_key if self._push else ""
            )
        if error is not None:
            raise error
        return settings

    def notify(self, person_id: bytes) -> None:
        """Queue a non-urgent notification for one person."""
        with self._database.write() as transaction:
            self._enqueue(transaction, {person_id: False}, self._clock_ms())

    def tell_of_lost_request(self, person_id: bytes) -> None:
        """Queue an urgent notification that asks a person to repeat a request that the ledger has lost."""
        with self._database.write() as transaction:
            for key, channel in store.channels_of(transaction, person_id).items():
                store.put(
                    transaction,
                    person_id,
                    key,
                    msgspec.structs.replace(channel, has_lost_request=not channel.code),
                )
            self._enqueue(transaction, {person_id: True}, self._clock_ms())

    def _enqueue(
        self, transaction: DatabaseTransaction, urgency_by_person: Mapping[bytes, bool], now_ms: int
    ) -> None:
        for person_id in urgency_by_person:
            self._remove_lost_devices(transaction, person_id)
        store.enqueue(transaction, urgency_by_person, now_ms)

    def _remove_lost_devices(self, transaction: DatabaseTransaction, person_id: bytes) -> int:
        """Remove the channels that a person's lost keys added, and return when those were replaced, or 0.

        This follows the state and not an event, because a restore can bring a subscription back.
        """
        suspension = SUSPENSIONS.get(self._chain.state, person_id)
        if suspension is None:
            return 0
        store.remove_lost_devices(transaction, person_id, suspension.replaced_ms)
        return suspension.replaced_ms

    def follow(self) -> bool:
        """Queue the notifications for one page of events, and store the new event position in the same transaction.
        Return whether more events may follow.
        """
        chain, now_ms = self._chain, self._clock_ms()
        self._retry_events(now_ms)
        # A snapshot skips blocks, and a recovery from a lost quorum discards some.
        oldest_position, newest_position = (
            Place(chain.base, EVENT_INDEX_LAST),
            Place(chain.tip.height, EVENT_INDEX_LAST),
        )
        cursor = min(max(self._position, oldest_position), newest_position)
        page, next_position = chain.events_of_kinds(cursor, EVENTS_READ_MAX, tuple(events.urgency_by_kind()))
        if next_position == self._position:
            return False
        with self._database.write() as transaction:
            if self._try_events(transaction, page, now_ms) is not None:
                for event in page:
                    self._handle_event(transaction, event, now_ms)
            transaction.upsert(
                POSITION, {"id": 1, "height": next_position.height, "event": next_position.index}
            )
        self._position = next_position
        return next_position.height < chain.tip.height

    def _try_events(
        self, transaction: DatabaseTransaction, page: Sequence[Event], now_ms: int
    ) -> Exception | None:
        """Queue the notifications of all these events or of none, and return the error. An outage propagates."""
        try:
            with transaction.savepoint():
                self._enqueue(transaction, events.recipients(page, self._chain.state, now_ms), now_ms)
        except Exception as error:
            if is_outage(error):
                raise
            return error
        return None

    def _handle_event(self, transaction: DatabaseTransaction, event: Event, now_ms: int) -> None:
        """Queue one event's notifications, or store the event as a failed item."""
        payload = msgspec.msgpack.encode(event)
        patient = self._database.patient_ref(event.subjects[0]) if event.subjects else None
        key = self._database.lookup("notifications.event", payload)
        item = JobItem(EVENTS_JOB, key, patient, payload, is_discardable=True)
        # A stored event must not become too old while it waits.
        event = (
            msgspec.structs.replace(event, time_ms=now_ms) if failed_items.find(transaction, item) else event
        )
        if (error := self._try_events(transaction, [event], now_ms)) is None:
            failed_items.finish(transaction, item)
        else:
            failed_items.record(transaction, item, error, now_ms)
            self._progress[EVENTS_JOB].note_item_failure(error)

    def _retry_events(self, now_ms: int) -> None:
        with self._database.read() as transaction:
            if not failed_items.due(transaction, EVENTS_JOB, now_ms):
                return
        with self._database.write() as transaction:
            for row in failed_items.due(transaction, EVENTS_JOB, now_ms):
                item = failed_items.item_of(transaction, row)
                if row.is_discarded:
                    failed_items.finish(transaction, item)
                else:
                    self._handle_event(transaction, msgspec.msgpack.decode(item.payload, type=Event), now_ms)

    async def send_due(self, http: aiohttp.ClientSession) -> bool:
        """Attempt some of the notifications that are due, and return whether there were any."""
        batch, has_requests = await self._database.query(self._due)
        if has_requests:
            await self._database.run(self._revisit)
        results = await asyncio.gather(*(self._attempt(http, notification) for notification in batch))
        for notification, result in zip(batch, results, strict=True):
            if isinstance(result, Exception):
                await self._database.run(self._record_error, notification, result)
            else:
                await self._database.run(self._record, notification, *result)
        return bool(batch) or has_requests

    def _due(self) -> tuple[list[Pending], bool]:
        """Return the notifications that are due, and whether an operator has retried or discarded a failed one."""
        with self._database.read() as transaction:
            batch = store.due(transaction, self._clock_ms(), SENDS_AT_ONCE)
            return batch, bool(failed_items.due(transaction, DELIVERY_JOB, 0))

    def _revisit(self) -> None:
        with self._database.write() as transaction:
            store.revisit(transaction, self._clock_ms())

    async def _attempt(
        self, http: aiohttp.ClientSession, notification: Pending
    ) -> tuple[Channel, Attempt] | Exception:
        def read_channel() -> Channel:
            with self._database.read() as transaction:
                return transaction.unpack(notification.packed_channel, Channel)

        try:
            channel = await self._database.query(read_channel)
            return channel, await self._send(http, channel, is_urgent=notification.is_urgent)
        except Exception as error:  # noqa: BLE001 - It is stored, and the other notifications continue.
            return error

    async def _send(self, http: aiohttp.ClientSession, channel: Channel, *, is_urgent: bool) -> Attempt:
        section = self._section
        message = messages.news(channel.language, is_urgent=is_urgent)
        if channel.has_lost_request:
            message = messages.lost_request(channel.language)
        if channel.kind == "push" and self._push is not None:
            return await self._push.send(http, channel, message)
        if channel.kind == "push" or not section.smtp_host:
            return Attempt(Outcome.OBSOLETE, "the operator has turned this channel off")
        if not channel.code:
            message = messages.as_email(message, channel.language, section.portal_url)
        elif is_code_valid(channel, self._clock_ms()):
            message = messages.confirmation(channel.language, channel.code)
        else:
            return Attempt(Outcome.OBSOLETE, "the confirmation code has expired")
        return await self._mail_calls.run(
            mail.send, section, self._folder, channel.address, message, self.outbound
        )

    def _record_error(self, notification: Pending, error: Exception) -> None:
        now_ms, wait_s = self._clock_ms(), BACKOFF.delay_s(notification.failures + 1)
        with self._database.write() as transaction:
            store.postpone(transaction, notification, now_ms + int(wait_s * 1000))
            store.note_failure(transaction, notification, error, now_ms)
        self._progress[DELIVERY_JOB].note_item_failure(error)

    def _record(self, notification: Pending, channel: Channel, attempt: Attempt) -> None:
        outcome, reason, requested_wait_s = attempt
        now_ms, attempts = self._clock_ms(), notification.failures + 1
        will_retry = outcome is Outcome.RETRY and attempts < ATTEMPTS_MAX
        with self._database.write() as transaction:
            if outcome is Outcome.SENT and channel.has_lost_request:
                store.clear_lost_request(transaction, notification)
            if outcome is Outcome.GONE:
                store.remove(transaction, notification.key)
            elif will_retry:
                wait_s = max(BACKOFF.delay_s(attempts), requested_wait_s)
                store.postpone(transaction, notification, now_ms + int(wait_s * 1000))
            else:
                # A confirmation code does not delay the first notification, and the person can ask for another.
                store.finish(transaction, notification, 0 if channel.code else now_ms)
                if outcome in (Outcome.RETRY, Outcome.REJECTED) and not channel.code:
                    # No operator can repair a mailbox, so its item must not raise the alert for failed items.
                    is_mailbox_unknown = outcome is Outcome.REJECTED and channel.kind == "email"
                    code = (
                        "notifications.unknown_mailbox" if is_mailbox_unknown else "notifications.undelivered"
                    )
                    error = Refused(code, f"{channel.kind}: {reason}")
                    store.note_failure(transaction, notification, error, now_ms)
                else:
                    failed_items.finish(transaction, notification.item)
        if outcome not in (Outcome.SENT, Outcome.GONE):
            log_event = "notifications.postponed" if will_retry else "notifications.dropped"
            _log.warning(log_event, channel=channel.kind, reason=reason, attempts=attempts)
