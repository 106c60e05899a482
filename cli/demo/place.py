"""The folder of the demonstration's network: found, made by one at a time, and taken away with all that runs in it.

The network's name is the mark: a folder is removed only where its genesis has this name.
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

from consilium.ledger.errors import Refused
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import GENESIS_FILE, NodeFolder, cluster_genesis, open_cluster

NETWORK: Final = "consilium demo"
FOLDER: Final = "consilium-demo"
END_TIMEOUT_S: Final = 5.0
ENDPOINT_PID_FILE: Final = "endpoint.pid"
"""In a node's folder: the process of the FHIR endpoint beside it."""


def usual_folder() -> Path:
    """Where the network is, unless somebody says otherwise."""
    return Path.home() / FOLDER


def shown(folder: Path) -> str:
    """A folder as people type it."""
    with contextlib.suppress(ValueError, RuntimeError):
        return f"~/{folder.relative_to(Path.home())}"
    return str(folder)


def is_demo(folder: Path) -> bool:
    """Whether a folder has the network of a demonstration."""
    if not (folder / GENESIS_FILE).is_file():
        return False
    with contextlib.suppress(Refused):
        return cluster_genesis(folder).network == NETWORK
    return False


@contextlib.contextmanager
def alone(folder: Path) -> Iterator[None]:
    """Let nobody else make or take away the folder meanwhile. Raises Refused `demo.busy`, `demo.unwritable`.

    What is locked is the folder around it, which is there already: no file is left, and a lock ends with its process.
    """
    try:
        held = os.open(folder.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise Refused("demo.unwritable", f"{folder.parent}: {error.strerror}") from None
    try:
        with contextlib.suppress(OSError):  # a file system without locks
            try:
                fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused("demo.busy", shown(folder)) from None
        yield
    finally:
        os.close(held)


def require_free(folder: Path) -> None:
    """Raises Refused where the network cannot be made there: `demo.folder_taken`, `demo.unwritable`."""
    try:
        taken = folder.exists() and (not folder.is_dir() or any(folder.iterdir()))
    except OSError as error:
        raise Refused("demo.unwritable", f"{folder}: {error.strerror}") from None
    if taken:
        raise Refused("demo.folder_taken", str(folder))
    if not os.access(folder.parent, os.W_OK | os.X_OK):
        raise Refused("demo.unwritable", str(folder.parent))


def take_away(folder: Path) -> int:
    """End the nodes that run there, at once, and remove the folder. Returns how many nodes ran.

    Nothing is worth keeping, so nobody is asked to end in order. Raises Refused `demo.folder_taken` where it is none of
    a demonstration.
    """
    if not folder.exists():
        return 0
    if not is_demo(folder):
        if folder.is_dir() and not any(folder.iterdir()):
            folder.rmdir()
            return 0
        raise Refused("demo.folder_taken", str(folder))
    nodes: list[NodeFolder] = open_cluster(folder)
    running = [mark for node in nodes if (mark := node.running()) is not None]
    beside = [mark for node in nodes if (mark := processes.running(node.path, ENDPOINT_PID_FILE)) is not None]
    for mark in (*running, *beside):
        mark.send(signal.SIGKILL)
    for mark in (*running, *beside):
        mark.wait(END_TIMEOUT_S)
    try:
        shutil.rmtree(folder)
    except OSError as error:
        raise Refused("demo.unwritable", f"{folder}: {error.strerror}") from None
    return len(running)
