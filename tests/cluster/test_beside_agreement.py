"""Nothing beside agreement stops a node: it decides, answers and ends though everything else of it is stuck."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import threading
import time
from pathlib import Path

import pytest

from consilium.runtime.signals import END_WITHIN_S
from consilium.testkit.local_cluster import LocalCluster

pytestmark = pytest.mark.extended

COMMIT_S = 10.0
STUCK = (sys.executable, "-P", str(Path(__file__).with_name("stuck.py")), "node", "start")


class Reader:
    """Reads a node's log from a pipe, until it stops, and the pipe is full."""

    def __init__(self, fifo: Path) -> None:
        os.mkfifo(fifo)
        self._fifo = fifo
        self._end = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
        self._reads = True
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def _read(self) -> None:
        while self._reads:
            with contextlib.suppress(BlockingIOError):
                os.read(self._end, 65_536)
            time.sleep(0.01)

    def stop(self) -> None:
        self._reads = False
        self._thread.join()
        writer = os.open(self._fifo, os.O_WRONLY | os.O_NONBLOCK)
        for size in (4_096, 1):
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(writer, b"\n" * size)
        os.close(writer)

    def close(self) -> None:
        self._reads = False
        self._thread.join()
        os.close(self._end)


async def test_a_node_commits_responds_and_stops_even_if_its_log_is_blocked(tmp_path: Path) -> None:
    fifo = tmp_path / "log"
    reader = Reader(fifo)
    command = ("/bin/sh", "-c", f'exec "$@" 2>{fifo}', "sh", *STUCK)
    try:
        async with LocalCluster(1, program=lambda node: command) as cluster:
            await cluster.commit(0)
            reader.stop()
            pid = cluster.pid(0)
            assert pid is not None
            os.kill(pid, signal.SIGHUP)  # one more line, which nobody takes
            for _ in range(3):
                await cluster.commit(0, timeout_s=COMMIT_S)
            async with asyncio.timeout(COMMIT_S):
                while not (status := await cluster.clients[0].status())["log"]["problem"]:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
            assert "the log has not been read" in status["log"]["problem"]
            assert status["healthy"]
            began_s = time.monotonic()
            await cluster.stop_node(0)
            assert time.monotonic() - began_s < END_WITHIN_S + 1
    finally:
        reader.close()
