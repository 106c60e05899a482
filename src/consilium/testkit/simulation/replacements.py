"""Everything that the simulator replaces. All other code is the product's own."""

from __future__ import annotations

import asyncio
import gc
import os
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

import aiohttp
from aiohttp import web_app
from nacl.pwhash import argon2id

from consilium.client.rpc import RpcClient
from consilium.client.rpc.local_client import LocalClient
from consilium.client.wallet.file import LOCAL_COST
from consilium.node.portal import pages
from consilium.node.stores import housekeeping
from consilium.runtime.net.listener import PortListener
from consilium.testkit.simulation.loop import SimulatedLoop, accept_connections, open_port, submit_inline
from consilium.testkit.simulation.randomness import Replacement, seeded_randomness
from consilium.testkit.simulation.rpc_calls import rpc_calls
from consilium.testkit.simulation.shared_work import shared_work

REPLACED: Final = {
    "Clocks": "Virtual time, which jumps between actions",
    "Processes": "Groups of tasks on one event loop. A killed process can no longer send or write.",
    "Threads": "Inline calls",
    "Mesh and TLS": "The consensus simulator's links, with messages kept in order",
    "Sockets of HTTP, RPC and MLLP": "Streams in memory. Nine seeds in ten pass RPC calls without HTTP.",
    "LevelDB and the vote log": "The consensus simulator's stores while a node runs. A crash loses unsynced writes.",
    "Recorder and signature processes": "Turned off in the configuration, so their work runs inline",
    "Identity provider": "The gateway's demo login",
    "Randomness": "A stream from the seed, also for libsodium and OpenSSL",
    "Key stretching and RSA keys": "A low cost, and reused keys",
    "Garbage collection": "One collection after each round of actions",
    "Free disk space": "A constant. A full disk refuses writes without a warning.",
    "The portal's files": "Absent, whether or not this checkout has built them",
    "Logging": "A list of warnings and errors, which the run checks",
}
"""The replacement for each real component. A test compares this table with docs/internals/simulation.md."""

SETTINGS: Final[dict[str, dict[str, Any]]] = {
    "node": {"checking_processes": 0},
    "gateway": {"recorder_process": False},
    "login": {"demo": True},
}
FILE_SYSTEM: Final = SimpleNamespace(
    f_frsize=4_096, f_blocks=2**28, f_bfree=2**27, f_bavail=2**27, f_flag=0, f_files=0
)

_derive_key: Final = argon2id.kdf


def _derive_key_cheaply(size: int, passphrase: bytes, salt: bytes, **cost: int) -> bytes:
    return _derive_key(size, passphrase, salt, opslimit=LOCAL_COST.passes, memlimit=LOCAL_COST.memory_bytes)


@contextmanager
def replaced(loop: SimulatedLoop, key_seed: str, *, uses_http: bool = True) -> Iterator[None]:
    """Replace the parts of this process that have no argument or setting. Keys made meanwhile are predictable."""
    replacements: list[Replacement] = [
        *seeded_randomness(key_seed),
        *rpc_calls(loop, uses_http=uses_http),
        *shared_work(),
        (time, "time", loop.wall_s),
        (time, "time_ns", loop.wall_ns),
        *((time, name, loop.time) for name in ("monotonic", "perf_counter", "thread_time")),
        (aiohttp.connector, "monotonic", loop.time),
        (os, "statvfs", lambda path: FILE_SYSTEM),
        (housekeeping, "folder_bytes", lambda path: 0),  # LevelDB compacts in a real thread.
        (pages, "is_built", lambda *folder: False),  # A node's status names the portal if it is built.
        (argon2id, "kdf", _derive_key_cheaply),
        (asyncio, "wrap_future", loop.wrap_future),
        (ThreadPoolExecutor, "submit", submit_inline),
        (PortListener, "__init__", open_port),
        (PortListener, "run", accept_connections),
        (PortListener, "close", lambda listener: None),
        (LocalClient, "__aenter__", RpcClient.__aenter__),
        (gc, "freeze", lambda: None),  # Commands call it, which would keep the whole story in memory.
    ]
    with ExitStack() as stack:
        stack.callback(web_app._cached_build_middleware.cache_clear)  # Its keys lead to the story's servers.
        stack.callback(random.setstate, random.getstate())
        random.seed(key_seed)
        if gc.isenabled():
            stack.callback(gc.enable)
            gc.disable()
        for owner, name, replacement in replacements:
            stack.enter_context(patch.object(owner, name, replacement))
        yield
