"""The subscription store under two gateways, an erasure and a restore."""

import pytest

from consilium.client.events import Bookmark
from consilium.client.rpc import Cursor
from consilium.database.jobs import failed_items
from consilium.gateway.protocols.subscriptions import topics
from consilium.gateway.protocols.subscriptions.event_collector import EventCollector, _Match
from consilium.gateway.protocols.subscriptions.models import ACTIVE, OFF, Subscription
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.protocols.subscriptions.schema import (
    SCHEMA,
    SKIPPED_WITH_JOURNAL,
    SKIPPED_WITHOUT_JOURNAL,
)
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.shared.core.subscribers import Subscriber
from tests.unit.gateway.stored import stored_bytes

ADA, BEN = b"A" * 16, b"B" * 16


def subscribe(store, identifier, *filters, patient=None):
    asked = SubscriptionSettings(topics.RECORD.url, "https://hook.example/canary", filters=filters)
    store.add(
        Subscription(identifier, Subscriber(b"L" * 16, "app", patient), asked, ACTIVE, "", str(Cursor(1, 0)))
    )


def queue(store, identifier, height, patient=ADA):
    """Queue an event as a gateway's follower does."""
    follower = EventCollector(None, store, None, int, print, list_filters=None).events_job
    store.database.prepare(failed_items.SCHEMA)
    item = failed_items.JobItem(follower.name, b"event")
    follower._advance(Bookmark(Cursor(height, 0)), item, _Match([identifier], patient, b"bundle", 0), None)


def notify(store, identifier, height, patient=ADA):
    queue(store, identifier, height, patient)
    store.number_event(identifier, store.next_queued(identifier), [(f"Observation/{height}", b"record")])


def test_two_gateways_queue_and_number_an_event_once(database):
    gateways = Store(database), Store(database)
    subscribe(gateways[0], "s")
    for store in gateways:
        queue(store, "s", 2)
    event = gateways[0].next_queued("s")
    assert gateways[1].next_queued("s", event.position) is None
    for store in gateways:
        store.number_event("s", event, [("Observation/1", b"record")])
    assert [one.number for one in gateways[1].unsent("s", 10)] == [1]
    assert gateways[1].start(Cursor(9, -1)) == Cursor(2, 0)


def test_an_erasure_removes_a_patient_from_subscriptions_and_their_events(database):
    store = Store(database)
    of_ada, of_ben = (f"Observation?patient=Patient%2F{one.hex()}" for one in (ADA, BEN))
    subscribe(store, "launched", patient=ADA)
    subscribe(store, "filtered", of_ada)
    subscribe(store, "both", of_ada, of_ben)
    subscribe(store, "all")
    for height, patient in ((2, ADA), (3, BEN)):
        notify(store, "all", height, patient)
    assert len(store.active()) == 4
    stored = stored_bytes(database)
    assert not [one for one in (ADA, ADA.hex().encode(), b"canary", b"Observation") if one in stored]

    database.erase(ADA, [SCHEMA])
    assert list(store.active()) == ["all"]
    both, everything = store.of(b"L" * 16)
    assert (both.status, both.asked.filters, everything.told) == (OFF, (of_ben,), 2)
    assert [(one.number, one.patient) for one in store.unsent("all", 10)] == [(2, BEN)]


@pytest.mark.parametrize(
    ("has_journal", "skipped"), [(True, SKIPPED_WITH_JOURNAL), (False, SKIPPED_WITHOUT_JOURNAL)]
)
def test_a_restore_skips_event_numbers_and_renumbers_undelivered_events(database, has_journal, skipped):
    store = Store(database)
    subscribe(store, "s")
    for height in (2, 3):
        notify(store, "s", height)
    store.mark_sent("s", [1])
    with database.write() as transaction:
        assert [hook(transaction, has_journal) for hook in SCHEMA.restore_hooks] != [[]]
    notify(store, "s", 4)
    old, new = store.unsent("s", 10)
    assert (old.focus, new.number) == ("Observation/3", old.number + 1)
    assert old.number > 2 + skipped
