"""Search and export the event log. All functions block.

A capture writes only the log. The index is brought up to date before a search, so an institution that never searches
does not pay for it. Events whose ledger transaction is still pending are invisible, because they may be undone.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.appkit import wall_ms
from consilium.applications.supply.database.records import EpcisExport, LoggedEvent
from consilium.applications.supply.database.schema import EVENT_LOG, EVENT_TERMS, EVENT_VALUES, EVENTS, UNDO
from consilium.applications.supply.database.unit_of_work import Inventory
from consilium.applications.supply.formats import epcis_writer, event_fields
from consilium.applications.supply.formats.epcis_writer import ExportedEvent
from consilium.applications.supply.formats.event_bodies import decode, encode
from consilium.applications.supply.formats.event_queries import EventQuery
from consilium.applications.supply.model.events import Event
from consilium.database import Database, DatabaseTransaction
from consilium.formats import dates

BATCH_EVENTS: Final = 100
BATCH_TERMS: Final = 5_000
"""The number of index rows after which a write transaction ends, so that other writers need not wait long."""
SCANNED_EVENTS_MAX: Final = 20_000
"""The number of events that a search examines for one page. The next page continues from there."""
PAGE_BYTES_MAX: Final = 8 * 1024 * 1024

_LOG: Final = EVENT_LOG.table.c
_TIMES: Final = {"eventTime": _LOG.event_ms, "recordTime": _LOG.recorded_ms}


class Position(NamedTuple):
    """The place of an event in a query's order."""

    sort_value: int
    sequence: int


class Page(NamedTuple):
    """Results of a query. If there may be more, `after` is the position at which the search continues."""

    events: list[ExportedEvent]
    after: Position | None


def export(transaction: DatabaseTransaction, since_ms: int | None, until_ms: int | None) -> EpcisExport:
    """Return the events of a period as an EPCIS document, in the order in which they were recorded."""
    conditions = _settled(transaction)
    conditions += [] if since_ms is None else [_LOG.event_ms >= since_ms]
    conditions += [] if until_ms is None else [_LOG.event_ms < until_ms]
    events = [_exported(one) for _, one in _scan(transaction, conditions)]
    count = sa.select(sa.func.count())
    recorded = transaction.execute(count.select_from(EVENTS.table)).scalar_one()
    logged = transaction.execute(count.where(_LOG.is_own, sa.not_(_LOG.is_declaration))).scalar_one()
    return EpcisExport(encode(epcis_writer.document(events, wall_ms())), len(events), recorded - logged)


def search(database: Database, query: EventQuery, after: Position | None, count: int) -> Page:
    """Return up to `count` matching events that follow a position."""
    if query.terms:
        update_index(database)
    conditions = [compare(_TIMES[name], bound) for name, compare, bound in query.times]
    for terms in query.terms:
        having = EVENT_TERMS.c.term.in_([_term(database, *one) for one in terms])
        conditions.append(_LOG.sequence.in_(sa.select(EVENT_TERMS.c.sequence).where(having)))
    events: list[ExportedEvent] = []
    size = 0
    with database.read() as transaction:
        conditions += _settled(transaction)
        rows = _scan(transaction, conditions, query.order_by, query.is_descending, after)
        for scanned, (position, logged) in enumerate(rows):
            event = _exported(logged)
            matches = query.matches(event.fields)
            if scanned == SCANNED_EVENTS_MAX or (matches and (len(events) == count or size > PAGE_BYTES_MAX)):
                return Page(events, after)
            if matches:
                events.append(event)
                size += len(logged.body)
            after = position
    return Page(events, None)


def stored(store: Inventory, event: Event, is_declaration: bool) -> ExportedEvent:
    """Return a recorded event or its error declaration from the log, which may have it under an earlier id or hash."""
    record = (
        store.events.get(event.id) or (event.legacy_hash and store.events.get(event.legacy_hash)) or event
    )
    logged = store.event_log.get(record.id, record.hash, is_declaration)
    same_content = (
        one for digest in (event.hash, event.legacy_hash) for one in store.event_log.where(hash=digest)
    )
    return _exported(logged or next(one for one in same_content if one.is_declaration == is_declaration))


def values(database: Database, field: str, after: bytes, count: int) -> tuple[list[str], bytes | None]:
    """Return up to `count` distinct values of an indexed field, and the position for the next page, if any."""
    update_index(database)
    columns = EVENT_VALUES.c
    query = EVENT_VALUES.select().where(columns.field == field, columns.term > after).order_by(columns.term)
    with database.read() as transaction:
        rows = transaction.execute(query.limit(count + 1)).all()
        found = [transaction.unpack(row.value, str) for row in rows[:count]]
    return found, rows[count - 1].term if len(rows) > count else None


def update_index(database: Database) -> None:
    """Index the events that were logged since the last call. Concurrent calls write the same rows."""
    while True:  # Each round indexes one batch.
        with database.read() as transaction:
            terms, listed = _next_batch(transaction)
        if not terms:
            return
        with database.write() as transaction:
            transaction.insert_new(EVENT_TERMS, terms)
            transaction.insert_new(EVENT_VALUES, listed)


def _next_batch(transaction: DatabaseTransaction) -> tuple[list[dict[str, object]], list[dict[str, object]]]:
    last = transaction.execute(sa.select(sa.func.max(EVENT_TERMS.c.sequence))).scalar() or 0
    terms: list[dict[str, object]] = []
    listed: dict[bytes, dict[str, object]] = {}
    for _, logged in _scan(transaction, [_LOG.sequence > last, *_settled(transaction)]):
        for field, value in event_fields.indexed(_exported(logged).fields):
            term = _term(transaction.database, field, event_fields.canonical(field, value))
            terms.append({"term": term, "sequence": logged.sequence})
            if field in event_fields.LISTED and term not in listed:
                listed[term] = {"field": field, "term": term, "value": transaction.pack(None, value)}
        if len(terms) >= BATCH_TERMS:
            break
    return terms, list(listed.values())


def _scan(
    transaction: DatabaseTransaction,
    conditions: list[sa.ColumnElement[bool]],
    order_by: str = "",
    is_descending: bool = False,
    after: Position | None = None,
) -> Iterator[tuple[Position, LoggedEvent]]:
    key = [_TIMES[order_by], _LOG.sequence] if order_by else [_LOG.sequence]
    first = sa.select(key[0].label("sort_value"), _LOG.record).where(*conditions).limit(BATCH_EVENTS)
    first = first.order_by(*(one.desc() if is_descending else one for one in key))
    while True:  # Each round reads one batch.
        query = first
        if after is not None:
            bound = sa.tuple_(*(sa.literal(one, sa.BigInteger) for one in after[-len(key) :]))
            query = first.where(sa.tuple_(*key) < bound if is_descending else sa.tuple_(*key) > bound)
        rows = transaction.execute(query).all()
        for row in rows:
            _, logged = EVENT_LOG.decoder.decode(transaction.decrypt(row.record))
            after = Position(row.sort_value, logged.sequence)
            yield after, logged
        if len(rows) < BATCH_EVENTS:
            return


def _settled(transaction: DatabaseTransaction) -> list[sa.ColumnElement[bool]]:
    """Return the condition that excludes the events of the pending ledger transaction, if there is one."""
    query = sa.select(UNDO.c.records).where(UNDO.c.collection == EVENT_LOG.name).order_by(UNDO.c.revision)
    undo_record = transaction.execute(query.limit(1)).scalar()
    if undo_record is None:
        return []
    inserted, _ = transaction.unpack(undo_record, list[list[msgspec.Raw]])
    return [_LOG.sequence < min(EVENT_LOG.decoder.decode(one)[1].sequence for one in inserted)]


def _exported(logged: LoggedEvent) -> ExportedEvent:
    added = {"eventID": logged.id, "recordTime": dates.format_instant(logged.recorded_ms)}
    return ExportedEvent(decode(logged.body) | added, logged.labels)


def _term(database: Database, field: str, value: str) -> bytes:
    return database.lookup("supply.event_term", field, value)
