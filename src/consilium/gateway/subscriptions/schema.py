"""The tables of subscriptions and their event queues, and what an erasure and a restore do to them."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

import msgspec
import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, patient_column
from consilium.gateway.subscriptions.models import OFF, Subscription
from consilium.runtime.clock import wall_ms

SKIPPED_WITH_JOURNAL: Final = 1_000_000
"""Far more than a subscription can use in the seconds by which the journal may lag."""
SKIPPED_WITHOUT_JOURNAL: Final = 1_000_000_000
REVISION: Final = "revision"
ERASED: Final = (
    "A patient whom the filters named has been erased. Check the filters, and restart the subscription."
)
_PATIENT_FILTER: Final = re.compile(r"(?:\bpatient=|:Patient=|^Patient\?(?:.*&)?_id=)[^&]*|Patient/\w+")
_ID: Final = re.compile(r"\b[0-9a-f]{32}\b")

SCHEMA: Final = StoreSchema("subscriptions", legacy="consilium.gateway.subscriptions.legacy")
SUBSCRIPTIONS: Final = SCHEMA.table(
    "subscriptions",
    sa.Column("id", sa.Text, primary_key=True),
    patient_column(nullable=True),
    sa.Column("practitioner", sa.LargeBinary, nullable=False, index=True),
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("revision", sa.BigInteger, nullable=False),
    sa.Column("status", sa.Text, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    journaled=True,
)
"""A subscription that concerns exactly one patient belongs to that patient."""
MENTIONS: Final = SCHEMA.table(
    "mentions",
    sa.Column("subscription", sa.Text, primary_key=True),
    patient_column(primary_key=True),
    journaled=True,
)
"""The patients whom each subscription names."""
EVENT_NUMBERS: Final = SCHEMA.table(
    "event_numbers",
    sa.Column("subscription", sa.Text, primary_key=True),
    sa.Column("last", sa.BigInteger, nullable=False),
    journaled=True,
)
QUEUE: Final = SCHEMA.table(
    "queue",
    sa.Column("position", sa.BigInteger, primary_key=True),
    sa.Column("subscription", sa.Text, nullable=False),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_subscriptions_queue_subscription", "subscription", "position"),
)
EVENTS: Final = SCHEMA.table(
    "events",
    sa.Column("subscription", sa.Text, primary_key=True),
    sa.Column("number", sa.BigInteger, primary_key=True),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("sent", sa.Boolean, nullable=False),
    sa.Index("ix_subscriptions_events_unsent", "subscription", "sent", "number"),
)
NOTIFIED: Final = SCHEMA.table(
    "notified",
    sa.Column("subscription", sa.Text, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("focus", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
"""The newest version of each resource that a subscriber has been notified of. Its changes ignore the filters."""
PROGRESS: Final = SCHEMA.table(
    "progress",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.Text, nullable=False),
)
"""How far the ledger's events and the proposed consents have been queued, and the subscriptions' revision."""
QUEUED_PROPOSALS: Final = SCHEMA.table("queued_proposals", sa.Column("id", sa.Text, primary_key=True))
"""The proposed consents that an earlier release had already queued."""
CONNECTIONS: Final = SCHEMA.table(
    "connections",
    sa.Column("subscription", sa.Text, primary_key=True),
    sa.Column("gateway", sa.Text, nullable=False),
    backed_up=False,
)
"""The gateway at which each subscription was last bound to a WebSocket."""


def save_subscription(transaction: DatabaseTransaction, one: Subscription) -> None:
    """Write a subscription, except for its event number. If it is switched off, clear its queue."""
    database = transaction.database
    named = {patient for text in one.asked.filters for patient in _ids_in(text)}
    only = one.who.patient
    if only is None and len(named) == 1 and all(map(_ids_in, one.asked.filters)):
        (only,) = named
    ref = None if only is None else database.patient_ref(only)
    revision = _next_revision(transaction)
    position = transaction.execute(
        sa.select(SUBSCRIPTIONS.c.position).where(SUBSCRIPTIONS.c.id == one.id)
    ).scalar()
    row = {
        "id": one.id,
        "patient": ref,
        "practitioner": database.lookup("subscriptions.practitioner", one.who.practitioner),
        "position": position or revision,
        "revision": revision,
        "status": one.status,
        "value": transaction.pack(ref, msgspec.structs.replace(one, told=0)),
    }
    transaction.upsert(SUBSCRIPTIONS, row)
    transaction.insert_new(EVENT_NUMBERS, {"subscription": one.id, "last": one.told})
    transaction.execute(MENTIONS.delete().where(MENTIONS.c.subscription == one.id))
    refs = {ref, *map(database.patient_ref, named)} - {None}
    transaction.insert(MENTIONS, [{"subscription": one.id, "patient": patient} for patient in refs])
    if one.status == OFF:
        transaction.execute(QUEUE.delete().where(QUEUE.c.subscription == one.id))
        transaction.execute(EVENTS.delete().where(EVENTS.c.subscription == one.id, ~EVENTS.c.sent))


def delete_subscription(transaction: DatabaseTransaction, identifier: str) -> None:
    """Delete a subscription and its events."""
    transaction.execute(SUBSCRIPTIONS.delete().where(SUBSCRIPTIONS.c.id == identifier))
    for table in (MENTIONS, EVENT_NUMBERS, QUEUE, EVENTS, NOTIFIED, CONNECTIONS):
        transaction.execute(table.delete().where(table.c.subscription == identifier))
    _next_revision(transaction)


def _next_revision(transaction: DatabaseTransaction) -> int:
    """Tell all gateways that a subscription has changed."""
    revision = transaction.next_number("subscriptions.revision")
    transaction.upsert(PROGRESS, {"name": REVISION, "value": str(revision)})
    return revision


def _ids_in(search: str) -> list[bytes]:
    """Return the ledger ids of the patients whom a filter names."""
    return [
        bytes.fromhex(one) for value in _PATIENT_FILTER.findall(unquote(search)) for one in _ID.findall(value)
    ]


@SCHEMA.before_erasure
def _forget_patient(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the patient's own subscriptions. Switch off those that also name others, without the patient's filters."""
    ref = transaction.database.patient_ref(patient)
    naming = sa.select(MENTIONS.c.subscription).where(MENTIONS.c.patient == ref)
    for row in transaction.execute(SUBSCRIPTIONS.select().where(SUBSCRIPTIONS.c.id.in_(naming))).all():
        if row.patient == ref:
            delete_subscription(transaction, row.id)
            continue
        one = transaction.unpack(row.value, Subscription)
        asked = msgspec.structs.replace(
            one.asked, filters=tuple(text for text in one.asked.filters if patient not in _ids_in(text))
        )
        save_subscription(transaction, msgspec.structs.replace(one, asked=asked, status=OFF, error=ERASED))


@SCHEMA.after_restore
def _skip_event_numbers(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """Continue each subscription above any number that it may have used, and renumber its undelivered events."""
    subscriptions = transaction.execute(sa.select(SUBSCRIPTIONS.c.id)).scalars().all()
    for table in (
        MENTIONS,
        EVENT_NUMBERS,
        QUEUE,
        EVENTS,
        NOTIFIED,
    ):  # The journal or an erasure may have removed subscriptions.
        transaction.execute(table.delete().where(table.c.subscription.not_in(sa.select(SUBSCRIPTIONS.c.id))))
    for subscription in subscriptions:
        stored = sa.select(EVENT_NUMBERS.c.last).where(EVENT_NUMBERS.c.subscription == subscription)
        last = transaction.execute(stored).scalar() or 0
        # The time differs for each restore, so two restores of one backup do not continue at the same number.
        last = last + SKIPPED_WITH_JOURNAL if has_journal else max(last + SKIPPED_WITHOUT_JOURNAL, wall_ms())
        is_own = EVENTS.c.subscription == subscription
        unsent = sa.select(EVENTS.c.number).where(is_own, ~EVENTS.c.sent).order_by(EVENTS.c.number)
        for number in transaction.execute(unsent).scalars().all():
            last += 1
            transaction.execute(EVENTS.update().where(is_own, EVENTS.c.number == number).values(number=last))
        transaction.upsert(EVENT_NUMBERS, {"subscription": subscription, "last": last})
    if not subscriptions:
        return []
    return [
        f"The event numbers of {len(subscriptions)} subscriptions skip ahead. Events since the backup may be "
        "delivered again under new numbers."
    ]
