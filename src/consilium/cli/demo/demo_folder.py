"""Locate, lock and remove the demo network's folder.

A folder is removed only if its genesis has the demo network's name.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consilium.config.layout import DEMO_NETWORK
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, is_dir, is_file
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import GENESIS_FILE, NodeFolder, cluster_genesis, open_cluster

NETWORK: Final = DEMO_NETWORK
FOLDER: Final = "consilium-demo"
END_TIMEOUT_S: Final = 5.0
ENDPOINT_PID_FILE: Final = "endpoint.pid"
"""The pid file of the FHIR gateway, in a node's folder."""
ROLES_PID_FILE: Final = "roles.pid"
"""The pid file of the process that serves the roles page, in the demo's folder."""


def default_demo_folder() -> Path:
    """Return the default folder of the demo network."""
    return Path.home() / FOLDER


def display_path(folder: Path) -> str:
    """Format a path with `~` for the home folder."""
    with contextlib.suppress(ValueError, RuntimeError):
        return f"~/{folder.relative_to(Path.home())}"
    return str(folder)


def is_demo(folder: Path) -> bool:
    """Return whether a folder contains a demo network."""
    if not is_file(folder / GENESIS_FILE):
        return False
    with contextlib.suppress(Refused):
        return cluster_genesis(folder).network == NETWORK
    return False


@contextlib.contextmanager
def lock_demo_folder(folder: Path) -> Iterator[None]:
    """Lock the demo folder against concurrent creation or removal. Raises `Refused` (`demo.busy`, `demo.unwritable`).

    The lock is on the parent folder, which already exists, so it leaves no file and ends with the process.
    """
    try:
        parent_fd = os.open(folder.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise Refused("demo.unwritable", f"{folder.parent}: {error.strerror}") from None
    try:
        with contextlib.suppress(OSError):  # a file system without locks
            try:
                fcntl.flock(parent_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused("demo.busy", display_path(folder)) from None
        yield
    finally:
        os.close(parent_fd)


def require_free(folder: Path) -> None:
    """Check that the network can be created in this folder.

    Raises `Refused` (`demo.folder_taken`, `demo.unwritable`).
    """
    try:
        is_occupied = exists(folder) and (not is_dir(folder) or any(folder.iterdir()))
    except OSError as error:
        raise Refused("demo.unwritable", f"{folder}: {error.strerror}") from None
    if is_occupied:
        raise Refused("demo.folder_taken", str(folder))
    if not os.access(folder.parent, os.W_OK | os.X_OK):
        raise Refused("demo.unwritable", str(folder.parent))


def remove_network(folder: Path) -> int:
    """Kill the demo's nodes, delete the folder, and return how many nodes were running.

    The data is disposable, so there is no clean shutdown.

    Raises:
        Refused: `demo.folder_taken` if the folder is not a demo network.
    """
    if not exists(folder):
        return 0
    if not is_demo(folder):
        if is_dir(folder) and not any(folder.iterdir()):
            folder.rmdir()
            return 0
        raise Refused("demo.folder_taken", str(folder))
    # This process starts gateways, so it must have ended before they are listed.
    if (roles_process := processes.running(folder, ROLES_PID_FILE)) is not None:
        roles_process.send(signal.SIGSTOP)
        # A new gateway has no `pid` file yet.
        for demo_process in (*roles_process.children(), roles_process):
            demo_process.send(signal.SIGKILL)
            demo_process.wait(END_TIMEOUT_S)
    nodes: list[NodeFolder] = open_cluster(folder)
    node_processes = [process for node in nodes if (process := node.running()) is not None]
    gateway_processes = [
        process for node in nodes if (process := processes.running(node.path, ENDPOINT_PID_FILE)) is not None
    ]
    for process in (*node_processes, *gateway_processes):
        process.send(signal.SIGKILL)
    for process in (*node_processes, *gateway_processes):
        process.wait(END_TIMEOUT_S)
    try:
        shutil.rmtree(folder)
    except OSError as error:
        raise Refused("demo.unwritable", f"{folder}: {error.strerror}") from None
    return len(node_processes)
