"""The event log, indexed by chain position and by subject.

Events are packed EVENTS_PER_ROW to a row, and each subject has one index row per height. Write cost depends on the
number of rows, and a busy height has thousands of events about few subjects. An event's position (height, index) is
its cursor.
"""

from __future__ import annotations

import itertools
import struct
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from consilium.ledger import codec, compiled
from consilium.ledger.errors import InvariantBroken
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.storage import schema
from consilium.storage.kv import KeyValueReader, Write

EVENTS_PER_ROW: Final = 32
EVENTS_READ_MAX: Final = 10_000
EVENT_INDEX_LAST: Final = 2**31 - 1
"""A cursor with this index comes after every event of its height."""
STORED_EVENT_BYTES_MAX: Final = EVENT_BYTES_MAX + 1024

_INDEX_BYTES: Final = 4
_EVENT_HEAD: Final = bytes((0x90 + len(Event.__struct_fields__),))
"""The prefix of an encoded event: the array header, which `kind` follows."""
_row_decoder = msgspec.msgpack.Decoder(list[bytes])
# This skips the canonical encoding check, because this node wrote the data and checksums protect it.
_event_decoder = msgspec.msgpack.Decoder(Event)


@dataclass(frozen=True, slots=True, order=True)
class Place:
    """The position of an executed transaction or an event: its height and its index in that block."""

    height: int
    index: int


def event_writes(height: int, events: Sequence[Event]) -> list[Write]:
    """Return the writes that store and index a height's events."""
    rows, subject_rows = _event_rows(events)
    return [
        *(
            (schema.event_key(height, row_number * EVENTS_PER_ROW), row)
            for row_number, row in enumerate(rows)
        ),
        *((schema.subject_key(subject, height), row) for subject, row in subject_rows),
    ]


def _event_rows(events: Sequence[Event]) -> tuple[list[bytes], list[tuple[bytes, bytes]]]:
    """Return the rows of encoded events, and each subject with the packed indexes of its events."""
    if compiled.loops is not None:
        with suppress(compiled.loops.Irregular):
            return compiled.loops.event_rows(events, EVENTS_PER_ROW)
    encoded_events = list(map(codec.encode, events))
    rows = [
        msgspec.msgpack.encode(encoded_events[first_index : first_index + EVENTS_PER_ROW])
        for first_index in range(0, len(encoded_events), EVENTS_PER_ROW)
    ]
    indexes_by_subject: defaultdict[bytes, dict[int, None]] = defaultdict(dict)
    for index, event in enumerate(events):
        for subject in event.subjects:
            indexes_by_subject[subject][index] = None
    return rows, [
        (subject, struct.pack(f">{len(indexes)}I", *indexes))
        for subject, indexes in indexes_by_subject.items()
    ]


def read_events(store: KeyValueReader, after: Place, limit: int) -> list[tuple[Place, Event]]:
    """Return the events after a cursor, in order. `Place(height, -1)` precedes every event of that height."""
    next_position = _position_after(after)
    start_key = schema.event_key(
        next_position.height, next_position.index - next_position.index % EVENTS_PER_ROW
    )
    positioned_events: list[tuple[Place, Event]] = []
    limit = min(limit, EVENTS_READ_MAX)
    for key, row in store.iterate(schema.EVENT, start=start_key):
        height, first_index = schema.height_in(key), int.from_bytes(key[9:13], "big")
        for index, raw in enumerate(_row_decoder.decode(row), first_index):
            if len(positioned_events) >= limit:
                return positioned_events
            position = Place(height, index)
            if position >= next_position:
                positioned_events.append((position, decode_event(raw)))
    return positioned_events


def read_events_of_kinds(
    store: KeyValueReader, after: Place, limit: int, kinds: Iterable[str], tip_height: int
) -> tuple[list[Event], Place]:
    """Scan the next `limit` events up to the height `tip_height`, and return those of the given kinds with the last
    scanned position, or the cursor if there are none left. Other kinds are not decoded.
    """
    next_position, last_scanned = _position_after(after), after
    prefixes = kind_prefixes(kinds)
    start_key = schema.event_key(
        next_position.height, next_position.index - next_position.index % EVENTS_PER_ROW
    )
    matching_events: list[Event] = []
    remaining_count = min(limit, EVENTS_READ_MAX)
    for key, row in store.iterate(schema.EVENT, start=start_key):
        height, first_index = schema.height_in(key), int.from_bytes(key[9:13], "big")
        if height > tip_height:
            break
        skip_count = next_position.index - first_index if height == next_position.height else 0
        raw_events = _row_decoder.decode(row)[max(0, skip_count) :][:remaining_count]
        first_index += max(0, skip_count)
        matching_events += [decode_event(raw) for raw in raw_events if raw.startswith(prefixes)]
        if raw_events:
            last_scanned = Place(height, first_index + len(raw_events) - 1)
        remaining_count -= len(raw_events)
        if remaining_count <= 0:
            break
    return matching_events, last_scanned


def read_events_of(
    store: KeyValueReader, subject: bytes, after: Place, limit: int
) -> list[tuple[Place, Event]]:
    """Return the events about one 16-byte subject id, such as a patient, after a cursor and in order."""
    start = _position_after(after)
    positioned_events = (
        (Place(height, index), decode_event(raw))
        for height, row in index_rows(store, schema.SUBJECT + subject, start.height)
        for index, raw in raw_events_at(
            store,
            height,
            [index for index in indexes_in(row) if height > start.height or index >= start.index],
        )
    )
    return list(itertools.islice(positioned_events, min(limit, EVENTS_READ_MAX)))


def index_rows(
    store: KeyValueReader, prefix: bytes, first_height: int, limit: int | None = None
) -> Iterator[tuple[int, bytes]]:
    """Yield the heights and rows of one subject's or one kind's index, from a height on."""
    for key, row in store.iterate(prefix, start=schema.at_height(prefix, first_height), limit=limit):
        yield int.from_bytes(key[len(prefix) :], "big"), row


def indexes_in(row: bytes) -> Sequence[int]:
    """Return the indexes of the events that a row of an index lists."""
    return struct.unpack(f">{len(row) // _INDEX_BYTES}I", row)


def raw_events_at(store: KeyValueReader, height: int, indexes: Iterable[int]) -> Iterator[tuple[int, bytes]]:
    """Yield some encoded events of a height, each with its index. The indexes must ascend."""
    for row_number, row_indexes in itertools.groupby(indexes, lambda index: index // EVENTS_PER_ROW):
        raw = store.get(schema.event_key(height, row_number * EVENTS_PER_ROW))
        row = [] if raw is None else _row_decoder.decode(raw)
        for index in row_indexes:
            if index % EVENTS_PER_ROW >= len(row):
                raise InvariantBroken(
                    f"the event {Place(height, index)} is in the index but missing from the store"
                )
            yield index, row[index % EVENTS_PER_ROW]


def raw_heights(store: KeyValueReader, first_height: int) -> Iterator[tuple[int, list[bytes]]]:
    """Yield each height that has events, from `first_height` on, with all its encoded events."""
    rows = store.iterate(schema.EVENT, start=schema.event_key(first_height, 0))
    for height, rows_of_height in itertools.groupby(rows, lambda row: schema.height_in(row[0])):
        yield height, [raw for _, row in rows_of_height for raw in _row_decoder.decode(row)]


def kind_prefixes(kinds: Iterable[str]) -> tuple[bytes, ...]:
    """Return the bytes with which the encoded events of these kinds begin."""
    return tuple(_EVENT_HEAD + codec.encode(kind) for kind in kinds)


def decode_event(raw: bytes) -> Event:
    """Decode a stored event. Raises InvariantBroken if it is damaged."""
    try:
        return _event_decoder.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvariantBroken(f"a stored Event is damaged: {error}") from error


def _position_after(cursor: Place) -> Place:
    return Place(cursor.height, cursor.index + 1) if cursor.height >= 0 else Place(0, 0)
