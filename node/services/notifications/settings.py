"""Apply a person's changes to their push subscriptions and their email address."""

from __future__ import annotations

import hashlib
import hmac
import secrets
from typing import Final

import msgspec

from consilium.client.rpc import patient_requests as calls
from consilium.config.sections.services import NotificationsSection
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction
from consilium.ledger.errors import Refused
from consilium.node.services.notifications import mail, push, store
from consilium.node.services.notifications.store import Channel
from consilium.runtime.rate_limit import RateLimiter

DEVICES_MAX: Final = 10
CODE_DIGITS: Final = 6
CODE_VALID_MS: Final = 60 * 60 * 1000
WRONG_CODES_MAX: Final = 5
CODES_PER_DAY_MAX: Final = 5
"""The limit for each person and for each address, so that nobody can flood a stranger's mailbox."""


class Settings:
    """Changes people's channels. The database's write lock serialises the calls."""

    def __init__(self, section: NotificationsSection) -> None:
        self._section = section
        self._code_rate_limiter = RateLimiter(CODES_PER_DAY_MAX, DAY_MS)

    def apply(
        self,
        transaction: DatabaseTransaction,
        person: bytes,
        change: calls.NotificationChange,
        now_ms: int,
        keys_replaced_ms: int,
    ) -> Refused | None:
        """Apply a change. It is idempotent. Raises Refused `notifications.*`.

        The error for a wrong code is returned instead, so that the transaction still counts the attempt.
        """
        channels = store.channels_of(transaction, person)
        email_key = store.key_of(transaction, person)
        match change:
            case calls.AddPush(endpoint, p256dh, auth, language):
                channel, key = (
                    Channel("push", endpoint, language, p256dh, auth, keys_replaced_ms=keys_replaced_ms),
                    store.key_of(transaction, person, endpoint),
                )
                push.require_usable(channel, self._section.push_hosts)
                if len(channels.keys() - {key, email_key}) >= DEVICES_MAX:
                    raise Refused("notifications.too_many_devices", f"the limit is {DEVICES_MAX}")
                store.put(transaction, person, key, channel)
            case calls.RemovePush(endpoint):
                for key, existing_channel in channels.items():
                    if existing_channel.kind == "push" and endpoint in ("", existing_channel.address):
                        store.remove(transaction, key)
            case calls.SetEmail():
                self._set_email(
                    transaction, person, change, channels.get(email_key), now_ms, keys_replaced_ms
                )
            case calls.ConfirmEmail(code):
                return _confirm(transaction, person, channels.get(email_key), code, now_ms)
            case calls.RemoveEmail():
                store.remove(transaction, email_key)
        return None

    def _set_email(
        self,
        transaction: DatabaseTransaction,
        person: bytes,
        change: calls.SetEmail,
        existing_channel: Channel | None,
        now_ms: int,
        keys_replaced_ms: int,
    ) -> None:
        if not self._section.smtp_host:
            raise Refused("notifications.not_allowed", "this institution sends no email")
        address = mail.normalised(change.address)
        if (
            existing_channel is not None
            and existing_channel.address == address
            and (not existing_channel.code or is_code_valid(existing_channel, now_ms))
        ):
            return
        if self._code_rate_limiter.take(person) or self._code_rate_limiter.take(address.lower()):
            raise Refused("notifications.too_many_codes", f"the limit is {CODES_PER_DAY_MAX} a day")
        code = f"{secrets.randbelow(10**CODE_DIGITS):0{CODE_DIGITS}}"
        key, patient_ref = store.key_of(transaction, person), transaction.database.patient_ref(person)
        channel = Channel(
            "email",
            address,
            change.language,
            code=code,
            code_until_ms=now_ms + CODE_VALID_MS,
            keys_replaced_ms=keys_replaced_ms,
        )
        store.put(transaction, person, key, channel)
        store.schedule(transaction, key, patient_ref, "email", now_ms, is_urgent=True)

    def describe(
        self, transaction: DatabaseTransaction, person: bytes, push_key: str
    ) -> calls.NotificationSettings:
        """Return a person's settings."""
        channels = store.channels_of(transaction, person).values()
        email_channel = next((channel for channel in channels if channel.kind == "email"), None)
        return calls.NotificationSettings(
            push_key=push_key,
            devices=[
                hashlib.sha256(channel.address.encode()).hexdigest()
                for channel in channels
                if channel.kind == "push"
            ],
            offers_email=bool(self._section.smtp_host),
            email="" if email_channel is None else email_channel.address,
            is_email_confirmed=email_channel is not None and not email_channel.code,
        )


def is_code_valid(channel: Channel, now_ms: int) -> bool:
    """Return whether an unconfirmed address can still be confirmed with its code."""
    return now_ms < channel.code_until_ms and channel.wrong_codes < WRONG_CODES_MAX


def _confirm(
    transaction: DatabaseTransaction, person: bytes, channel: Channel | None, code: str, now_ms: int
) -> Refused | None:
    if channel is not None and not channel.code:
        return None
    if channel is None or not is_code_valid(channel, now_ms):
        return Refused("notifications.code_expired")
    key = store.key_of(transaction, person)
    if not hmac.compare_digest("".join(code.split()).encode(), channel.code.encode()):
        store.put(
            transaction, person, key, msgspec.structs.replace(channel, wrong_codes=channel.wrong_codes + 1)
        )
        return Refused("notifications.wrong_code")
    store.remove(transaction, key)  # This also drops a queued copy of the code.
    store.put(
        transaction, person, key, msgspec.structs.replace(channel, code="", code_until_ms=0, wrong_codes=0)
    )
    return None
