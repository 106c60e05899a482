"""The choices that other providers have announced. The institution can read one only once it registers its patient."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.client.discovery.messages import Announce, Locator
from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange import registrations, work
from consilium.database.exchange.schema import ANNOUNCED_TERMS, ANNOUNCEMENTS

PER_LOCATOR_MAX: Final = 50

_GET: Final = sa.select(ANNOUNCEMENTS.c.value).where(ANNOUNCEMENTS.c.announcement == sa.bindparam("of"))
_WITH_TERM: Final = (
    sa.select(ANNOUNCED_TERMS.c.announcement)
    .where(ANNOUNCED_TERMS.c.term == sa.bindparam("term"))
    .limit(PER_LOCATOR_MAX)
)


class ReceivedAnnouncement(msgspec.Struct, frozen=True):
    """A provider's announcement. It is a refusal if it has a `query`, and otherwise an agreement."""

    member: bytes
    locators: list[Locator]
    query: bytes


def store(transaction: DatabaseTransaction, member: bytes, request: Announce, now_ms: int) -> None:
    """Store, replace or withdraw an announcement, and queue the accounts that it may concern."""
    key = transaction.database.lookup("exchange.announcement", member, request.id)
    earlier = _find(transaction, key)
    for table in (ANNOUNCEMENTS, ANNOUNCED_TERMS):
        transaction.execute(table.delete().where(table.c.announcement == key))
    if request.locators:
        value = transaction.pack(None, ReceivedAnnouncement(member, request.locators, request.query))
        transaction.insert(ANNOUNCEMENTS, {"announcement": key, "value": value, "received_ms": now_ms})
        terms = {registrations.term_of(transaction, locator.id) for locator in request.locators}
        transaction.insert(
            ANNOUNCED_TERMS,
            [{"term": term, "announcement": key, "received_ms": now_ms} for term in sorted(terms)],
        )
    locator_ids = [locator.id for locator in (*request.locators, *(earlier.locators if earlier else ()))]
    still_named = {
        found.account
        for found in registrations.with_locators(transaction, [locator.id for locator in request.locators])
    }
    for registration in registrations.with_locators(transaction, locator_ids):
        work.request(transaction, registration.account)
        if request.query and registration.account not in still_named:
            # A correction has given the refusal to another person. The member's other refusals are read again.
            registrations.change(
                transaction,
                registration.account,
                lambda stored: replace(
                    stored, refusers=tuple(refuser for refuser in stored.refusers if refuser.member != member)
                ),
            )


def with_locators(
    transaction: DatabaseTransaction, locator_ids: Collection[bytes]
) -> list[ReceivedAnnouncement]:
    """Return the announcements that have any of the locators."""
    keys = {
        key: None
        for locator_id in locator_ids
        for key in transaction.execute(_WITH_TERM, {"term": registrations.term_of(transaction, locator_id)})
        .scalars()
        .all()
    }
    return list(filter(None, (_find(transaction, key) for key in keys)))


def _find(transaction: DatabaseTransaction, key: bytes) -> ReceivedAnnouncement | None:
    value = transaction.execute(_GET, {"of": key}).scalar()
    return None if value is None else transaction.unpack(value, ReceivedAnnouncement)
