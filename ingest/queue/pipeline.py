"""Implements `ingest.queue.api.Road`: takes deliveries in, and records what waits.

Deliveries that come at the same time are written to disk together, so that one sync is enough for all. While records of
a patient are on their way, what comes for the same patient gathers: many small deliveries become few transactions.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections import OrderedDict
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from itertools import accumulate
from pathlib import Path
from typing import Final

import msgspec
import structlog

from consilium.client.session import Session
from consilium.ingest.queue.api import Delivery, Kept, Standing, Taken
from consilium.ingest.queue.contents import Sealing, Share
from consilium.ingest.queue.inbox import Inbox, Row, State
from consilium.ingest.queue.recorder import Arrived, Recording
from consilium.ingest.queue.splitter import Sorting
from consilium.ingest.queue.withdrawals import Withdrawing
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.locks import folder_lock
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.threads import own_threads
from consilium.runtime.transient_errors import is_away

AT_ONCE_MAX: Final = 8
"""Patients whose records are on their way at a time."""
TOGETHER_BYTES_MAX: Final = 16 * 1024 * 1024
"""Of one patient's shares that go together."""
LOOK_EVERY_S: Final = 0.5
"""Another process may have taken something in."""
TRY_AGAIN_MS: Final = 2_000
SWEEP_EVERY_S: Final = 600.0
BATCH_BYTES: Final = 16
RECORDERS_MAX: Final = 1_000
_LATER: Final = frozenset(
    {
        "transaction.expired",
        "store.full",
        "store.io_error",
        "records.journal_unusable",
        "receiving.full",
        "receiving.unusable",
    }
)
"""Refusals that say nothing of the records: they are tried again."""
_LOGGED_OUT: Final = frozenset({"identity.key_not_authorised", "identity.session_over", "identity.suspended"})
"""Who recorded has left meanwhile."""
_log: Final = structlog.get_logger("gateway")


class Recorders:
    """Sessions of the practitioners who recorded last: what they brought is signed by them while they are logged in."""

    def __init__(self) -> None:
        self._known: OrderedDict[bytes, Session] = OrderedDict()

    def note(self, session: Session) -> None:
        """They bring something."""
        self._known[session.identity] = session
        self._known.move_to_end(session.identity)
        while len(self._known) > RECORDERS_MAX:
            self._known.popitem(last=False)

    def find(self, identity: bytes) -> Session | None:
        """A session that speaks for them, or None: then the institution signs by itself."""
        return self._known.get(identity)

    def forget(self, identity: bytes) -> bool:
        """Their session speaks for them no more. Returns whether it was thought to."""
        return self._known.pop(identity, None) is not None


class Receiving:
    """See the module. `run` records, in one process of the institution at a time: whichever has `lock`."""

    def __init__(
        self,
        inbox: Inbox,
        sealing: Sealing,
        sorting: Sorting,
        recording: Recording,
        withdrawing: Withdrawing,
        recorders: Recorders,
        lock: Path,
    ) -> None:
        self._inbox = inbox
        self._sealing = sealing
        self._sorting = sorting
        self._recording = recording
        self._withdrawing = withdrawing
        self._recorders = recorders
        self._lock = lock
        self._arriving: list[tuple[Row, asyncio.Future[State]]] = []
        self._writing: asyncio.Task[None] | None = None
        self._news = asyncio.Event()
        self._decided = asyncio.Event()
        """Set, and replaced, whenever the ledger has decided on something."""
        self._swept_s = -SWEEP_EVERY_S
        self._throttle = LogThrottle()
        self._busy: set[bytes] = set()
        """Patients whose records are on their way."""
        self._records = False
        """Whether this process has the lock."""
        self._hindered: tuple[float, str] | None = None
        """When recording was last put off, by the monotonic clock, and with what."""

    # --- taking in ----------------------------------------------------------------------------------------------------

    async def take(self, delivery: Delivery) -> Taken:
        """See `Road`."""
        if delivery.recorder is not None:
            self._recorders.note(delivery.recorder)
        row = await asyncio.to_thread(self._sorting.sort_at_hand, delivery)
        if row is None:
            if (known := await self.standing(delivery.key)) is not None:
                return known
            row = await self._sorting.sort(delivery)
        kept: asyncio.Future[State] = asyncio.get_running_loop().create_future()
        self._arriving.append((row, kept))
        if self._writing is None:
            self._writing = asyncio.create_task(self._write(), name="receiving.write")
        return _taken(await kept)

    async def _write(self) -> None:
        """Write down what arrives, as long as something does."""
        try:
            while self._arriving:
                arriving, self._arriving = self._arriving, []
                try:
                    states = await asyncio.to_thread(self._inbox.keep, [row for row, _ in arriving])
                except Refused as refusal:
                    for _, kept in arriving:
                        if not kept.done():
                            kept.set_exception(Refused(refusal.code, refusal.detail))
                    continue
                for (_, kept), state in zip(arriving, states, strict=True):
                    if not kept.done():
                        kept.set_result(state)
                self._news.set()
        finally:
            self._writing = None

    async def standing(self, key: bytes) -> Taken | None:
        """See `Road`."""
        state = await asyncio.to_thread(self._inbox.state, key)
        return None if state is None else _taken(state)

    async def settled(self, key: bytes) -> Taken | None:
        """See `Road`. Another process may be the one that records: so it is looked for, too."""
        while True:
            news = self._decided
            found = await self.standing(key)
            if found is None or found.standing is not Standing.PENDING:
                return found
            await _heard(news)

    def hindrance(self, within_s: float) -> str:
        """Why deliveries have waited in the last seconds, in words, as far as this process knows."""
        if not self._records:
            return "another process beside this node records, such as the FHIR endpoint: its log says why"
        if self._hindered is not None and monotonic_s() - self._hindered[0] <= within_s:
            return f"recording was last put off with {self._hindered[1]}"
        return "nothing was refused: the network is slow, or what came earlier goes first"

    async def find(self, record: bytes) -> Kept | None:
        """See `Road`."""
        return await asyncio.to_thread(self._find, record)

    def _find(self, record: bytes) -> Kept | None:
        found = self._inbox.record(record)
        if found is None:
            return None
        identity, stands, state, sealed = found
        taken = Taken(b"", (), Standing.ANCHORED) if state is None else _taken(state)
        for share in map(self._sealing.share, sealed):
            for item in share.items:
                if item.record == record:
                    return Kept(identity, stands, taken, item.raw, share.recorder)
        return Kept(identity, stands, taken)

    # --- recording ----------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Record what waits, for ever. Where another process does, wait until that ends."""
        self._lock.mkdir(mode=0o700, parents=True, exist_ok=True)
        while True:
            with contextlib.suppress(Refused), folder_lock(self._lock):
                self._records = True
                try:
                    async with asyncio.TaskGroup() as group:
                        await self._record(group)
                finally:
                    self._records = False
            await asyncio.sleep(LOOK_EVERY_S)

    async def _record(self, group: asyncio.TaskGroup) -> None:
        """A disk that is full stops nobody who reads: what waits is tried again."""
        has_caught_up = False
        while True:
            self._news.clear()
            try:
                if not has_caught_up:
                    await self._recording.catch_up()
                    has_caught_up = True
                await self._sweep()
                await self._begin(group)
            except Refused as refusal:
                self._say("receiving.stands_still", refusal)
            await _heard(self._news)

    async def _sweep(self) -> None:
        if monotonic_s() - self._swept_s > SWEEP_EVERY_S:
            self._swept_s = monotonic_s()
            await asyncio.to_thread(self._inbox.sweep)
            await self._withdrawing.carry_out()

    async def _begin(self, group: asyncio.TaskGroup) -> None:
        """Record what waits, as far as there is room."""
        room = AT_ONCE_MAX - len(self._busy)
        if room > 0:
            for person in await asyncio.to_thread(self._inbox.waiting, set(self._busy), room):
                self._busy.add(person)
                group.create_task(self._of(person), name="receiving.record")

    async def _of(self, person: bytes) -> None:
        """Record a person's next shares."""
        try:
            await self._next(person)
        except Refused as refusal:
            self._say("receiving.put_off", refusal)
            until_ms = wall_ms() + TRY_AGAIN_MS
            with contextlib.suppress(Refused):
                await asyncio.to_thread(self._inbox.put_off, person, until_ms)
            # a place that is held meanwhile keeps a network that is away from being asked by thousands at once
            await asyncio.sleep(TRY_AGAIN_MS / 1000)
        finally:
            self._busy.discard(person)
            self._news.set()

    def _say(self, event: str, refusal: Refused) -> None:
        """Whatever hinders one patient's records hinders thousands, and again every moment."""
        self._hindered = monotonic_s(), f"{refusal.code}: {refusal.detail}"
        if (unsaid := self._throttle.due((event, refusal.code))) is not None:
            _log.warning(event, code=refusal.code, detail=refusal.detail, unsaid=unsaid)

    async def _next(self, person: bytes) -> None:
        rows = await asyncio.to_thread(self._inbox.shares, person)
        together = list(_together(rows))
        if not together:
            return
        numbers, batch, is_again = [number for number, _, _ in together], together[0][1], True
        if batch is None:
            batch, is_again = secrets.token_bytes(BATCH_BYTES), False
            await asyncio.to_thread(self._inbox.leave, batch, numbers)
        shares = await asyncio.to_thread(self._as_they_stand, [sealed for _, _, sealed in together])
        arrived = Arrived()
        try:
            await self._recording.record(person, batch, shares, arrived, is_again=is_again)
            await self._settle(person, numbers, arrived)
        except Refused as refusal:
            if is_away(refusal) or refusal.code in _LATER:
                raise
            if refusal.code in _LOGGED_OUT:
                left = [self._recorders.forget(one.recorder) for one in shares]
                if any(left):
                    return  # next time the institution signs
            await self._apart(person, numbers, shares, arrived, refusal)

    def _as_they_stand(self, sealed: Sequence[bytes]) -> list[Share]:
        """Shares, with the records that are meant by the ids that the ledger knows them under."""
        return [
            msgspec.structs.replace(share, items=[item.meaning(self._inbox.stands) for item in share.items])
            for share in map(self._sealing.share, sealed)
        ]

    async def _apart(
        self,
        person: bytes,
        numbers: Sequence[int],
        shares: Sequence[Share],
        arrived: Arrived,
        refusal: Refused,
    ) -> None:
        """One share was refused: those that have not arrived go all the same, each by itself."""
        if len(shares) == 1:
            _log.error("receiving.refused", code=refusal.code, detail=refusal.detail, source=shares[0].source)
            await self._settle(person, numbers, Arrived(same=arrived.same), refusal.code)
            return
        whole = sum(1 for items in accumulate(len(one.items) for one in shares) if items <= arrived.items)
        # The last one first: what a crash leaves of the batch keeps the numbers by which its runs are known.
        for number in reversed(numbers[whole:]):
            await asyncio.to_thread(self._inbox.leave, secrets.token_bytes(BATCH_BYTES), [number])
        if whole:
            await self._settle(person, numbers[:whole], arrived)

    async def _settle(self, person: bytes, numbers: Sequence[int], arrived: Arrived, code: str = "") -> None:
        await asyncio.to_thread(
            self._inbox.arrived,
            person,
            numbers,
            height=arrived.height,
            code=code,
            same=arrived.same,
        )
        self._decided.set()
        self._decided = asyncio.Event()


async def _heard(news: asyncio.Event) -> None:
    """Wait for news, or until it is time to look without."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LOOK_EVERY_S):
            await news.wait()


def _together(rows: Sequence[tuple[int, bytes | None, bytes]]) -> Iterator[tuple[int, bytes | None, bytes]]:
    """The shares that go to the ledger next: those that went together before, or as many as there is room for."""
    size = 0
    for place, row in enumerate(rows):
        size += len(row[2])
        if place and (row[1] != rows[0][1] or size > TOGETHER_BYTES_MAX):
            return
        yield row


def _taken(state: State) -> Taken:
    standing = Standing.REFUSED if state.code else Standing.PENDING if state.waiting else Standing.ANCHORED
    height = None if state.waiting or not state.height else state.height
    return Taken(state.key, state.records, standing, height, state.code)


@asynccontextmanager
async def recording_beside(receiving: Receiving) -> AsyncIterator[asyncio.Task[None]]:
    """Record what waits while the block runs, in threads that nobody else waits for."""
    with own_threads("recording"):
        task = asyncio.create_task(receiving.run(), name="receiving.run")
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
