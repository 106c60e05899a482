"""Count what each request and each background job reads in a simulated network.

A read belongs to the operation that caused it. If a gateway's job calls the node, the node's reads count for that job.
"""

from __future__ import annotations

import re
import sqlite3
import sys
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from itertools import count
from types import FrameType
from typing import Final
from unittest.mock import patch

from aiohttp import web

from consilium.appkit.routes import Job
from consilium.client.rpc import RpcClient
from consilium.database import Database
from consilium.database.jobs import Follower, WorkQueue
from consilium.ingest.queue.pipeline import IngestionPipeline
from consilium.ledger import trie
from consilium.node.peers.requests import PeerRequests
from consilium.node.rpc.dispatch import Method
from consilium.node.rpc.methods import METHODS
from consilium.runtime import periodic
from consilium.runtime.jobs import Periodic
from consilium.storage import kv
from consilium.testkit.simulation.loop import SimulatedLoop, current_process
from consilium.testkit.simulation.transport import MemoryTransport

DATABASE_STEPS: Final = "database steps"
"""The instructions that SQLite executes. A scan takes at least two for each row, even if it returns nothing."""
STORE_ROWS: Final = "store rows"
EVENTS: Final = "events"
_WHOLE_COUNT: Final = re.compile(r"SELECT count\(\*\)(?: AS \w+)?\s+FROM (\S+)\s*(?:$|\))", re.IGNORECASE)


@dataclass
class Cause:
    """The operation for which a task works. A connection's cause is the operation that last wrote to it."""

    name: str


_cause: ContextVar[Cause] = ContextVar("cause")
_NO_CAUSE: Final = Cause("")


def _current_operation() -> str:
    return _cause.get(_NO_CAUSE).name


@contextmanager
def _operation(name: str) -> Iterator[None]:
    """Count the reads in this block, and those that it causes in the servers, for an operation."""
    token = _cause.set(Cause(name))
    try:
        yield
    finally:
        _cause.reset(token)


def is_background(name: str) -> bool:
    """Return whether an operation is a periodic job or another task of a server."""
    return name.startswith(("job ", "task "))


def route_name(route: web.AbstractRoute) -> str:
    """Return a route's method and path template."""
    return f"{route.method} {route.resource.canonical.removesuffix('{slash}')}"


def _job_name(caller: FrameType, work: Callable[[], object]) -> str:
    """Name an application's job as its registry does, and any other after the function that does one round."""
    if isinstance(declaration := caller.f_locals.get("self"), Periodic):
        return f"job {declaration.name}"
    match getattr(work, "args", ()):
        case (application, Job() as job, *_):
            return f"job {application}.{job.name}"
    function = getattr(work, "func", work).__qualname__
    if function.startswith("when_changed"):
        function = caller.f_code.co_qualname
    return f"job {function.replace('.<locals>', '')}"


class Meter:
    """The reads of each operation, by unit.

    Attributes:
        reads: The counts. A job that has run has an entry even if it has read nothing.
        served: The routes and RPC methods that have answered a sample without an error.
        started_jobs: The file and line of each call that has started a periodic job.
    """

    def __init__(self) -> None:
        self.reads: dict[str, Counter[str]] = defaultdict(Counter)
        self.served: set[str] = set()
        self.started_jobs: set[tuple[str, int]] = set()
        self._running_sample = ""
        self._round_numbers = count()

    @contextmanager
    def sample(self, name: str) -> Iterator[None]:
        """Count for a sample. Samples run one at a time, so what nodes ask each other meanwhile counts for it too."""
        self._running_sample = name
        try:
            with _operation(name):
                yield
        finally:
            self._running_sample = ""

    def take(self) -> dict[str, Counter[str]]:
        """Return the counts since the last call. A periodic job's count is the sum of each server's costliest round."""
        reads, self.reads = self.reads, defaultdict(Counter)
        costliest_rounds: dict[str, Counter[str]] = defaultdict(Counter)
        for name, counts in reads.items():
            costliest_rounds[name.partition(" #")[0]] |= counts
        totals: dict[str, Counter[str]] = defaultdict(Counter)
        for name, counts in costliest_rounds.items():
            totals[name.partition(" @")[0]] += counts
        return {name: counts for name, counts in totals.items() if name}

    def add(self, unit: str, amount: int = 1) -> None:
        self.reads[_current_operation()][unit] += amount

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Count in every server that starts within this block."""
        with ExitStack() as stack:
            for replacement in (*self._counters(), *self._jobs(), *self._connections()):
                stack.enter_context(patch.object(*replacement))
            stack.enter_context(
                patch.dict(METHODS, {name: self._noted(method) for name, method in METHODS.items()})
            )
            yield

    def _counters(self) -> Iterator[tuple[object, str, object]]:
        get, iterate = kv._MemoryReader.get, kv._MemoryReader.iterate
        connect, events, prove_hash = sqlite3.connect, RpcClient.events, trie.prove_hash

        def counted_get(store, key):
            self.add(STORE_ROWS)
            return get(store, key)

        def counted_iterate(store, prefix, **options):
            for row in iterate(store, prefix, **options):
                self.add(STORE_ROWS)
                yield row

        async def counted_events(rpc, *args, **options):
            page = await events(rpc, *args, **options)
            self.add(EVENTS, len(page))
            return page

        def prove_uncounted(*args):
            """Leave out the nodes of a state proof, whose number is the logarithm of the state's size."""
            with _operation(""):
                return prove_hash(*args)

        def count_whole_table(address, options, statement):
            """Count the rows of `SELECT count(*) FROM table`, which SQLite reads in a single instruction."""
            for table in _WHOLE_COUNT.findall(statement):
                with closing(connect(address, **options)) as connection:
                    (row_count,) = connection.execute(f"SELECT count(*) FROM {table}").fetchone()
                self.add(DATABASE_STEPS, 2 * row_count)

        def counted_connect(address, **options):
            # SQLite also reports steps while it compiles a statement. With a cache, the count would depend on what
            # the pool's connection has run before.
            connection = connect(address, **options | {"cached_statements": 0})
            connection.set_progress_handler(partial(self.add, DATABASE_STEPS), 1)
            connection.set_trace_callback(partial(count_whole_table, address, options))
            return connection

        async def query_for_caller(database, work, *args, **options):
            """Count a batched lookup for its own caller, and not for the operation that began the batch."""
            name = _current_operation()

            def named_work():
                with _operation(name):
                    return work(*args, **options)

            with _operation(""):  # What a batch does besides its lookups belongs to no single caller.
                return await query_grouped(database, named_work)

        query_grouped = Database.query_grouped
        yield Database, "query_grouped", query_for_caller
        yield Database, "query_shared", query_for_caller
        yield kv._MemoryReader, "get", counted_get
        yield kv._MemoryReader, "iterate", counted_iterate
        yield RpcClient, "events", counted_events
        yield trie, "prove_hash", prove_uncounted
        yield sqlite3, "connect", counted_connect

    def _in_rounds(
        self, name: str, work: Callable[..., Awaitable[object]]
    ) -> Callable[..., Awaitable[object]]:
        """Return a function that calls `work`, and counts each call as one round of a job."""

        async def run_round(*args):
            server = getattr(current_process.get(), "name", "")
            with _operation(f"{name} @{server} #{next(self._round_numbers)}"):
                self.add(EVENTS, 0)
                return await work(*args)

        return run_round

    def _in_rounds_of_job(self, method: Callable[..., Awaitable[object]]) -> Callable[..., Awaitable[object]]:
        """Count each call of a queue's or a follower's method as one round of that job."""
        return lambda job, *args: self._in_rounds(f"job {job.name}", method)(job, *args)

    def _jobs(self) -> Iterator[tuple[object, str, object]]:
        """Name the rounds of each periodic job. A job that has its own loop is named after its task.

        The ingestion loop is counted in rounds too, because the number of its polls depends on how long a day takes.
        """
        periodically, create_task = periodic.periodically, SimulatedLoop.create_task

        def named_periodically(interval_s, work, **options):
            caller = sys._getframe(1)
            self.started_jobs.add((caller.f_code.co_filename, caller.f_lineno))
            return periodically(interval_s, self._in_rounds(_job_name(caller, work), work), **options)

        def create_named_task(loop, coroutine, **options):
            is_peer_request = getattr(coroutine, "cr_code", None) is PeerRequests._serve.__code__
            if is_peer_request or (current_process.get() and _cause.get(None) is None):
                name = (is_peer_request and self._running_sample) or f"task {_task_name(coroutine)}"
                context = options["context"] = options.get("context") or copy_context()
                context.run(_cause.set, Cause(name))
            return create_task(loop, coroutine, **options)

        for module in list(sys.modules.values()):
            if getattr(module, "__dict__", {}).get("periodically") is periodically:
                yield module, "periodically", named_periodically
        for owner, methods in (
            (WorkQueue, ("_claim_due", "_work_on", "_revisit")),
            (Follower, ("_handle", "_revisit")),
        ):
            for method in methods:
                yield owner, method, self._in_rounds_of_job(getattr(owner, method))
        yield SimulatedLoop, "create_task", create_named_task
        for method in (IngestionPipeline._sweep, IngestionPipeline._start_patient_tasks):
            yield IngestionPipeline, method.__name__, self._in_rounds(f"job {method.__qualname__}", method)

    def _connections(self) -> Iterator[tuple[object, str, object]]:
        """Pass the cause from a client to the handler of its request."""
        write, handle = MemoryTransport.write, web.Application._handle

        def cause_of(transport: MemoryTransport) -> Cause:
            return vars(transport).setdefault("cause", Cause(""))

        def write_with_cause(transport, data):
            cause_of(transport.peer).name = _current_operation()
            write(transport, data)

        async def handle_with_cause(application, request):
            if request.transport is not None:
                cause = cause_of(request.transport)
                _cause.set(cause if "Upgrade" in request.headers else Cause(cause.name))
            response = await handle(application, request)
            if response.status < HTTPStatus.BAD_REQUEST and request.match_info.route.resource is not None:
                self._note_served(route_name(request.match_info.route))
            return response

        yield MemoryTransport, "write", write_with_cause
        yield web.Application, "_handle", handle_with_cause

    def _noted(self, method: Method) -> Method:
        async def handle(context, params):
            result = await method.handler(context, params)
            self._note_served(f"RPC {method.name}")
            return result

        return replace(method, handler=handle)

    def _note_served(self, name: str) -> None:
        if (cause := _current_operation()) and not is_background(cause):
            self.served.add(name)


def _task_name(coroutine) -> str:
    """Return a coroutine's name, and the name of the declared job that it runs."""
    frame = getattr(coroutine, "cr_frame", None)
    part = getattr(frame.f_locals.get("job"), "name", None) if frame else None
    name = getattr(coroutine, "__qualname__", "").replace(".<locals>", "")
    return f"{name} ({part})" if isinstance(part, str) else name
