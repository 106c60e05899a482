"""Fill the auditor's tables from the ledger's events and from the node's log of local reads.

A batch and its cursor are stored in one transaction, and only if the cursor has not moved. Any gateway can therefore
add the next batch, and each entry counts once, whatever crashes or is restored. If a batch fails, its bad entries are
set aside, and every answer admits the gap until they have succeeded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from consilium.client import rpc as node_rpc
from consilium.client.events import Bookmark, EventCursor, events_of, first_position, wait_until_visible
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc.local_access_log import LINE_BYTES_MAX, OwnReading
from consilium.client.rpc.readings import list_reads
from consilium.client.session import Session
from consilium.contracts.access import treatment
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database, care_relationships
from consilium.database.jobs import BatchWork
from consilium.database.jobs.attempts import ITEM_TIMEOUT_S, attempt, is_outage
from consilium.gateway.workflows.oversight import access_tables, accesses
from consilium.gateway.workflows.oversight.access_tables import Cursor
from consilium.gateway.workflows.oversight.accesses import Access, Part
from consilium.gateway.workflows.oversight.event_scan import next_event_ms
from consilium.gateway.workflows.oversight.flags import BASELINE_DAYS, is_treating, needs_relationship
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event

JOB: Final = "audit.accesses"
INTERVAL_S: Final = 10.0
BATCH_EVENTS: Final = 1_000
REQUEST_BATCHES_MAX: Final = 5
REQUEST_TIMEOUT_S: Final = 8.0
"""A request spends at most this long on each source, and then reports what is missing."""
CLOCK_SKEW_MS_MAX: Final = 10 * 60 * 1_000
"""How much older the time of a local read can be than that of an earlier one."""

_DELAYS: Final = ("rpc.behind", "rpc.timeout", "database.locked")
"""The errors which mean only that a request ran out of time. Any other outage makes it fail."""
_LOG_UNAVAILABLE: Final = ("readings.", "rpc.unknown_method", "rpc.unauthorised")
"""The answers of a node that has no usable log for this gateway."""


class _StoredEvent(msgspec.Struct, frozen=True):
    bookmark: str
    event: Event


@dataclass
class AccessIndexer:
    """Adds new accesses to the tables. Its methods raise Refused `rpc.*` and `database.*`."""

    session: Session
    database: Database
    linked_accounts: Callable[[bytes], Awaitable[Collection[bytes]]]
    has_local_gap: bool = False
    """Whether the node's log was unavailable, or had lost entries, when it was last read."""

    async def run(self) -> None:
        """Add batches of both sources in turn, until the tables are current."""
        for source in ("ledger", "local"):
            await self._entry_work(source).retry_due()
        is_current = False
        while not is_current:
            is_current = all([await self.add_events(), await self.add_local_reads()])

    async def catch_up(self, period: range) -> list[str]:
        """Add a few batches for a request, and return what the tables lack for its period.

        That can be the period's `ledger` or `local` accesses, or the `baseline` of its flags. The result also has
        `filling` if the reason is that the tables are not current yet.
        """
        is_current = {
            "ledger": await _add_some(self._add_newest_events),
            "local": await _add_some(self.add_local_reads),
        }
        cursors = {source: await self._cursor(source) for source in is_current}
        has_failures = {source: await self._entry_work(source).has_failures() for source in is_current}

        def lacks(source: str, times: range) -> bool:
            cursor = cursors[source]
            is_behind = not is_current[source] and cursor.time_ms - CLOCK_SKEW_MS_MAX < times.stop
            has_hole = any(start < times.stop and times.start <= end for start, end in cursor.holes)
            return is_behind or has_hole or has_failures[source] or (source == "local" and self.has_local_gap)

        baseline = range(period.start - BASELINE_DAYS * DAY_MS, period.start)
        gaps = {source: lacks(source, period) for source in cursors}
        gaps["baseline"] = any(lacks(source, baseline) for source in cursors)
        gaps["filling"] = not all(is_current.values())
        return [name for name, is_missing in gaps.items() if is_missing]

    async def add_events(self) -> bool:
        """Add one batch of the ledger's events, and return whether it was the last."""
        rpc, stored = self.session.rpc, await self._cursor("ledger")
        bookmark, cursor, discarded_height = await Bookmark.resume(rpc, stored.bookmark), stored, None
        if stored.bookmark and bookmark.position < node_rpc.Cursor.parse(stored.bookmark.partition("@")[0]):
            discarded_height = bookmark.position.height
        if bookmark.position < (oldest := await first_position(rpc)):
            hole_end_ms = await next_event_ms(rpc, oldest) or self.session.clock_ms
            cursor = replace(cursor, holes=(*cursor.holes, (cursor.time_ms, hole_end_ms)))
            bookmark = bookmark.at(oldest)
        events = await EventCursor(rpc, accesses.EVENT_KINDS, after=bookmark.position).peek(BATCH_EVENTS)
        if events:
            bookmark, cursor = (
                bookmark.at(events[-1].cursor),
                replace(cursor, time_ms=events[-1].event.time_ms),
            )

        def encoded_events() -> list[tuple[bytes, bytes | None]]:
            stored_events = (_StoredEvent(str(bookmark.at(entry.cursor)), entry.event) for entry in events)
            return [(msgspec.msgpack.encode(entry), entry.event.subjects[0]) for entry in stored_events]

        cursor = replace(cursor, bookmark=str(bookmark))
        is_stored = await self._store(
            "ledger",
            (stored, cursor),
            partial(accesses.from_events, events),
            encoded_events,
            discarded_height,
        )
        return is_stored and len(events) < BATCH_EVENTS

    async def add_local_reads(self) -> bool:
        """Add one page of the node's log, and return whether it was the last."""
        stored, now_ms = await self._cursor("local"), self.session.clock_ms
        try:
            page = await list_reads(
                self.session.rpc, stored.since_ms, stored.sequence - bool(stored.entry_hash)
            )
        except Refused as refusal:
            if not refusal.code.startswith(_LOG_UNAVAILABLE):
                raise
            self.has_local_gap = True
            return True
        self.has_local_gap = bool(page.missing)
        reads = await asyncio.to_thread(
            lambda: [codec.decode(entry, OwnReading, LINE_BYTES_MAX) for entry in page.entries]
        )
        if stored.entry_hash and (not reads or reads.pop(0).hash != stored.entry_hash):
            # A restored log reuses the numbers of its lost entries. The tables keep those, and skip what they have.
            rewound = Cursor(stored.time_ms, since_ms=max(0, stored.time_ms - CLOCK_SKEW_MS_MAX))
            await self._store("local", (stored, rewound))
            return False
        cursor = stored
        if reads:
            last = reads[-1]
            cursor = replace(cursor, time_ms=last.read_ms, sequence=last.sequence, entry_hash=last.hash)
        if page.next is not None and page.next != cursor.sequence:
            cursor = replace(cursor, sequence=page.next, entry_hash=b"")
        elif page.next is None and not cursor.entry_hash:
            # The log ends with entries of another kind, so only a time can mark the position safely.
            since_ms = (now_ms // CLOCK_SKEW_MS_MAX - 1) * CLOCK_SKEW_MS_MAX
            cursor = Cursor(cursor.time_ms, since_ms=max(stored.since_ms, since_ms))
        is_stored = await self._store(
            "local",
            (stored, cursor),
            lambda: ([accesses.from_reading(reading) for reading in reads], []),
            lambda: [(codec.encode(reading), reading.patient) for reading in reads],
        )
        return is_stored and page.next is None

    async def _add_newest_events(self) -> bool:
        await wait_until_visible(self.session.rpc)
        return await self.add_events()

    async def _cursor(self, source: str) -> Cursor:
        return await self.database.query(access_tables.read_cursor, self.database, source)

    async def _store(
        self,
        source: str,
        cursors: tuple[Cursor, Cursor],
        describe: Callable[[], tuple[list[Part], list[accesses.Release]]] = lambda: ([], []),
        encode: Callable[[], list[tuple[bytes, bytes | None]]] = list,
        discarded_height: int | None = None,
    ) -> bool:
        """Store a batch with its cursor. `describe` returns its accesses, and `encode` its entries for `BatchWork`."""
        if cursors[0] == replace(cursors[1], before_failures=cursors[0].before_failures):
            return True
        advance = partial(access_tables.advance, self.database, source)
        work, is_stored = self._entry_work(source), False

        async def store_at_once() -> None:
            nonlocal is_stored
            parts, releases = await asyncio.to_thread(describe)
            await self._mark_unrelated(parts)
            cursor = replace(cursors[1], before_failures=None)
            is_stored = await self.database.run(
                advance, (cursors[0], cursor), parts, releases, discarded_height
            )

        if not await work.has_failures():
            if (error := await attempt(store_at_once(), ITEM_TIMEOUT_S)) is None:
                return is_stored
            if is_outage(error):
                raise error
        if not await self.database.run(advance, (cursors[0], cursors[0]), (), (), discarded_height):
            return False
        await work.add(await asyncio.to_thread(encode))
        before_failures = cursors[0].before_failures or cursors[0]
        return await self.database.run(
            advance, (cursors[0], replace(cursors[1], before_failures=before_failures))
        )

    def _entry_work(self, source: str) -> BatchWork:
        add_entries = partial(self._add_entries, source)
        return BatchWork(self.database, f"{JOB}.{source}", add_entries, lambda: self.session.clock_ms)

    async def _add_entries(self, source: str, payloads: Sequence[bytes]) -> None:
        """Add encoded entries without moving the cursor. The tables skip an entry that they have."""
        if source == "local":
            readings = (codec.decode(payload, OwnReading, LINE_BYTES_MAX) for payload in payloads)
            parts = await asyncio.to_thread(lambda: [accesses.from_reading(reading) for reading in readings])
            releases: list[accesses.Release] = []
        else:
            entries = [msgspec.msgpack.decode(payload, type=_StoredEvent) for payload in payloads]
            events = [
                node_rpc.EventAt(Bookmark.parse(entry.bookmark).position, entry.event) for entry in entries
            ]
            # A quorum recovery may have discarded the block of an event that was set aside.
            if (await Bookmark.resume(self.session.rpc, entries[0].bookmark)).position != events[0].cursor:
                return
            parts, releases = await asyncio.to_thread(accesses.from_events, events)
        await self._mark_unrelated(parts)

        def add() -> None:
            with self.database.write() as transaction:
                access_tables.add(transaction, parts, releases)

        await self.database.run(add)

    async def _mark_unrelated(self, parts: Sequence[Part]) -> None:
        """Mark the reads that no relationship covered. Only the reader's own institution can know that (ADR 177)."""
        institution = self.session.identity.hex()
        parts = [part for part in parts if needs_relationship(part.access, institution)]
        if not parts:
            return
        in_care = await self._are_in_care([part.access for part in parts])
        parts = [part for part, is_in_care in zip(parts, in_care, strict=True) if not is_in_care]
        patients = list({part.access.patient for part in parts})
        treatments_of = partial(self._treatments_of, await first_position(self.session.rpc))
        treatments = dict(zip(patients, await in_parts(patients, treatments_of), strict=True))
        for part in parts:
            part.is_unrelated = not is_treating(part.access, treatments[part.access.patient])

    async def _are_in_care(self, own_accesses: Sequence[Access]) -> list[bool]:
        """Return for each access whether a relationship from the institution's daily work covered it."""
        patients = {bytes.fromhex(access.patient) for access in own_accesses}
        accounts = {patient.hex(): {patient, *await self.linked_accounts(patient)} for patient in patients}

        def find_covered() -> list[bool]:
            self.database.prepare(care_relationships.SCHEMA)
            since_ms = min(access.time_ms for access in own_accesses)
            with self.database.read() as transaction:
                all_accounts = patients.union(*accounts.values())
                relationships = care_relationships.of_patients(transaction, all_accounts, since_ms)
            return [
                any(
                    relationship.covers(bytes.fromhex(access.reader), access.time_ms)
                    for account in accounts[access.patient]
                    for relationship in relationships[account]
                )
                for access in own_accesses
            ]

        return await self.database.query(find_covered)

    async def _treatments_of(self, oldest: node_rpc.Cursor, patient: str) -> list[treatment.Relationship]:
        """Return the treatment relationships that the ledger has had for a patient."""
        rpc = self.session.rpc
        attestations = events_of(rpc, [treatment.ATTESTED.name], bytes.fromhex(patient), oldest)
        events = [event_at async for event_at in attestations]
        if not events:
            return []
        await wait_until_visible(rpc, height=events[-1].cursor.height)
        relationship_ids = [
            codec.decode(event_at.event.data, treatment.TreatmentChanged, EVENT_BYTES_MAX).relationship
            for event_at in events
        ]
        return list(filter(None, await self.session.states(treatment.RELATIONSHIPS, relationship_ids)))


async def _add_some(add_batch: Callable[[], Awaitable[bool]]) -> bool:
    """Add as many batches as a request can wait for, and return whether the last of them has been added."""
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            for _ in range(REQUEST_BATCHES_MAX):
                if await add_batch():
                    return True
    except TimeoutError:
        pass
    except Refused as refusal:
        if refusal.code not in _DELAYS:
            raise
    return False
