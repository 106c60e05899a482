"""The claims workflows as a gateway runs them: one open store and one batching session for all requests."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol
from weakref import WeakValueDictionary

from consilium.applications.claims.cli.context import ClaimsContext, batching
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim
from consilium.applications.claims.workflows import billing, intake
from consilium.applications.claims.workflows.sync import SyncResult, catch_up
from consilium.client import Session
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import Database


class Institution(Protocol):
    """The part of a request's or a job's context that the workflows need."""

    @property
    def session(self) -> Session:
        """The institution's session."""

    @property
    def database(self) -> Database:
        """The institution's database."""


class ClaimsService:
    """The claims workflows of one institution. It caches nothing that another gateway must see."""

    def __init__(self, session: Session, database: Database) -> None:
        self.session = session
        self.office = ClaimsContext(batching(session), ClaimsDatabase(database), SyncResult())
        self.large_file = asyncio.Lock()
        """Held while a large file is checked. The queue's job pauses meanwhile, so that the answer comes first."""
        self._is_open = False
        self._submissions: set[asyncio.Task[None]] = set()
        self._sync_lock = asyncio.Lock()
        self._syncs_started = 0
        self._last_sync = 0
        self._locks: WeakValueDictionary[object, asyncio.Lock] = WeakValueDictionary()

    async def synchronise(self) -> None:
        """Resume interrupted operations, and read the ledger's news. Concurrent callers share one run."""
        wanted = self._syncs_started + 1
        async with self._sync_lock:
            if self._last_sync >= wanted:
                return
            self._syncs_started += 1
            session, book = self.office.session, self.office.book
            if not self._is_open:
                await book.__aenter__()  # The gateway owns the database, so there is nothing to close.
                await book.require_owner(session.identity)
                self._is_open = True
            await billing.finish(session, book)
            await catch_up(session, book)
            self._last_sync = self._syncs_started

    async def submit_queued(self, looks: Sequence[bytes] | None = None) -> int:
        """Submit one batch of queued claims, as `intake.submit_batch` does. Batches take turns in order."""
        async with self.lock("queue"):
            return await intake.submit_batch(self.office.billing, looks)

    async def submit_queued_within(self, looks: Sequence[bytes], timeout_s: float) -> None:
        """Submit the queued claims on some cards, and return after `timeout_s` even if that has not finished."""

        async def submit() -> None:
            with suppress(Refused):  # The claims stay in the queue, and the background job reports the error.
                await self.submit_queued(looks)

        task = asyncio.create_task(submit())
        self._submissions.add(task)
        task.add_done_callback(self._submissions.discard)
        if (await asyncio.wait([task], timeout=timeout_s))[0]:
            task.result()

    def lock(self, subject: object) -> asyncio.Lock:
        """Return the lock with which this process's requests about one subject take turns."""
        return self._locks.setdefault(subject, asyncio.Lock())


_SERVICES: Final[dict[Database, ClaimsService]] = {}


async def service_of(context: Institution) -> ClaimsService:
    """Return the institution's service, synchronised with the ledger. Raises Refused `rpc.*`, `database.*`."""
    service = _SERVICES.get(context.database)
    if service is None or service.session is not context.session:
        service = _SERVICES[context.database] = ClaimsService(context.session, context.database)
    await service.synchronise()
    return service


async def office_of(context: Institution) -> ClaimsContext:
    """Return the institution's workflows and store, synchronised with the ledger."""
    return (await service_of(context)).office


async def patients_of(office: ClaimsContext, claims: Iterable[KnownClaim]) -> dict[bytes, bytes]:
    """Return the account of each claim's patient, by the claim's id. A claim without a coverage is left out."""
    wanted = list(claims)
    covers = await office.book.query(
        lambda tables: {look: tables.cover(look) for look in {one.look for one in wanted}}
    )
    return {one.id: cover.text.person for one in wanted if (cover := covers[one.look]) is not None}
