"""The faults that `scripts/faults` injects. To add one, add it to FAULTS.

Each fault is injected into one node, and repaired as the operator's error message advises.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.config.layout import CONFIG_FILE
from consilium.node.stores.disk import CHAIN_FOLDER, VAULT_FOLDER
from consilium.runtime.files import create_secret
from consilium.testkit.cluster.processes import Child
from scripts.fault_matrix.struck_node import FAULT_FILE

NOBODY: Final = 65_534
TAIL_BYTES: Final = 300_000


@dataclass(frozen=True, slots=True)
class FaultTarget:
    """The target of a fault: the node's folder, and its process if it is running."""

    folder: Path
    child: Child | None = None

    @property
    def data(self) -> Path:
        return self.folder / "data"


Mend = Callable[[], None]


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault, and how to inject it.

    `running` and `starting` inject it and return the repair; None means that the case does not exist. `code` is the
    error with which the node must stop, or "" if it must keep running. `program` is the fault that `struck_node`
    injects from the start.
    """

    name: str
    code: str
    running: Callable[[FaultTarget], Mend] | None = None
    starting: Callable[[FaultTarget], Mend] | None = None
    program: str = "none"
    may_go_on: bool = False
    """Whether a running node may also survive the fault."""
    goes_on: bool = False
    """Whether the node must keep committing and report the fault in its status."""
    is_short: bool = False
    """Whether the short form has it."""


def _nothing() -> None:
    """Do nothing: a new process does not inherit the injected fault."""


def _answered(name: str) -> Callable[[FaultTarget], Mend]:
    """Return a function that injects the named system call fault into the running process."""

    def bring(place: FaultTarget) -> Mend:
        (place.folder / FAULT_FILE).write_text(name, "utf-8")
        if place.child is not None:
            place.child.mark.send(signal.SIGUSR1)
        return _nothing

    return bring


def _system(name: str, code: str, *, may_go_on: bool = False, is_short: bool = False) -> Fault:
    return Fault(
        name,
        code,
        running=_answered(name),
        starting=lambda place: _nothing,
        program=name,
        may_go_on=may_go_on,
        is_short=is_short,
    )


def _other_owner(place: FaultTarget) -> Mend:
    """Give the data to another user, as a command run as root would. Without root, remove the permissions instead."""
    if os.geteuid() != 0:
        place.data.chmod(0)
        return lambda: place.data.chmod(0o700)
    own = place.data.stat()

    def give(user: int) -> None:
        for path in (place.data, *place.data.rglob("*")):
            os.chown(path, user, -1)

    mode = own.st_mode & 0o777
    place.data.chmod(0o700)
    give(NOBODY)

    def mend() -> None:
        give(own.st_uid)
        place.data.chmod(mode)

    return mend


def _not_mounted(place: FaultTarget) -> Mend:
    away = place.data.with_name("data.away")
    place.data.rename(away)
    place.data.mkdir()

    def mend() -> None:
        shutil.rmtree(place.data)
        away.rename(place.data)

    return mend


def _genesis(change: Callable[[bytes], bytes]) -> Callable[[FaultTarget], Mend]:
    def bring(place: FaultTarget) -> Mend:
        path = place.folder / "genesis.json"
        own = path.read_bytes()
        path.write_bytes(change(own))

        def mend() -> None:
            path.write_bytes(own)

        return mend

    return bring


def _of_another_network(own: bytes) -> bytes:
    from consilium.testkit.cluster.folder import GENESIS_FILE, create_cluster

    with tempfile.TemporaryDirectory() as folder:
        create_cluster(Path(folder) / "other", 1)
        return (Path(folder) / "other" / GENESIS_FILE).read_bytes()


def _power(place: FaultTarget) -> Mend:
    """Kill the process, and leave unwritten space at the end of its logs."""
    if place.child is not None:
        place.child.mark.send(signal.SIGKILL)
        place.child.process.wait()
    for name in (CHAIN_FOLDER, VAULT_FOLDER):
        log = max((place.data / name).glob("*.log"), key=lambda path: path.stat().st_size)
        with log.open("ab") as file:
            file.write(bytes(TAIL_BYTES))
    return _nothing


def _silent_store(place: FaultTarget) -> Mend:
    """Point the node at an object store that accepts connections but never responds."""
    silent = socket.create_server(("127.0.0.1", 0))
    path, secret = place.folder / CONFIG_FILE, place.folder / "s3.secret"
    own = path.read_text("utf-8")
    create_secret(secret, "secret")
    section = (
        f'[s3]\nbucket = "b"\nendpoint = "http://127.0.0.1:{silent.getsockname()[1]}"\naccess_key_id = "k"'
    )
    path.write_text(own.replace("[s3]", section), "utf-8")

    def mend() -> None:
        path.write_text(own, "utf-8")
        secret.unlink()
        silent.close()

    return mend


FAULTS: Final = (
    _system("full", "store.full", is_short=True),
    _system("quota", "store.full"),
    _system("too large", "store.full"),
    _system("read-only", "store.read_only"),
    _system("no rights", "store.no_rights"),
    _system("i/o error", "store.io_error"),
    _system("open files", "store.too_many_files", may_go_on=True),
    Fault("other owner", "store.no_rights", starting=_other_owner, program="other owner"),
    Fault("not mounted", "store.missing", starting=_not_mounted, is_short=True),
    Fault("genesis of another network", "store.wrong_chain", starting=_genesis(_of_another_network)),
    Fault("damaged genesis", "genesis.malformed", starting=_genesis(lambda own: own[: len(own) // 2])),
    Fault("power loss", "", running=_power),
    Fault("silent object store", "", starting=_silent_store, goes_on=True),
    Fault("wrong clock", "", running=_answered("wrong clock"), goes_on=True),
)
