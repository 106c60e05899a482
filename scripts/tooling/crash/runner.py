"""Run one node as `consilium node start` does, with or without fault injection in its stores.

Nodes are forked from a server that has already imported everything, so a start does not wait for Python's imports.
SIGUSR1 arms the fault that is described in the node's folder. The exit status is the same as the product's: 0 after a
normal stop, 1 if the node refuses to start, and 4 if it halts on a broken invariant.
"""

from __future__ import annotations

import asyncio
import ctypes
import multiprocessing
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from multiprocessing.context import ForkServerContext, SpawnContext
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Final

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.app.process import run_in_foreground
from consilium.node.app.wiring import run_node
from consilium.node.stores.disk import (
    Stores,
    open_stores,
)
from consilium.runtime.logging.setup import configure_logging
from consilium.runtime.periodic import share_wakeups
from consilium.testkit.cluster.processes import LOG_FILE
from scripts.tooling.crash.overheard import VoteBroadcastingMesh
from scripts.tooling.crash.strike import FaultInjector, with_fault_injection

STATUS_REFUSED: Final = 1
STATUS_BROKEN: Final = 4
_PR_SET_PDEATHSIG: Final = 1

_server = multiprocessing.get_context("forkserver")
_server.set_forkserver_preload([__name__, f"{__package__}.preload"])


def fork_node(folder: Path, *, armed: bool) -> BaseProcess:
    """Start a node with fault injection."""
    return _start(folder, partial(_run_with_faults, armed=armed), _server)


class ProductNode:
    """A node without fault injection. It takes the place of `subprocess.Popen` in `LocalCluster`.

    The first node gets a new interpreter. Forked nodes order their sets alike, and must not agree only for that reason.
    """

    stdin = None

    def __init__(self, command: Sequence[str], **options: object) -> None:
        *_, folder_name, _stop_on_eof = command
        folder = Path(folder_name)
        context = multiprocessing.get_context("spawn") if folder.name == "node-0" else _server
        self._process = _start(folder, _run_product, context)
        self.pid = self._process.pid

    def poll(self) -> int | None:
        """Return the exit status, or None if the node is running."""
        return self._process.exitcode

    def wait(self, timeout_s: float) -> int:
        """Return the exit status. Raises subprocess.TimeoutExpired."""
        self._process.join(timeout_s)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired(self._process.name, timeout_s)
        return self._process.exitcode


def _start(
    folder: Path, run: Callable[[Path], None], context: ForkServerContext | SpawnContext
) -> BaseProcess:
    """Start a node in a child process, which exits when this program does, even after a crash."""
    process = context.Process(target=_node, args=(folder, run), daemon=True)
    process.start()
    return process


def _node(folder: Path, run: Callable[[Path], None]) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    log = os.open(folder / LOG_FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.setpgid(0, 0)
    status = 0
    try:
        run(folder)
    except Refused as refusal:
        print(f"refused: {refusal}", file=sys.stderr)
        status = STATUS_REFUSED
    except InvariantBroken as error:
        print(f"halted: {error.code}: {error}", file=sys.stderr)
        status = STATUS_BROKEN
    sys.stderr.flush()
    os._exit(status)  # skip the forked interpreter's clean-up, because only the node's files matter


def _run_product(folder: Path) -> None:
    run_in_foreground(load_config(folder / CONFIG_FILE, {}), mesh=VoteBroadcastingMesh)


def _run_with_faults(folder: Path, armed: bool) -> None:
    injector = FaultInjector(folder)
    if armed:
        injector.arm()

    def open_faulty_stores(config: Config, owner: bytes, stack: ExitStack) -> Stores:
        return with_fault_injection(open_stores(config, owner, stack), injector)

    async def serve(config: Config) -> None:
        stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, stop.set)
        loop.add_signal_handler(signal.SIGUSR1, injector.arm)
        share_wakeups()
        await run_node(config, stop, open_faulty_stores, mesh=VoteBroadcastingMesh)

    config = load_config(folder / CONFIG_FILE)
    configure_logging(config.log.level, config.log.format)
    asyncio.run(serve(config))
