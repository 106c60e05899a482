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
    """The position of an event in a query's sort order, from which a later page continues."""

    sort_value: int
    sequence: int


class Page(NamedTuple):
    """Results of a query. If there may be more, `after` is the position at which the search continues."""

    events: list[ExportedEvent]
    after: Position | None


def export(transaction: DatabaseTransaction, since_ms: int | None, until_ms: int | None) -> EpcisExport:
    """Return the events of a period as an EPCIS document, in the order in which they were recorded."""
    conditions = _exclude_pending(transaction)
    conditions += [] if since_ms is None else [_LOG.event_ms >= since_ms]
    conditions += [] if until_ms is None else [_LOG.event_ms < until_ms]
    events = [_exported(logged_event) for _, logged_event in _scan(transaction, conditions)]
    count_query = sa.select(sa.func.count())
    recorded_count = transaction.execute(count_query.select_from(EVENTS.table)).scalar_one()
    logged_count = transaction.execute(
        count_query.where(_LOG.is_own, sa.not_(_LOG.is_declaration))
    ).scalar_one()
    return EpcisExport(
        encode(epcis_writer.document(events, wall_ms())), len(events), recorded_count - logged_count
    )


def search(database: Database, query: EventQuery, after: Position | None, count: int) -> Page:
    """Return up to `count` matching events that follow a position."""
    if query.terms:
        update_index(database)
    conditions = [compare(_TIMES[time_field], bound) for time_field, compare, bound in query.times]
    for terms in query.terms:
        has_term = EVENT_TERMS.c.term.in_([_term(database, *field_and_value) for field_and_value in terms])
        conditions.append(_LOG.sequence.in_(sa.select(EVENT_TERMS.c.sequence).where(has_term)))
    events: list[ExportedEvent] = []
    page_bytes = 0
    with database.read() as transaction:
        conditions += _exclude_pending(transaction)
        rows = _scan(transaction, conditions, query.order_by, query.is_descending, after)
        for scanned_count, (position, logged_event) in enumerate(rows):
            event = _exported(logged_event)
            is_match = query.matches(event.fields)
            if scanned_count == SCANNED_EVENTS_MAX or (
                is_match and (len(events) == count or page_bytes > PAGE_BYTES_MAX)
            ):
                return Page(events, after)
            if is_match:
                events.append(event)
                page_bytes += len(logged_event.body)
            after = position
    return Page(events, None)


def read_logged_event(store: Inventory, event: Event, is_declaration: bool) -> ExportedEvent:
    """Return the logged form of a recorded event or its error declaration.

    The log may store the event under an earlier id or a legacy hash, so those are tried too.
    """
    record = (
        store.events.get(event.id) or (event.legacy_hash and store.events.get(event.legacy_hash)) or event
    )
    logged_event = store.event_log.get(record.id, record.hash, is_declaration)
    same_hash_events = (
        event_with_hash
        for digest in (event.hash, event.legacy_hash)
        for event_with_hash in store.event_log.where(hash=digest)
    )
    return _exported(
        logged_event
        or next(
            event_with_hash
            for event_with_hash in same_hash_events
            if event_with_hash.is_declaration == is_declaration
        )
    )


def values(database: Database, field: str, after: bytes, count: int) -> tuple[list[str], bytes | None]:
    """Return up to `count` distinct values of an indexed field, and the position for the next page, if any."""
    update_index(database)
    columns = EVENT_VALUES.c
    query = EVENT_VALUES.select().where(columns.field == field, columns.term > after).order_by(columns.term)
    with database.read() as transaction:
        rows = transaction.execute(query.limit(count + 1)).all()
        field_values = [transaction.unpack(row.value, str) for row in rows[:count]]
    return field_values, rows[count - 1].term if len(rows) > count else None


def update_index(database: Database) -> None:
    """Index the events that were logged since the last call. Concurrent calls write the same rows."""
    while True:  # Each round indexes one batch.
        with database.read() as transaction:
            term_rows, value_rows = _next_batch(transaction)
        if not term_rows:
            return
        with database.write() as transaction:
            transaction.insert_new(EVENT_TERMS, term_rows)
            transaction.insert_new(EVENT_VALUES, value_rows)


def _next_batch(transaction: DatabaseTransaction) -> tuple[list[dict[str, object]], list[dict[str, object]]]:
    last_sequence = transaction.execute(sa.select(sa.func.max(EVENT_TERMS.c.sequence))).scalar() or 0
    term_rows: list[dict[str, object]] = []
    value_rows: dict[bytes, dict[str, object]] = {}
    for _, logged_event in _scan(
        transaction, [_LOG.sequence > last_sequence, *_exclude_pending(transaction)]
    ):
        for field, value in event_fields.indexed_values(_exported(logged_event).fields):
            term = _term(transaction.database, field, event_fields.canonical(field, value))
            term_rows.append({"term": term, "sequence": logged_event.sequence})
            if field in event_fields.LISTABLE_FIELDS and term not in value_rows:
                value_rows[term] = {"field": field, "term": term, "value": transaction.pack(None, value)}
        if len(term_rows) >= BATCH_TERMS:
            break
    return term_rows, list(value_rows.values())


def _scan(
    transaction: DatabaseTransaction,
    conditions: list[sa.ColumnElement[bool]],
    order_by: str = "",
    is_descending: bool = False,
    after: Position | None = None,
) -> Iterator[tuple[Position, LoggedEvent]]:
    sort_columns = [_TIMES[order_by], _LOG.sequence] if order_by else [_LOG.sequence]
    base_query = (
        sa.select(sort_columns[0].label("sort_value"), _LOG.record).where(*conditions).limit(BATCH_EVENTS)
    )
    base_query = base_query.order_by(*(column.desc() if is_descending else column for column in sort_columns))
    while True:  # Each round reads one batch.
        query = base_query
        if after is not None:
            bound = sa.tuple_(
                *(sa.literal(position_part, sa.BigInteger) for position_part in after[-len(sort_columns) :])
            )
            query = base_query.where(
                sa.tuple_(*sort_columns) < bound if is_descending else sa.tuple_(*sort_columns) > bound
            )
        rows = transaction.execute(query).all()
        for row in rows:
            _, logged_event = EVENT_LOG.decoder.decode(transaction.decrypt(row.record))
            after = Position(row.sort_value, logged_event.sequence)
            yield after, logged_event
        if len(rows) < BATCH_EVENTS:
            return


def _exclude_pending(transaction: DatabaseTransaction) -> list[sa.ColumnElement[bool]]:
    """Return the condition that excludes the events of the pending ledger transaction, if there is one."""
    query = sa.select(UNDO.c.records).where(UNDO.c.collection == EVENT_LOG.name).order_by(UNDO.c.revision)
    undo_record = transaction.execute(query.limit(1)).scalar()
    if undo_record is None:
        return []
    inserted_records, _ = transaction.unpack(undo_record, list[list[msgspec.Raw]])
    return [
        _LOG.sequence
        < min(EVENT_LOG.decoder.decode(encoded_record)[1].sequence for encoded_record in inserted_records)
    ]


def _exported(logged_event: LoggedEvent) -> ExportedEvent:
    added_fields = {"eventID": logged_event.id, "recordTime": dates.format_instant(logged_event.recorded_ms)}
    return ExportedEvent(decode(logged_event.body) | added_fields, logged_event.labels)


def _term(database: Database, field: str, value: str) -> bytes:
    return database.lookup("supply.event_term", field, value)
