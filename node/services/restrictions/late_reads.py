"""Report the reads that followed a block or an erasure, because this node was cut off and did not know of it.

For example, Ada blocks a doctor at North at 10:00, and he reads her chart at Harbour at 11:00 during Harbour's outage.
When Harbour catches up, it opens one review item for its privacy officer, marks the read in her log, and notifies her.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.client.pending_restrictions import binds, denies
from consilium.client.rpc.disclosure_log import StaffRead
from consilium.contracts.access.consent import CONSENTS, DENY, GRANTED, GrantConsent, Provision
from consilium.contracts.erasure.erasure_types import CARRIED, Erased
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import ERASED_PATIENTS, patient_erased
from consilium.database.lazy import LazyDatabase
from consilium.formats import dates
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.node.custody.local_reads.log import PAGE_ENTRIES, OwnReadingLog
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause, when_changed
from consilium.runtime.transient_errors import is_transient_error
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, EVENTS_READ_MAX, Place

if TYPE_CHECKING:
    from consilium.database import Database

JOB: Final = "reads after restrictions"
IDLE_S: Final = 2.0
PAUSE_S: Final = 0.05
DELAY_MS_MAX: Final = 5_000
"""A restriction may take this long to reach a node that is connected. Only a later one is examined."""
SAVE_AFTER_BLOCKS: Final = 100
LOG_SOURCE: Final = "despite-block"
"""The source of the entry that marks such a read in the patient's log."""


class Read(NamedTuple):
    """An allowed read from the node's log, which names its records, or from the log of staff's reads, which does not.

    The second log also has the reads of queued and of cached records.
    """

    time_ms: int
    reader: bytes
    account: bytes
    purpose: str
    records: tuple[bytes, ...] = ()
    is_certain: bool = True


class LateReads:
    """Follows the chain's blocks and erasures. Its synchronous methods block."""

    def __init__(
        self,
        institution: bytes,
        chain: ChainStore,
        database: LazyDatabase,
        log: OwnReadingLog,
        notify: Callable[[bytes], None],
        clock_ms: Callable[[], int],
        is_fetching_events: Callable[[], bool] = bool,
    ) -> None:
        self._is_fetching_events = is_fetching_events
        self._institution, self._chain, self._database = institution, chain, database
        self._log, self._notify, self._clock_ms = log, notify, clock_ms
        self._position: Place | None = None
        self._saved_height = -SAVE_AFTER_BLOCKS

    def job(self) -> Periodic:
        """Declare the job."""
        follow = when_changed(lambda: self._chain.tip.height, partial(asyncio.to_thread, self._follow))
        return Periodic(JOB, IDLE_S, follow, wait_first=False)

    def report_erased_patient(self, patient: bytes) -> None:
        """Report the reads that followed a patient's erasure. Call it before her log of staff's reads is deleted."""
        tombstones = ERASED_PATIENTS.get(self._chain.state, patient)
        if tombstones is None or self._institution in (tombstone := tombstones.stones[-1]).spared:
            return
        try:
            if self._is_late(tombstone.until_ms):
                reads = list(self._reads([patient], tombstone.until_ms))
                self._report(
                    tombstone.erasure, f"Erasure {tombstone.erasure.hex()}", tombstone.until_ms, reads, None
                )
        except Refused as refusal:
            if is_transient_error(refusal):  # A damaged log must not prevent the erasure.
                raise

    def _follow(self) -> Pause | None:
        chain = self._chain
        if self._is_fetching_events():
            return Pause(IDLE_S)
        # A snapshot can leave a gap, and a recovery from a lost quorum discards blocks.
        oldest, newest = Place(chain.events_base, EVENT_INDEX_LAST), Place(chain.tip.height, EVENT_INDEX_LAST)
        position = min(max(self._position or self._stored_position() or newest, oldest), newest)
        events, next_position = chain.events_of_kinds(position, EVENTS_READ_MAX, (GRANTED.name, CARRIED.name))
        for event in events:
            if self._is_late(event.time_ms):
                (self._check_block if event.kind == GRANTED.name else self._check_erasure)(event)
        self._position = next_position
        # After a restart, an event that was examined in time must not seem late.
        is_due = bool(events) or next_position.height >= self._saved_height + SAVE_AFTER_BLOCKS
        if is_due and self._database.was_created:
            self._save(next_position)
        return Pause(PAUSE_S) if next_position != position and chain.may_have_events(next_position) else None

    def _is_late(self, time_ms: int) -> bool:
        has_logs = bool(self._log.count) or self._database.was_created
        return has_logs and self._clock_ms() > time_ms + DELAY_MS_MAX

    def _check_block(self, event: Event) -> None:
        state, grant = self._chain.state, codec.decode_trusted(event.data, GrantConsent)
        denials = [provision for provision in grant.provisions if provision.effect == DENY]
        readers = {actor for denial in denials for actor in denial.actors or ()}
        employers = (getattr(identity.IDENTITIES.get(state, reader), "sponsor", None) for reader in readers)
        if self._institution not in employers or (consent := CONSENTS.get(state, grant.consent)) is None:
            return
        from consilium.database import people

        with self._open().read() as transaction:
            accounts = people.person_in(transaction, grant.patient, state).accounts
        reads = [
            read._replace(is_certain=is_covered)
            for read in self._reads(accounts, event.time_ms)
            for denial in denials
            if read.reader in (denial.actors or ())
            and denies(denial, read.purpose, read.time_ms)
            and read.time_ms < (consent.revoked_ms or consent.not_after)
            and ((is_covered := self._covers(denial, grant.patient, read)) or not read.records)
            and binds(read.reader, read.account, read.purpose, read.time_ms, state)
        ]
        self._report(
            grant.consent, f"Block {grant.consent.hex()}", event.time_ms, reads, grant.patient, is_block=True
        )

    def _covers(self, denial: Provision, patient: bytes, read: Read) -> bool:
        """Return whether a denial covers what was read. In a linked account, one sensitive category stands for all."""
        state = self._chain.state
        if denial.compartments is None or any(
            is_general(state, denied_id) for denied_id in denial.compartments
        ):
            return True
        return any(
            compartment_id in denial.compartments
            if read.account == patient
            else not is_general(state, compartment_id)
            for record in self._records(read.records)
            for compartment_id in (record.compartment, *record.also)
        )

    def _check_erasure(self, event: Event) -> None:
        erased = codec.decode_trusted(event.data, Erased)
        if erased.records is None and erased.compartment is None:
            return  # The erasure itself calls `report_erased_patient`.
        state = self._chain.state
        authors = {record.author for record in self._records(erased.records or ())}
        is_held_here = erased.records is None or self._institution in authors
        reads = [
            read._replace(is_certain=bool(read.records))
            for read in self._reads([erased.patient], event.time_ms)
            if any(records.is_erased(state, record) for record in self._records(read.records))
            or (is_held_here and not read.records)
        ]
        self._report(erased.erasure, f"Erasure {erased.erasure.hex()}", event.time_ms, reads, erased.patient)

    def _records(self, record_ids: Collection[bytes]) -> Iterator[records.Record]:
        return filter(None, (records.RECORDS.get(self._chain.state, record_id) for record_id in record_ids))

    def _reads(self, accounts: Collection[bytes], restricted_ms: int) -> Iterator[Read]:
        """Yield the staff's reads of these accounts that followed a restriction."""
        for account in accounts:
            for read in (*self._local_reads(account), *self._staff_reads(account)):
                if read.time_ms > restricted_ms and read.reader != self._institution:
                    yield read

    def _local_reads(self, account: bytes) -> Iterator[Read]:
        number = 0
        while page := [logged.entry for logged in self._log.entries_about(account, number, PAGE_ENTRIES)]:
            for entry in page:
                yield Read(entry.read_ms, entry.reader, account, entry.purpose, tuple(entry.records))
            number = page[-1].number

    def _staff_reads(self, account: bytes) -> list[Read]:
        if not self._database.was_created:
            return []
        from consilium.database import staff_reads

        with self._open().read() as transaction:
            return [
                Read(read.time_ms, bytes.fromhex(read.reader), account, read.purpose)
                for read in staff_reads.reads_of(transaction, account)
                if not read.is_refused and read.source != LOG_SOURCE
            ]

    def _report(
        self,
        key: bytes,
        label: str,
        restricted_ms: int,
        reads: list[Read],
        patient: bytes | None,
        *,
        is_block: bool = False,
    ) -> None:
        """Report one restriction's reads, once. The item about an erased patient does not name her."""
        # A node that only lags would otherwise report every reader who has the chart open.
        reads = [read for read in reads if read.is_certain or read.time_ms > restricted_ms + DELAY_MS_MAX]
        if not reads:
            return
        from consilium.database import staff_reads
        from consilium.ingest.review.items import NO_ORIGINAL, READ_AFTER_RESTRICTION, Detail, Finding
        from consilium.ingest.review.store import ReviewQueue

        queue, state = ReviewQueue(self._open()), self._chain.state
        accounts = {read.account for read in reads if not patient_erased(state, read.account)}
        # A certain read comes last, so that it replaces a possible one in the same minute.
        listed_reads = {
            (dates.format_instant(read.time_ms // 60_000 * 60_000), read.reader.hex()): read.is_certain
            for read in sorted(reads, key=lambda read: read.is_certain)
        }
        finding = Finding(
            key=queue.database.lookup("restrictions.late reads", key),
            kind=READ_AFTER_RESTRICTION,
            source="node",
            label=label,
            format=NO_ORIGINAL,
            original=b"",
            message="Staff read, or may have read, records that a patient had restricted at "
            f"{dates.format_instant(restricted_ms)}. This institution did not know of the restriction yet. "
            "The privacy officer must assess these reads.",
            details=[
                Detail(time, "reader" if is_certain else "possible reader", reader)
                for (time, reader), is_certain in sorted(listed_reads.items())
            ],
            accounts=sorted(accounts),
        )
        marks = [
            (read.account, StaffRead(read.time_ms, read.reader.hex(), "", "", read.purpose, LOG_SOURCE))
            for read in reads
            if is_block and read.is_certain
        ]
        with queue.database.write():
            if queue.find(finding.key) is not None:
                return
            queue.hold(finding, is_acknowledged=True)
            staff_reads.add(queue.database, marks)
        for account in sorted({patient, *accounts} if patient and accounts else ()):
            self._notify(account)

    def _open(self) -> Database:
        from consilium.database import pending_restrictions, staff_reads

        for store in (pending_restrictions, staff_reads):
            self._database().prepare(store.SCHEMA)
        return self._database()

    def _stored_position(self) -> Place | None:
        if not self._database.was_created:
            return None
        from consilium.database.pending_restrictions import POSITION

        with self._open().read() as transaction:
            row = transaction.execute(POSITION.select()).first()
        return None if row is None else Place(row.height, row.event)

    def _save(self, position: Place) -> None:
        from consilium.database.pending_restrictions import POSITION

        with self._open().write() as transaction:
            transaction.upsert(POSITION, {"id": 1, "height": position.height, "event": position.index})
        self._saved_height = position.height
