"""Health tips. A tip is stored once, and a patient sees those that were sent since they last opted in."""

from __future__ import annotations

from typing import Any, Final

import sqlalchemy as sa

from consilium.applications.messages.database import notifications
from consilium.applications.messages.database.schema import SUBSCRIBER_COUNTER, SUBSCRIPTIONS, TIPS
from consilium.applications.messages.errors import ALREADY_SENT, RATE_LIMITED
from consilium.applications.messages.model import Subscription, Tip
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction

TIPS_PER_DAY_MAX: Final = 3
TIPS_SHOWN_MAX: Final = 50


def subscription_of(transaction: DatabaseTransaction, patient: bytes) -> Subscription:
    """Return whether a patient has opted in to health tips. A patient who has never chosen is opted out."""
    row = _row_of(transaction, patient)
    return Subscription() if row is None else Subscription(bool(row.is_on), row.version)


def subscribe(transaction: DatabaseTransaction, patient: bytes, choice: Subscription) -> Subscription:
    """Opt a patient in or out if `choice` has the current version, and return the stored choice."""
    stored_choice = subscription_of(transaction, patient)
    if choice.version != stored_choice.version or choice.is_on == stored_choice.is_on:
        return stored_choice
    patient_ref = transaction.database.patient_ref(patient)
    row = {
        "is_on": choice.is_on,
        "version": stored_choice.version + 1,
        "after_tip": _last_number(transaction),
    }
    transaction.upsert(
        SUBSCRIPTIONS, {**row, "patient": patient_ref, "account": transaction.encrypt(patient_ref, patient)}
    )
    transaction.next_number(SUBSCRIBER_COUNTER, 1 if choice.is_on else -1)
    notifications.cancel_tip(transaction, patient)
    return Subscription(choice.is_on, stored_choice.version + 1)


def subscriber_count(transaction: DatabaseTransaction) -> int:
    """Return the number of patients who have opted in."""
    return transaction.counter_value(SUBSCRIBER_COUNTER)


def newest(transaction: DatabaseTransaction, after_number: int = 0) -> list[Tip]:
    """Return the newest tips whose number is above `after_number`."""
    query = (
        TIPS.select().where(TIPS.c.number > after_number).order_by(TIPS.c.number.desc()).limit(TIPS_SHOWN_MAX)
    )
    return [transaction.unpack(row.tip, Tip) for row in transaction.execute(query).all()]


def received_by(transaction: DatabaseTransaction, patient: bytes) -> list[Tip]:
    """Return the tips of a patient who has opted in, newest first."""
    row = _row_of(transaction, patient)
    return newest(transaction, row.after_tip) if row is not None and row.is_on else []


def send(transaction: DatabaseTransaction, tip: Tip) -> Tip:
    """Send a tip, unless it was already sent, and return it with its number of recipients.

    Raises Refused `messages.already_sent` or `messages.rate_limited`.
    """
    if (row := transaction.execute(TIPS.select().where(TIPS.c.id == tip.id)).first()) is not None:
        existing_tip = transaction.unpack(row.tip, Tip)
        if (existing_tip.title, existing_tip.text) != (tip.title, tip.text):
            raise ALREADY_SENT(tip.id)
        return existing_tip
    if (
        sum(recent_tip.sent_ms > tip.sent_ms - DAY_MS for recent_tip in newest(transaction))
        >= TIPS_PER_DAY_MAX
    ):
        raise RATE_LIMITED(f"the limit is {TIPS_PER_DAY_MAX} tips a day")
    sent_tip = Tip(tip.id, tip.title, tip.text, tip.sent_ms, tip.author, subscriber_count(transaction))
    tip_number = _last_number(transaction) + 1
    transaction.insert(
        TIPS, {"number": tip_number, "id": sent_tip.id, "tip": transaction.pack(None, sent_tip)}
    )
    notifications.queue_tip(transaction, sent_tip.sent_ms)
    return sent_tip


def _row_of(transaction: DatabaseTransaction, patient: bytes) -> sa.Row[Any] | None:
    patient_ref = transaction.database.patient_ref(patient)
    return transaction.execute(SUBSCRIPTIONS.select().where(SUBSCRIPTIONS.c.patient == patient_ref)).first()


def _last_number(transaction: DatabaseTransaction) -> int:
    return transaction.execute(sa.select(sa.func.max(TIPS.c.number))).scalar() or 0
