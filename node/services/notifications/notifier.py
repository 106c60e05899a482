"""Turn ledger events into queued notifications, and send the queue. Delivery is at least once."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import aiohttp
import structlog

from consilium.client.rpc import patient_requests as calls
from consilium.config.sections.services import NotificationsSection
from consilium.contracts.people.suspensions import SUSPENSIONS
from consilium.contracts.records.tombstones import patient_erased
from consilium.database import Database, DatabaseTransaction
from consilium.ledger.errors import Refused
from consilium.node.services.notifications import events, mail, messages, push, store
from consilium.node.services.notifications.outcomes import Attempt, Outcome
from consilium.node.services.notifications.settings import Settings, is_code_valid
from consilium.node.services.notifications.store import KEYS, POSITION, Pending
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
        # A snapshot skips blocks, and a recovery from a lost quorum discards some.
        oldest_position, newest_position = (
            Place(chain.base, EVENT_INDEX_LAST),
            Place(chain.tip.height, EVENT_INDEX_LAST),
        )
        cursor = min(max(self._position, oldest_position), newest_position)
        page, next_position = chain.events_of_kinds(cursor, EVENTS_READ_MAX, tuple(events.urgency_by_kind()))
        if next_position == self._position:
            return False
        recipients = events.recipients(page, chain.state, now_ms)
        with self._database.write() as transaction:
            self._enqueue(transaction, recipients, now_ms)
            transaction.upsert(
                POSITION, {"id": 1, "height": next_position.height, "event": next_position.index}
            )
        self._position = next_position
        return next_position.height < chain.tip.height

    async def send_due(self, http: aiohttp.ClientSession) -> bool:
        """Attempt some of the notifications that are due, and return whether there were any."""
        batch = await self._database.query(self._due)
        results = await asyncio.gather(*(self._send(http, notification) for notification in batch))
        for notification, attempt in zip(batch, results, strict=True):
            await self._database.run(self._record, notification, attempt)
        return bool(batch)

    def _due(self) -> list[Pending]:
        with self._database.read() as transaction:
            return store.due(transaction, self._clock_ms(), SENDS_AT_ONCE)

    async def _send(self, http: aiohttp.ClientSession, notification: Pending) -> Attempt:
        channel, section = notification.channel, self._section
        message = messages.news(channel.language, is_urgent=notification.is_urgent)
        if channel.kind == "push" and self._push is not None:
            return await self._push.send(http, channel, message)
        if channel.kind == "push" or not section.smtp_host:
            return Attempt(Outcome.REJECTED, "the operator has turned this channel off")
        if not channel.code:
            message = messages.as_email(message, channel.language, section.portal_url)
        elif is_code_valid(channel, self._clock_ms()):
            message = messages.confirmation(channel.language, channel.code)
        else:
            return Attempt(Outcome.REJECTED, "the confirmation code has expired")
        return await self._mail_calls.run(
            mail.send, section, self._folder, channel.address, message, self.outbound
        )

    def _record(self, notification: Pending, attempt: Attempt) -> None:
        outcome, reason, requested_wait_s = attempt
        now_ms, attempts = self._clock_ms(), notification.failures + 1
        will_retry = outcome is Outcome.RETRY and attempts < ATTEMPTS_MAX
        with self._database.write() as transaction:
            if outcome is Outcome.GONE:
                store.remove(transaction, notification.key)
            elif will_retry:
                wait_s = max(BACKOFF.delay_s(attempts), requested_wait_s)
                store.postpone(transaction, notification, now_ms + int(wait_s * 1000))
            else:
                store.finish(transaction, notification, now_ms)
        if outcome in (Outcome.RETRY, Outcome.REJECTED):
            log_event = "notifications.postponed" if will_retry else "notifications.dropped"
            _log.warning(log_event, channel=notification.channel.kind, reason=reason, attempts=attempts)
