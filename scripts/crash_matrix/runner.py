"""Run one node as `consilium node start` does, but with fault injection in its stores.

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
import sys
from contextlib import ExitStack
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Final

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.app.wiring import run_node
from consilium.node.stores.disk import (
    Stores,
    open_stores,
)
from consilium.runtime.logging.setup import configure_logging
from consilium.testkit.cluster.processes import LOG_FILE
from scripts.crash_matrix.overheard import VoteBroadcastingMesh
from scripts.crash_matrix.strike import FaultInjector, with_fault_injection

STATUS_REFUSED: Final = 1
STATUS_BROKEN: Final = 4
_PR_SET_PDEATHSIG: Final = 1

_server = multiprocessing.get_context("forkserver")
_server.set_forkserver_preload([__name__, f"{__package__}.preload"])


def fork_node(folder: Path, *, armed: bool) -> BaseProcess:
    """Start a node in a child process, which exits when this program does, even after a crash."""
    process = _server.Process(target=_node, args=(str(folder), armed), daemon=True)
    process.start()
    return process


def _node(folder_name: str, armed: bool) -> None:
    folder = Path(folder_name)
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    log = os.open(folder / LOG_FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.setpgid(0, 0)
    status = _run(folder, armed)
    sys.stderr.flush()
    os._exit(status)  # skip the forked interpreter's clean-up, because only the node's files matter


def _run(folder: Path, armed: bool) -> int:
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
        await run_node(config, stop, open_faulty_stores, mesh=VoteBroadcastingMesh)

    try:
        config = load_config(folder / CONFIG_FILE)
        configure_logging(config.log.level, config.log.format)
        asyncio.run(serve(config))
    except Refused as refusal:
        print(f"refused: {refusal}", file=sys.stderr, flush=True)
        return STATUS_REFUSED
    except InvariantBroken as error:
        print(f"halted: {error.code}: {error}", file=sys.stderr, flush=True)
        return STATUS_BROKEN
    return 0
