"""The event log, indexed by chain position and by subject.

Events are packed EVENTS_PER_ROW to a row, and each subject has one index row per height. Write cost depends on the
number of rows, and a busy height has thousands of events about few subjects. An event's position (height, index) is
its cursor.
"""

from __future__ import annotations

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
    rows, index = _event_rows(events)
    return [
        *((schema.event_key(height, number * EVENTS_PER_ROW), row) for number, row in enumerate(rows)),
        *((schema.subject_key(subject, height), row) for subject, row in index),
    ]


def _event_rows(events: Sequence[Event]) -> tuple[list[bytes], list[tuple[bytes, bytes]]]:
    """Return the rows of encoded events, and each subject with the packed indexes of its events."""
    if compiled.loops is not None:
        with suppress(compiled.loops.Irregular):
            return compiled.loops.event_rows(events, EVENTS_PER_ROW)
    encoded = list(map(codec.encode, events))
    rows = [
        msgspec.msgpack.encode(encoded[first : first + EVENTS_PER_ROW])
        for first in range(0, len(encoded), EVENTS_PER_ROW)
    ]
    about: defaultdict[bytes, dict[int, None]] = defaultdict(dict)
    for index, event in enumerate(events):
        for subject in event.subjects:
            about[subject][index] = None
    return rows, [(subject, struct.pack(f">{len(indexes)}I", *indexes)) for subject, indexes in about.items()]


def read_events(store: KeyValueReader, after: Place, limit: int) -> list[tuple[Place, Event]]:
    """Return the events after a cursor, in order. `Place(height, -1)` precedes every event of that height."""
    following = _following(after)
    start = schema.event_key(following.height, following.index - following.index % EVENTS_PER_ROW)
    found: list[tuple[Place, Event]] = []
    limit = min(limit, EVENTS_READ_MAX)
    for key, row in store.iterate(schema.EVENT, start=start):
        height, first = schema.height_in(key), int.from_bytes(key[9:13], "big")
        for index, raw in enumerate(_row_decoder.decode(row), first):
            if len(found) >= limit:
                return found
            place = Place(height, index)
            if place >= following:
                found.append((place, _event_in(raw)))
    return found


def read_events_of_kinds(
    store: KeyValueReader, after: Place, limit: int, kinds: Iterable[str], tip: int
) -> tuple[list[Event], Place]:
    """Scan the next `limit` events up to the height `tip`, and return those of the given kinds with the last scanned
    position, or the cursor if there are none left. Other kinds are not decoded.
    """
    following, upto = _following(after), after
    begins = tuple(_EVENT_HEAD + codec.encode(kind) for kind in kinds)
    start = schema.event_key(following.height, following.index - following.index % EVENTS_PER_ROW)
    found: list[Event] = []
    left = min(limit, EVENTS_READ_MAX)
    for key, row in store.iterate(schema.EVENT, start=start):
        height, first = schema.height_in(key), int.from_bytes(key[9:13], "big")
        if height > tip:
            break
        skipped = following.index - first if height == following.height else 0
        events = _row_decoder.decode(row)[max(0, skipped) :][:left]
        first += max(0, skipped)
        found += [_event_in(raw) for raw in events if raw.startswith(begins)]
        if events:
            upto = Place(height, first + len(events) - 1)
        left -= len(events)
        if left <= 0:
            break
    return found, upto


def read_events_of(
    store: KeyValueReader, subject: bytes, after: Place, limit: int
) -> list[tuple[Place, Event]]:
    """Like `read_events`, but only for one 16-byte subject id."""
    found: list[tuple[Place, Event]] = []
    limit = min(limit, EVENTS_READ_MAX)
    held, row = b"", list[bytes]()
    for place in _places_of(store, subject, _following(after)):
        if len(found) >= limit:
            break
        first = place.index - place.index % EVENTS_PER_ROW
        key = schema.event_key(place.height, first)
        if key != held:
            raw = store.get(key)
            held, row = key, [] if raw is None else _row_decoder.decode(raw)
        if place.index - first >= len(row):
            raise InvariantBroken(f"the event {place} is indexed and not in the store")
        found.append((place, _event_in(row[place.index - first])))
    return found


def _places_of(store: KeyValueReader, subject: bytes, following: Place) -> Iterator[Place]:
    prefix = schema.SUBJECT + subject
    for key, row in store.iterate(prefix, start=schema.subject_key(subject, following.height)):
        height = int.from_bytes(key[len(prefix) :], "big")
        for at in range(0, len(row), _INDEX_BYTES):
            place = Place(height, int.from_bytes(row[at : at + _INDEX_BYTES], "big"))
            if place >= following:
                yield place


def _event_in(raw: bytes) -> Event:
    try:
        return _event_decoder.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvariantBroken(f"a stored Event is damaged: {error}") from error


def _following(cursor: Place) -> Place:
    return Place(cursor.height, cursor.index + 1) if cursor.height >= 0 else Place(0, 0)
