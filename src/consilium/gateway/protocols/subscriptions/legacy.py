"""Import an earlier release's `subscriptions.sqlite`."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.crypto import boxes
from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.gateway.protocols.subscriptions.models import NumberedEvent, Subscription
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.protocols.subscriptions.schema import PROGRESS, QUEUED_PROPOSALS, save_subscription
from consilium.gateway.protocols.subscriptions.store import LEDGER, enqueue, save_event
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.gateway.shared.state.legacy import endpoint_paths, require_stopped, wallet_of
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

SETTINGS_KEY: Final = Tag("consilium/subscriptions/1")


def paths(config: Config) -> list[Path]:
    """Return the path of the earlier release's database, which may not exist."""
    return endpoint_paths(config, "subscriptions.sqlite")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the subscriptions with their queues, event numbers and cursor."""
    require_stopped(path)
    try:
        with read_sqlite(path) as legacy_db:
            if legacy_db.execute("SELECT 1 FROM sqlite_master").fetchone():
                _copy(transaction, legacy_db)
    except sqlite3.Error as error:
        raise Refused("gateway.subscriptions_unusable", str(error)) from None


def _copy(transaction: DatabaseTransaction, legacy_db: sqlite3.Connection) -> None:
    key = SETTINGS_KEY.digest(wallet_of(transaction).root)
    for subscription_id, subscriber_json, encrypted_settings, *other_fields in legacy_db.execute(
        "SELECT id, who, asked, status, error, since, told FROM subscription ORDER BY rowid"
    ):
        settings = msgspec.json.decode(boxes.unlock(key, encrypted_settings), type=SubscriptionSettings)
        subscriber = msgspec.json.decode(subscriber_json, type=Subscriber)
        save_subscription(transaction, Subscription(subscription_id, subscriber, settings, *other_fields))
    for row in legacy_db.execute("SELECT subscription, patient, about, time_ms FROM waiting ORDER BY place"):
        enqueue(transaction, *row)
    for subscription_id, is_sent, *event_fields in legacy_db.execute(
        "SELECT subscription, sent, number, patient, about, focus, time_ms FROM event"
    ):
        save_event(transaction, subscription_id, NumberedEvent(*event_fields), is_sent=bool(is_sent))
    for (cursor,) in legacy_db.execute("SELECT cursor FROM heard WHERE what = 'ledger'"):
        transaction.upsert(PROGRESS, {"name": LEDGER, "value": cursor})
    transaction.insert_new(
        QUEUED_PROPOSALS,
        [{"id": proposal_id} for (proposal_id,) in legacy_db.execute("SELECT id FROM proposal")],
    )
