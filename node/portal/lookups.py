"""Give the portal listener the institution's database: a patient's other accounts, and her log of staff's reads.

For example, a receptionist lists Ada's consents. Ada then finds that lookup in her log, with the source `ledger`.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from consilium.client.linking.person import AccountGraph
from consilium.client.rpc.disclosure_log import StaffRead
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s
from consilium.runtime.threads import Bulkhead

if TYPE_CHECKING:
    from consilium.gateway.protocols.audit.spool import Spool

SPOOL_PREFIX: Final = "lookup"
"""Marks the files in the audit spool that the node can store itself. A gateway in its folder stores them too."""
PERSON_PERIOD_MS: Final = 5 * 60_000
"""A person's lookups of one patient within this period share an entry. Software gets one entry a day."""
REMEMBERED_MAX: Final = 10_000
UNSAVED_MAX: Final = 10_000
"""The number of lookups that wait in memory while the database is unavailable."""
SAVE_TIMEOUT_S: Final = 15.0
WAIT_S: Final = 5.0
"""Requests wait for a write only until it has run this long."""
OUTAGE_S: Final = 5.0
"""After a failure, the listener does not wait for the database again for this long."""

_LookupKey = tuple[bytes, str, bool, int]


class LookupLog:
    """Writes lookups into patients' logs. `save` stores entries and blocks. Use the log from one event loop."""

    def __init__(self, save: Callable[[list[tuple[bytes, StaffRead]]], None]) -> None:
        self._save = save
        self._calls = Bulkhead("log of lookups", "rpc.busy", timeout_s=SAVE_TIMEOUT_S)
        self._saved: BoundedCache[_LookupKey, bool] = BoundedCache(REMEMBERED_MAX)
        self._unsaved: dict[_LookupKey, StaffRead] = {}
        self._saving: asyncio.Task[None] | None = None
        self._wait_until_s = 0.0
        self._retry_s = 0.0
        self._is_first_save = True
        """The first save also stores the entries that an earlier process has left in the spool."""

    async def add(self, patients: Iterable[bytes], lookup: StaffRead, *, is_urgent: bool = False) -> None:
        """Log a lookup of some patients. While the database is unavailable, the entries wait in memory.

        Raises Refused `rpc.busy` if too many entries wait, unless the lookup may belong to an emergency.
        """
        period = lookup.time_ms // (DAY_MS if lookup.is_automated else PERSON_PERIOD_MS)
        lookup_keys = [(patient, lookup.reader, lookup.is_refused, period) for patient in patients]
        new_keys = [key for key in lookup_keys if key not in self._saved and key not in self._unsaved]
        has_room = len(self._unsaved) < UNSAVED_MAX
        if has_room:
            self._unsaved.update(dict.fromkeys(new_keys, lookup))
        await self.flush(is_urgent=is_urgent)
        if new_keys and not has_room and not is_urgent:
            raise Refused("rpc.busy", "the lookup cannot be logged, because the database does not answer")

    async def flush(self, *, is_urgent: bool = False) -> None:
        """Begin to store the entries that wait, and wait briefly for that unless the caller is urgent."""
        if not (self._unsaved or self._is_first_save) or monotonic_s() < self._retry_s:
            return
        if self._saving is None or self._saving.done():
            self._saving, self._wait_until_s = asyncio.create_task(self._save_all()), monotonic_s() + WAIT_S
        if not is_urgent:
            await asyncio.wait([self._saving], timeout=max(self._wait_until_s - monotonic_s(), 0))

    async def _save_all(self) -> None:
        while (batch := dict(self._unsaved)) or self._is_first_save:
            self._wait_until_s = monotonic_s() + WAIT_S
            try:
                await self._calls.run(self._save, [(key[0], lookup) for key, lookup in batch.items()])
            except Refused:
                self._retry_s = monotonic_s() + OUTAGE_S
                return
            self._is_first_save = False
            for key in batch:
                self._saved[key] = True
                del self._unsaved[key]


class PatientTables:
    """The listener's queries of the institution's database. They block, and raise Refused `database.*`."""

    def __init__(self, open_database: LazyDatabase, state: Callable[[], StateReader]) -> None:
        self._open_database = open_database
        self._state = state
        self._failure: Refused | None = None
        self._spool: Spool | None = None
        self._spooled: set[tuple[bytes, StaffRead]] = set()
        self._retry_s = 0.0

    def graph_of(self, account: bytes) -> AccountGraph:
        """Return the merges and links around an account."""
        if not self._open_database.was_created:
            return AccountGraph()
        if self._failure is not None and monotonic_s() < self._retry_s:
            raise Refused(self._failure.code, self._failure.detail)
        from consilium.database import people

        try:
            database = self._open_database()
            database.prepare(people.SCHEMA)
            with database.read() as transaction:
                return people.checked_graph(people.graph_in(transaction, [account]), self._state())
        except Refused as refusal:
            self._failure, self._retry_s = refusal, monotonic_s() + OUTAGE_S
            raise

    def save_reads(self, reads: list[tuple[bytes, StaffRead]]) -> None:
        """Add entries to patients' logs of staff's reads. If that fails, the audit spool keeps a copy for a restart."""
        from consilium.database import staff_reads
        from consilium.gateway.protocols.audit.spool import Parcel, Spool

        if not reads and not self._open_database.was_created:
            return
        database = self._open_database()
        spool = self._spool = self._spool or Spool(database)
        paths = (
            [path for path in spool.waiting_files() if f"-{SPOOL_PREFIX}" in path.name] if spool.count else []
        )
        try:
            database.prepare(staff_reads.SCHEMA)
            staff_reads.add(database, reads)
        except Refused:
            new_reads = [entry for entry in reads if entry not in self._spooled]
            with suppress(OSError):  # The entries still wait in memory.
                spool.add(
                    [
                        Parcel(SPOOL_PREFIX + secrets.token_hex(8), patient, reads=[read])
                        for patient, read in new_reads
                    ]
                )
                self._spooled.update(new_reads)
            raise
        self._spooled.clear()
        spooled_reads = [
            (parcel.patient, read) for parcel in spool.read(paths) for read in parcel.reads if parcel.patient
        ]
        if spooled_reads:
            staff_reads.add(database, spooled_reads)
        for path in paths:
            path.unlink(missing_ok=True)
