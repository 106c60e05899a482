"""Append events to the event log, from which EPCIS exports and queries are answered.

These functions run within `InventoryDatabase.try_change`, so an event that the ledger rejects is rolled back from the
log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from consilium.appkit import lazy_module
from consilium.applications.supply.database.records import LoggedEvent, RecordedEvent
from consilium.applications.supply.database.stock import lots_of
from consilium.applications.supply.formats import epcis_json, epcis_writer, manual_bodies
from consilium.applications.supply.formats.event_bodies import EventBody, decode, encode
from consilium.applications.supply.formats.event_hash import event_hash
from consilium.applications.supply.formats.problems import Faults
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Commissioning, ErrorDeclaration, Event, Receiving
from consilium.formats import dates

if TYPE_CHECKING:
    from consilium.applications.supply.database import queries
    from consilium.applications.supply.database.unit_of_work import Inventory
else:  # This module imports SQLAlchemy, which commands without a database do not need.
    queries = lazy_module("consilium.applications.supply.database.queries")


def append(
    store: Inventory,
    reported_event: Event | ErrorDeclaration,
    body: EventBody | None,
    record: RecordedEvent | None,
    institution: bytes,
    time_ms: int,
) -> None:
    """Append an event unless the log has it already. `record` is None if the event is another member's."""
    is_declaration = isinstance(reported_event, ErrorDeclaration)
    event = reported_event.event if isinstance(reported_event, ErrorDeclaration) else reported_event
    event_id, digest = (event.id, event.hash) if record is None else (record.id, record.hash)
    if store.event_log.get(event_id, digest, is_declaration) is not None:
        return
    if record is None and event_id == digest and store.event_log.where(hash=digest):
        return
    if body is None:
        body = _manual_body(store, event, institution)
        if isinstance(reported_event, ErrorDeclaration):
            declaration = {"declarationTime": dates.format_instant(reported_event.declared_ms)}
            body = body._replace(json=encode(decode(body.json) | {"errorDeclaration": declaration}))
    labels = tuple(
        (label.of.link, label.lot, label.last_day)
        for label in body.labels
        if isinstance(label.of, gs1_keys.Pack | gs1_keys.Lot) and (label.lot or label.last_day)
    )
    is_own, sequence = record is not None, store.next_number()
    store.event_log.put(
        LoggedEvent(
            event_id, digest, is_declaration, is_own, sequence, event.time_ms, time_ms, body.json, labels
        )
    )


def is_exported(store: Inventory, record: RecordedEvent, event: Event) -> bool:
    """Return whether an event is our own export of a recorded event. Redaction gives the export a different hash."""
    logged_event = store.event_log.get(record.id, record.hash, False)
    if logged_event is None:
        return False
    ((_, fields),) = epcis_json.parse(epcis_writer.single_event(decode(logged_event.body)), Faults()).events
    return event_hash(fields) == event.hash


def _manual_body(store: Inventory, event: Event, institution: bytes) -> EventBody:
    partner_gln = getattr(event, "sender" if isinstance(event, Receiving) else "receiver", "")
    if gs1_keys.is_internal(partner_gln):
        partner_id = queries.partner(store.transaction(), partner_gln)
        partner_gln = "" if partner_id is None else queries.public_gln_of(store.transaction(), partner_id)
    gtins = {getattr(label.of, "gtin", "") for label in event.labels}
    has_labels = isinstance(event, Commissioning) or (
        isinstance(event, Receiving) and any(lots_of(store, gtin, origin="outside") for gtin in gtins)
    )
    own_gln = queries.public_gln_of(store.transaction(), institution)
    return manual_bodies.body_of(event, own_gln, partner_gln, has_labels)
