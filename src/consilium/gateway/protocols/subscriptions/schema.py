"""The tables of subscriptions and their event queues, and what an erasure and a restore do to them.

Erasing a patient deletes a subscription that names only her. One that also names other patients is turned off.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

import msgspec
import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.gateway.protocols.subscriptions.models import OFF, Subscription
from consilium.runtime.clock import wall_ms

SKIPPED_WITH_JOURNAL: Final = 1_000_000
"""How many event numbers a restore with the journal skips.

This is far more than a subscription can use in the few seconds by which the journal may lag.
"""
SKIPPED_WITHOUT_JOURNAL: Final = 1_000_000_000
REVISION: Final = "revision"
ERASED: Final = (
    "A patient whom the filters named has been erased. Check the filters, and restart the subscription."
)
_PATIENT_FILTER: Final = re.compile(r"(?:\bpatient=|:Patient=|^Patient\?(?:.*&)?_id=)[^&]*|Patient/\w+")
_ID: Final = re.compile(r"\b[0-9a-f]{32}\b")

SCHEMA: Final = StoreSchema("subscriptions", legacy="consilium.gateway.protocols.subscriptions.legacy")
SUBSCRIPTIONS: Final = SCHEMA.table(
    "subscriptions",
    sa.Column("id", sa.Text, primary_key=True),
    patient_column(nullable=True),
    sa.Column("practitioner", sa.LargeBinary, nullable=False, index=True),
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("revision", sa.BigInteger, nullable=False),
    sa.Column("status", sa.Text, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A subscription can concern several patients, who each own a mention.",
        until="the subscription is deleted",
    ),
)
"""The table of subscriptions. The patient column is set only if a subscription concerns exactly one patient."""
MENTIONS: Final = SCHEMA.table(
    "mentions",
    sa.Column("subscription", sa.Text, primary_key=True),
    patient_column(primary_key=True),
)
"""The patients whom each subscription names."""
EVENT_NUMBERS: Final = SCHEMA.table(
    "event_numbers",
    sa.Column("subscription", sa.Text, primary_key=True),
    sa.Column("last", sa.BigInteger, nullable=False),
    unowned=Unowned("A row holds only a number.", until="the subscription is deleted"),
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
"""The newest version of each resource that a subscriber was notified of. Its later changes bypass the filters."""
PROGRESS: Final = SCHEMA.table(
    "progress",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.Text, nullable=False),
    unowned=Unowned("A row holds only a position.", until="the database is deleted"),
)
"""The table of named progress values: the positions up to which ledger events and proposed consents have been queued,
and a counter of changes to subscriptions.
"""
QUEUED_PROPOSALS: Final = SCHEMA.table(
    "queued_proposals",
    sa.Column("id", sa.Text, primary_key=True),
    unowned=Unowned("A row holds only a random id.", until="the gateway has passed the proposal"),
)
"""The proposed consents that an earlier release had already queued."""
CONNECTIONS: Final = SCHEMA.table(
    "connections",
    sa.Column("subscription", sa.Text, primary_key=True),
    sa.Column("gateway", sa.Text, nullable=False),
    short_lived="A restore ends every connection.",
    unowned=Unowned("A row names a gateway.", until="the subscription is deleted"),
)
"""The gateway at which each subscription was last bound to a WebSocket."""


def save_subscription(transaction: DatabaseTransaction, subscription: Subscription) -> None:
    """Write a subscription, except for its event number. If it is switched off, clear its queue."""
    database = transaction.database
    filter_patients = {
        patient for filter_text in subscription.asked.filters for patient in _ids_in(filter_text)
    }
    sole_patient = subscription.who.patient
    if sole_patient is None and len(filter_patients) == 1 and all(map(_ids_in, subscription.asked.filters)):
        (sole_patient,) = filter_patients
    patient_ref = None if sole_patient is None else database.patient_ref(sole_patient)
    revision = _next_revision(transaction)
    position = transaction.execute(
        sa.select(SUBSCRIPTIONS.c.position).where(SUBSCRIPTIONS.c.id == subscription.id)
    ).scalar()
    row = {
        "id": subscription.id,
        "patient": patient_ref,
        "practitioner": database.lookup("subscriptions.practitioner", subscription.who.practitioner),
        "position": position or revision,
        "revision": revision,
        "status": subscription.status,
        "value": transaction.pack(patient_ref, msgspec.structs.replace(subscription, told=0)),
    }
    transaction.upsert(SUBSCRIPTIONS, row)
    transaction.insert_new(EVENT_NUMBERS, {"subscription": subscription.id, "last": subscription.told})
    transaction.execute(MENTIONS.delete().where(MENTIONS.c.subscription == subscription.id))
    patient_refs = {patient_ref, *map(database.patient_ref, filter_patients)} - {None}
    transaction.insert(
        MENTIONS, [{"subscription": subscription.id, "patient": patient} for patient in patient_refs]
    )
    if subscription.status == OFF:
        transaction.execute(QUEUE.delete().where(QUEUE.c.subscription == subscription.id))
        transaction.execute(EVENTS.delete().where(EVENTS.c.subscription == subscription.id, ~EVENTS.c.sent))


def delete_subscription(transaction: DatabaseTransaction, subscription_id: str) -> None:
    """Delete a subscription and its events."""
    transaction.execute(SUBSCRIPTIONS.delete().where(SUBSCRIPTIONS.c.id == subscription_id))
    for table in (MENTIONS, EVENT_NUMBERS, QUEUE, EVENTS, NOTIFIED, CONNECTIONS):
        transaction.execute(table.delete().where(table.c.subscription == subscription_id))
    _next_revision(transaction)


def _next_revision(transaction: DatabaseTransaction) -> int:
    """Increment and return the revision, from which all gateways learn that a subscription has changed."""
    revision = transaction.next_number("subscriptions.revision")
    transaction.upsert(PROGRESS, {"name": REVISION, "value": str(revision)})
    return revision


def _ids_in(search: str) -> list[bytes]:
    """Return the ledger ids of the patients whom a filter names."""
    return [
        bytes.fromhex(hex_id)
        for patient_filter in _PATIENT_FILTER.findall(unquote(search))
        for hex_id in _ID.findall(patient_filter)
    ]


@SCHEMA.before_erasure
def _forget_patient(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the subscriptions that concern only this patient.

    Switch off those that also name other patients, and remove this patient's filters from them.
    """
    patient_ref = transaction.database.patient_ref(patient)
    mentioning_query = sa.select(MENTIONS.c.subscription).where(MENTIONS.c.patient == patient_ref)
    for row in transaction.execute(
        SUBSCRIPTIONS.select().where(SUBSCRIPTIONS.c.id.in_(mentioning_query))
    ).all():
        if row.patient == patient_ref:
            delete_subscription(transaction, row.id)
            continue
        subscription = transaction.unpack(row.value, Subscription)
        settings = msgspec.structs.replace(
            subscription.asked,
            filters=tuple(
                filter_text
                for filter_text in subscription.asked.filters
                if patient not in _ids_in(filter_text)
            ),
        )
        save_subscription(
            transaction, msgspec.structs.replace(subscription, asked=settings, status=OFF, error=ERASED)
        )


@SCHEMA.after_restore
def _skip_event_numbers(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """After a restore, skip all the event numbers that a subscription may have used, and renumber its unsent events."""
    subscription_ids = transaction.execute(sa.select(SUBSCRIPTIONS.c.id)).scalars().all()
    for table in (
        MENTIONS,
        EVENT_NUMBERS,
        QUEUE,
        EVENTS,
        NOTIFIED,
    ):  # The journal or an erasure may have removed subscriptions.
        transaction.execute(table.delete().where(table.c.subscription.not_in(sa.select(SUBSCRIPTIONS.c.id))))
    for subscription_id in subscription_ids:
        last_number_query = sa.select(EVENT_NUMBERS.c.last).where(
            EVENT_NUMBERS.c.subscription == subscription_id
        )
        last_number = transaction.execute(last_number_query).scalar() or 0
        # The time differs for each restore, so two restores of one backup do not continue at the same number.
        last_number = (
            last_number + SKIPPED_WITH_JOURNAL
            if has_journal
            else max(last_number + SKIPPED_WITHOUT_JOURNAL, wall_ms())
        )
        is_own = EVENTS.c.subscription == subscription_id
        unsent_query = sa.select(EVENTS.c.number).where(is_own, ~EVENTS.c.sent).order_by(EVENTS.c.number)
        for number in transaction.execute(unsent_query).scalars().all():
            last_number += 1
            transaction.execute(
                EVENTS.update().where(is_own, EVENTS.c.number == number).values(number=last_number)
            )
        transaction.upsert(EVENT_NUMBERS, {"subscription": subscription_id, "last": last_number})
    if not subscription_ids:
        return []
    return [
        f"The event numbers of {len(subscription_ids)} subscriptions skip ahead. Events since the backup may be "
        "delivered again under new numbers."
    ]
