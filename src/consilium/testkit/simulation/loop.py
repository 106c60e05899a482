"""The event loop that all simulated processes share. It has virtual time, no threads, and only in-memory sockets."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from consilium.runtime.periodic import share_wakeups
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.transport import HOST, MemoryTransport
from consilium.testkit.virtual_time import START_S, VirtualTimeLoop

BEGINS_S: Final = 1_894_006_800
"""Every simulation begins on Monday, 7 January 2030, at 09:00 UTC."""
CANCEL_POLL: Final = Retry(first_s=0.001, max_s=0.1, within_s=60.0)
LOCAL_HOSTS: Final = (HOST, "localhost")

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
    """Replace `ThreadPoolExecutor.submit`, and run the call at once. A killed process may only close its files."""
    future: Future[Any] = Future()
    function = work.args[0] if isinstance(work, partial) and work.args else work
    if is_killed() and getattr(function, "__name__", "") != "close":
        future.cancel()
        return future
    try:
        future.set_result(work(*args, **kwargs))
    except BaseException as error:  # noqa: BLE001 - the caller receives it, as from a thread
        future.set_exception(error)
    return future


class SimulatedLoop(VirtualTimeLoop):
    """A loop whose clients can reach only the listeners in `ports`."""

    def __init__(self) -> None:
        super().__init__()
        self.ports: dict[int, Callable[[Any, str], None]] = {}
        """The callback that accepts connections at each open port."""
        self.clock_errors_s: dict[str, float] = {}
        """How far the wall clock of each process is ahead, by the process's name."""
        self._dialled: WeakKeyDictionary[socket.socket, MemoryTransport] = WeakKeyDictionary()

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

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coro, **options)
        context = options.get("context")
        process = current_process.get() if context is None else context.get(current_process)
        if process is not None:
            process.tasks[task] = None
            task.add_done_callback(process.tasks.pop)
        return task

    def run_in_executor(  # type: ignore[override]
        self, executor: object, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        return asyncio.wrap_future(submit_inline(executor, func, *args), loop=self)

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

    def _write_to_self(self) -> None:
        """Do nothing, because the loop never sleeps while another thread runs."""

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
