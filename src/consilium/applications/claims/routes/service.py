"""The claims service of a gateway, which shares one open database and one batching session among all requests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final, Protocol
from weakref import WeakValueDictionary

from consilium.appkit import JobItems
from consilium.applications.claims.cli.context import ClaimsContext, batching
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim
from consilium.applications.claims.workflows import billing, intake
from consilium.applications.claims.workflows.sync import SyncResult, catch_up
from consilium.client import Session
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import Database

SHARED_LOCKS: Final = 32
"""The number of locks among which the gateways divide the subjects. Each needs a connection while it is held."""
LOCK_TIMEOUT_S: Final = 30.0


class Institution(Protocol):
    """The part of a request's or a job's context that the workflows need."""

    @property
    def session(self) -> Session:
        """The institution's session."""

    @property
    def database(self) -> Database:
        """The institution's database."""


class ClaimsService:
    """The claims workflows of one institution. State that other gateways need is never cached in this object."""

    def __init__(self, session: Session, database: Database) -> None:
        self.session = session
        self._database = database
        self.office = ClaimsContext(batching(session), ClaimsDatabase(database), SyncResult())
        self.large_file = asyncio.Lock()
        """The lock that is held while a large file is checked. The job that submits queued claims pauses meanwhile, so
        that the response is not delayed.
        """
        self.read_bugs: dict[bytes, Exception] = {}
        """The claims and payments that the last synchronisation could not read because of a bug."""
        self._is_open = False
        self._submissions: set[asyncio.Task[None]] = set()
        self._sync_lock = asyncio.Lock()
        self._syncs_started = 0
        self._last_sync = 0
        self._locks: WeakValueDictionary[object, asyncio.Lock] = WeakValueDictionary()

    async def synchronise(self) -> None:
        """Resume interrupted operations, and fetch new events from the ledger. Concurrent callers share one run."""
        required_sync = self._syncs_started + 1
        async with self._sync_lock:
            if self._last_sync >= required_sync:
                return
            self._syncs_started += 1
            session, database = self.office.session, self.office.book
            if not self._is_open:
                await database.__aenter__()  # The gateway owns the database, so there is nothing to close.
                await database.require_owner(session.identity)
                self._is_open = True
            await billing.finish(session, database)
            self.read_bugs = (await catch_up(session, database)).bugs
            self._last_sync = self._syncs_started

    async def submit_queued(
        self, card_codes: Sequence[bytes] | None = None, job_items: JobItems | None = None
    ) -> int:
        """Submit one batch of queued claims with `intake.submit_batch`. Concurrent calls run one at a time, in
        order.
        """
        async with self._local_lock("queue"):
            return await intake.submit_batch(self.office.billing, card_codes, job_items)

    async def submit_queued_within(self, card_codes: Sequence[bytes], timeout_s: float) -> None:
        """Start submitting the queued claims of these member cards, and wait at most `timeout_s` for that to finish."""

        async def submit() -> None:
            with suppress(Refused):  # The claims stay in the queue, and the background job reports the error.
                await self.submit_queued(card_codes)

        task = asyncio.create_task(submit())
        self._submissions.add(task)
        task.add_done_callback(self._submissions.discard)
        if (await asyncio.wait([task], timeout=timeout_s))[0]:
            task.result()

    @asynccontextmanager
    async def lock(self, subject: str | bytes | Sequence[str]) -> AsyncIterator[None]:
        """Serialise the requests about one subject. This includes the requests at other gateways and workers.

        Do not nest these locks, because two subjects may share one. Raises Refused `database.*`.
        """
        database = self._database
        if not database.has_several_gateways:
            async with self._local_lock(subject):
                yield
            return
        parts = (subject,) if isinstance(subject, str | bytes) else subject
        name = f"subject-{database.lookup('claims.lock', *parts)[0] % SHARED_LOCKS}"
        async with self._local_lock(name), self.office.book.exclusive(name, LOCK_TIMEOUT_S):
            yield

    def _local_lock(self, subject: object) -> asyncio.Lock:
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
    claim_list = list(claims)
    covers_by_code = await office.book.query(
        lambda tables: {
            card_code: tables.cover(card_code) for card_code in {claim.look for claim in claim_list}
        }
    )
    return {
        claim.id: cover.text.person
        for claim in claim_list
        if (cover := covers_by_code[claim.look]) is not None
    }
