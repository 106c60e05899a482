"""One cluster for many tests, each of which has its own event loop or none.

    with SharedCluster() as cluster:            # once
        with cluster.for_one_test():            # for each test: all nodes run, and the patient is new
            asyncio.run(test(cluster))

A background thread with its own event loop starts and stops the nodes and runs their links. All other methods run
in the caller's loop.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final

import aiohttp

from consilium.client.rpc import RpcClient
from consilium.client.rpc.loopback import LoopbackConnections, is_loopback
from consilium.client.rpc.transport import CONNECTIONS_MAX, Connections, open_session
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ingest.importer import open_chart
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.local_cluster import LocalCluster

CUSTODIANS: Final = 3
"""The number of custodians of a new patient's sensitive records. Two can decrypt, so one may be down."""


class SharedCluster(LocalCluster):
    """A LocalCluster that tests share. It takes the same arguments."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="consilium-cluster", daemon=True)
        self._patient: Session | None = None

    @property
    def patient(self) -> Session:
        """The session of this test's patient, who is enrolled at the first node and has no records yet."""
        if self._patient is None:
            raise RuntimeError("`patient` is available only inside `with cluster.for_one_test()`")
        return self._patient

    async def new_patient(self, label: str = "patient") -> Session:
        """Enrol another patient in the same way as `patient`, and return the session."""
        session = self.session(0, Wallet.create(label, "patient"))
        wallet = await open_chart(self.session(0), session, lambda _: None, self.clients[:CUSTODIANS])
        return self.session(0, wallet)

    def __enter__(self) -> SharedCluster:
        self._thread.start()
        try:
            self._run_in_background(self.__aenter__())
        except BaseException:
            self._end_loop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._run_in_background(self.__aexit__(None, None, None))
        finally:
            self._end_loop()

    @contextmanager
    def for_one_test(self) -> Iterator[SharedCluster]:
        """Restart and reconnect all nodes, and enrol a new `patient`.

        Raises RuntimeError at the end if a node exited unexpectedly, with the end of its log.
        """
        self._run_in_background(self._restore_nodes())
        self._patient = self._run_in_background(self.new_patient())
        try:
            yield self
        finally:
            self._patient = None
            for client in self.clients:
                if isinstance(client, _Client):
                    client.detach_sessions()
            self._raise_deaths()

    def partition(self, *groups: Any) -> None:
        """Connect only nodes that are in the same group."""
        self._on_links(lambda: super(SharedCluster, self).partition(*groups))

    def heal(self) -> None:
        """Reconnect all nodes."""
        self._on_links(super().heal)

    async def _client(self, node: NodeFolder) -> RpcClient:
        return _Client(node.url(), node.token())

    async def _restore_nodes(self) -> None:
        self.heal()
        for index in sorted(self._paused):
            await self.resume(index)
        stopped_indexes = [node.index for node in self.nodes if self.pid(node.index) is None]
        for index in stopped_indexes:
            self._start(self.nodes[index])
        await self._wait_all_healthy([self.nodes[index] for index in stopped_indexes])
        await self._wait_connected([node.index for node in self.nodes if self._waits_for(node)])

    def _raise_deaths(self) -> None:
        for index, child in list(self._children.items()):
            self._note_death(index, child)
            if index in self._exit_messages:
                del self._children[index]
        exit_messages, self._exit_messages = self._exit_messages, {}
        if exit_messages:
            raise RuntimeError("\n".join(exit_messages.values()))

    def _on_links(self, action: Callable[[], None]) -> None:
        """Run a function on the background loop, which owns the links."""

        async def run_action() -> None:
            action()

        if threading.current_thread() is self._thread:
            action()
        else:
            self._run_in_background(run_action())

    def _run_in_background[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the background loop. If the wait is interrupted, cancel it and wait for its cleanup."""
        finished_event = threading.Event()

        async def watched() -> T:
            try:
                return await work
            finally:
                finished_event.set()

        future = asyncio.run_coroutine_threadsafe(watched(), self._loop)
        try:
            return future.result()
        except BaseException:
            if future.cancel():
                finished_event.wait()
            raise

    def _end_loop(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class _Client(RpcClient):
    """An RPC client that works in any event loop. It pools only plain sockets, which can outlive their loop."""

    def __init__(self, url: str, token: str | None) -> None:
        super().__init__(url, token)
        self._sessions_by_loop: dict[asyncio.AbstractEventLoop, aiohttp.ClientSession] = {}
        self._pools_by_loop: dict[asyncio.AbstractEventLoop, LoopbackConnections] = {}

    def detach_sessions(self) -> None:
        """Detach the HTTP sessions of all event loops, and close the pooled sockets."""
        while self._pools_by_loop:
            _, pool = self._pools_by_loop.popitem()
            pool.close()
        while self._sessions_by_loop:
            _, session = self._sessions_by_loop.popitem()
            session.detach()

    async def __aexit__(self, *_: object) -> None:
        self.detach_sessions()

    def _connections(self) -> Connections:
        if not is_loopback(self.urls[0]):
            return self._open()
        loop = asyncio.get_running_loop()
        if loop not in self._pools_by_loop:
            self._pools_by_loop[loop] = LoopbackConnections(self.urls[0], CONNECTIONS_MAX)
        return self._pools_by_loop[loop]

    def _open(self) -> aiohttp.ClientSession:
        loop = asyncio.get_running_loop()
        if loop not in self._sessions_by_loop:
            self._sessions_by_loop[loop] = open_session(None, keep_alive=False)
        return self._sessions_by_loop[loop]
