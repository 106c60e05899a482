"""The event loop that all simulated processes share. It has virtual time, no threads, and only in-memory sockets."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import socket
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextvars import Context, ContextVar, copy_context
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final, Literal
from weakref import WeakKeyDictionary

import msgspec

from consilium.runtime.periodic import share_wakeups
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.scheduler import Scheduler
from consilium.testkit.simulation.transport import HOST, MemoryTransport
from consilium.testkit.virtual_time import START_S

BEGINS_S: Final = 1_894_006_800
"""Every simulation begins on Monday, 7 January 2030, at 09:00 UTC."""
CANCEL_POLL: Final = Retry(first_s=0.001, max_s=0.1, within_s=60.0)
LOCAL_HOSTS: Final = (HOST, "localhost")
STRIDES_MAX: Final = 3
STRIDE_REST_S: Final = 0.3
"""The time that passes normally after each jump of `hurry`. It is enough for a transaction and its certification."""
DELAYS_S: Final = (0.0,) * 30 + (0.001, 0.002, 0.003, 0.005, 0.008, 0.013, 0.02, 0.05, 0.1, 0.25)
"""The delays of calls while actions overlap. During the longest ones, another action can begin and end."""
Pause = Literal["request", "response", "database write", "computation", "thread"]
"""The places at which a call can be delayed."""
SLOW_PAUSES: Final[tuple[Pause | None, ...]] = ("response", *(None, "database write", "computation") * 3)
SLOW_DELAYS_S: Final = {
    "response": (0.0, 0.0, 0.05, 0.2),
    "database write": (0.0, 0.0, 0.1, 1.1, 1.1),
    "computation": (0.1, 0.4),
}
"""In some overlaps, one kind of call is slow at the gateways, so that a check is long past when they act on it.

A node applies an erasure to the database up to a second after its block, so a write must be able to wait longer.
"""
RARE_DELAYS_S: Final = (0.0,) * 60 + (0.001, 0.003, 0.01, 0.05)
"""The delays of threads, and of all other calls while one kind is slow."""

_pack: Final = msgspec.msgpack.Encoder().encode
current_process: ContextVar[Process | None] = ContextVar("simulated process", default=None)


class Process:
    """One run of a node or a gateway, with the tasks, connections and ports that end when it does."""

    def __init__(self, name: str, main: Callable[[asyncio.Event], Coroutine[Any, Any, None]]) -> None:
        self.name = name
        self.is_killed = False
        self.tasks: dict[asyncio.Task[Any], None] = {}
        self.transports: dict[MemoryTransport, None] = {}
        self._stop = asyncio.Event()
        self.context = Context()
        self.context.run(current_process.set, self)
        self.context.run(share_wakeups)
        self.main = asyncio.create_task(main(self._stop), name=name, context=self.context.copy())

    @property
    def is_running(self) -> bool:
        """Whether the process has neither ended nor been killed."""
        return not self.is_killed and not self.main.done()

    async def stop(self) -> None:
        """Stop the process as SIGTERM does."""
        self._stop.set()
        await asyncio.wait({self.main})
        await self.kill()

    async def kill(self) -> None:
        """Stop the process as SIGKILL does. Its tasks unwind, but they can no longer send or write anything."""
        self.is_killed = True
        for transport in list(self.transports):
            transport.abort()
        async for _ in CANCEL_POLL.schedule():
            if not self.tasks:
                return
            for task in list(self.tasks):
                task.cancel()
        raise TimeoutError(f"{self.name} has tasks that ignore cancellation: {list(self.tasks)}")


def is_killed() -> bool:
    """Return whether the calling code belongs to a killed process."""
    process = current_process.get()
    return process is not None and process.is_killed


def submit_inline(executor: object, work: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
    """Replace `ThreadPoolExecutor.submit`, and run the call at once."""
    future: Future[Any] = Future()
    _settle(future, *_outcome_of(work, args, kwargs))
    return future


def _outcome_of(work: Callable[..., Any], args: Any, kwargs: Any) -> tuple[Any, BaseException | None]:
    """Return a call's result and its error. In a killed process, only calls that close files run."""
    if is_killed():
        function = work.args[0] if isinstance(work, partial) and work.args else work
        if getattr(function, "__name__", "") != "close":
            return None, asyncio.CancelledError()
    try:
        return work(*args, **kwargs), None
    except BaseException as error:  # noqa: BLE001 - the caller receives it, as from a thread
        return None, error


def _settle(future: Future[Any] | asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
    if future.cancelled() or isinstance(error, asyncio.CancelledError):
        future.cancel()
    elif error is None:
        future.set_result(result)
    else:
        future.set_exception(error)


class _NumberedTask(asyncio.Task[Any]):
    """A task whose place in a set does not depend on its address, because a task group cancels in that order."""

    def __init__(self, number: int, coroutine: Any, **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class SimulatedLoop(Scheduler):
    """A loop whose clients can reach only the listeners in `ports`."""

    def __init__(self) -> None:
        super().__init__()
        self.ports: dict[int, Callable[[Any, str], None]] = {}
        """The callback that accepts connections at each open port."""
        self.clock_errors_s: dict[str, float] = {}
        """How far the wall clock of each process is ahead, by the process's name."""
        self._dialled: WeakKeyDictionary[socket.socket, MemoryTransport] = WeakKeyDictionary()
        self._task_numbers = count()
        self._delays: Random | None = None
        self._slow_pause: Pause | None = None
        self.trace_hash = hashlib.sha256()
        """The hash of all messages so far, with their times."""

    def trace(self, channel: object, message: bytes) -> None:
        """Add a message to the trace by which two runs are compared."""
        self.trace_hash.update(_pack((self._now_s, channel, message)))

    @property
    def delays(self) -> Random | None:
        """The generator that chooses the delays of calls while actions overlap."""
        return self._delays

    @delays.setter
    def delays(self, rng: Random | None) -> None:
        self._delays, self._slow_pause = rng, rng.choice(SLOW_PAUSES) if rng else None

    def _delay_s(self, pause: Pause) -> float:
        if self._delays is None or is_killed():
            return 0.0
        if pause == self._slow_pause and (process := current_process.get()) and "gateway" in process.name:
            return self._delays.choice(SLOW_DELAYS_S[pause])
        is_remote = pause in ("request", "response")
        return self._delays.choice(DELAYS_S if is_remote and not self._slow_pause else RARE_DELAYS_S)

    async def hesitate(self, pause: Pause) -> None:
        """Wait for a time that the seed chooses, if actions overlap."""
        if delay_s := self._delay_s(pause):
            await asyncio.sleep(delay_s)

    def wall_s(self) -> float:
        """Return the calling process's time in seconds since 1970."""
        time_s = BEGINS_S + (self.time() - START_S)
        if self.clock_errors_s and (process := current_process.get()) is not None:
            return time_s + self.clock_errors_s.get(process.name, 0.0)
        return time_s

    def wall_ns(self) -> int:
        """Return the simulated time in nanoseconds since 1970."""
        return int(self.wall_s() * 1_000_000) * 1_000

    def jump(self, seconds: float) -> None:
        """Advance both clocks at once, as if every machine had been suspended. Each overdue timer fires once."""
        self._skip(seconds)

    async def hurry(self, seconds: float) -> None:
        """Let time pass in a few jumps, so that frequent background work runs only a few times."""
        end_s = self.time() + seconds
        for strides_left in range(min(STRIDES_MAX, int(seconds) - 1), 0, -1):
            await asyncio.sleep(STRIDE_REST_S)
            self.jump(max(0, (end_s - self.time()) / strides_left - STRIDE_REST_S))
        await asyncio.sleep(end_s - self.time())

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = _NumberedTask(next(self._task_numbers), coro, loop=self, **options)
        context = options.get("context")
        process = current_process.get() if context is None else context.get(current_process)
        if process is not None:
            process.tasks[task] = None
            task.add_done_callback(process.tasks.pop)
        return task

    def run_in_executor(  # type: ignore[override]
        self, executor: object, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        future = self.create_future()
        self.call_soon(_settle, future, *_outcome_of(func, args, {}))
        return future

    def wrap_future(self, finished_call: Future[Any], *, loop: object = None) -> asyncio.Future[Any]:
        """Replace `asyncio.wrap_future`. Other tasks run before the caller gets the result, as with a real thread."""
        if not finished_call.done():
            return asyncio.futures.wrap_future(finished_call, loop=self)
        future = self.create_future()
        self.call_soon(_copy_outcome, finished_call, future)
        return future

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> list[Any]:
        if host not in LOCAL_HOSTS:
            raise socket.gaierror(socket.EAI_NONAME, f"the simulated network has no host {host}")
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (HOST, int(port)))]

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        self._dialled[sock] = self._dial(address[0], address[1])

    async def create_connection(
        self, protocol_factory: Any, host: Any = None, port: Any = None, *, sock: Any = None, **options: Any
    ) -> tuple[MemoryTransport, Any]:
        if sock is None:
            return self._attach(self._dial(host, port), protocol_factory())
        sock.close()
        return self._attach(self._dialled.pop(sock), protocol_factory())

    async def connect_accepted_socket(
        self, protocol_factory: Any, sock: Any, **options: Any
    ) -> tuple[MemoryTransport, Any]:
        return self._attach(sock, protocol_factory())

    def _dial(self, host: str, port: int) -> MemoryTransport:
        if host not in LOCAL_HOSTS or port not in self.ports or is_killed():
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"nothing listens at {host}:{port}")
        client, server = MemoryTransport.pair(port)
        self.ports[port](server, HOST)
        self.own(client)
        return client

    @staticmethod
    def _attach(transport: MemoryTransport, protocol: Any) -> tuple[MemoryTransport, Any]:
        transport.attach(protocol)
        if is_killed():
            transport.abort()
        return transport, protocol

    def own(self, transport: MemoryTransport) -> None:
        """Close a connection when the calling process ends."""
        if (process := current_process.get()) is not None:
            process.transports[transport] = None
            transport.on_close = process.transports.pop


def _copy_outcome(finished_call: Future[Any], future: asyncio.Future[Any]) -> None:
    error = asyncio.CancelledError() if finished_call.cancelled() else finished_call.exception()
    _settle(future, finished_call.result() if error is None else None, error)


def simulated_loop() -> SimulatedLoop:
    """Return the running simulation's loop."""
    loop = asyncio.get_running_loop()
    if not isinstance(loop, SimulatedLoop):
        raise RuntimeError("this function needs a running simulation")
    return loop


def open_port(listener: Any, name: str, host: str, port: int) -> None:
    """Replace the constructor of `PortListener`."""
    listener.port = port


async def accept_connections(listener: Any, on_accept: Callable[[Any, str], None]) -> None:
    """Replace `PortListener.run`."""
    loop, context = simulated_loop(), copy_context()

    def accept(transport: MemoryTransport, host: str) -> None:
        if is_killed():
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"nothing listens at port {listener.port}")
        loop.own(transport)
        on_accept(transport, host)

    loop.ports[listener.port] = lambda transport, host: context.copy().run(accept, transport, host)
    try:
        await loop.create_future()
    finally:
        del loop.ports[listener.port]
