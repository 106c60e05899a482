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
from scripts.tooling.faults.struck_node import FAULT_FILE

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


Repair = Callable[[], None]


@dataclass(frozen=True, slots=True)
class Fault:
    """One infrastructure fault, and how to inject it.

    `running` injects it into a running node and `starting` into a starting one. Each returns the repair, and is None if
    that case does not exist. `code` is the error with which the node must stop, or "" if it must keep running.
    `program` is the fault that `struck_node` injects from the start.
    """

    name: str
    code: str
    running: Callable[[FaultTarget], Repair] | None = None
    starting: Callable[[FaultTarget], Repair] | None = None
    program: str = "none"
    may_go_on: bool = False
    """Whether a running node may also survive the fault."""
    goes_on: bool = False
    """Whether the node must keep committing and report the fault in its status."""
    is_short: bool = False
    """Whether `scripts/faults --short` includes the fault."""


def _nothing() -> None:
    """Do nothing: a new process does not inherit the injected fault."""


def _syscall_injector(fault_name: str) -> Callable[[FaultTarget], Repair]:
    """Return a function that injects the named system call fault into the running process."""

    def inject(target: FaultTarget) -> Repair:
        (target.folder / FAULT_FILE).write_text(fault_name, "utf-8")
        if target.child is not None:
            target.child.mark.send(signal.SIGUSR1)
        return _nothing

    return inject


def _syscall_fault(
    fault_name: str, error_code: str, *, may_go_on: bool = False, is_short: bool = False
) -> Fault:
    return Fault(
        fault_name,
        error_code,
        running=_syscall_injector(fault_name),
        starting=lambda target: _nothing,
        program=fault_name,
        may_go_on=may_go_on,
        is_short=is_short,
    )


def _other_owner(target: FaultTarget) -> Repair:
    """Give the data to another user, as a command run as root would. Without root, remove the permissions instead."""
    if os.geteuid() != 0:
        target.data.chmod(0)
        return lambda: target.data.chmod(0o700)
    original_stat = target.data.stat()

    def change_owner(user_id: int) -> None:
        for path in (target.data, *target.data.rglob("*")):
            os.chown(path, user_id, -1)

    mode = original_stat.st_mode & 0o777
    target.data.chmod(0o700)
    change_owner(NOBODY)

    def repair() -> None:
        change_owner(original_stat.st_uid)
        target.data.chmod(mode)

    return repair


def _not_mounted(target: FaultTarget) -> Repair:
    moved_folder = target.data.with_name("data.away")
    target.data.rename(moved_folder)
    target.data.mkdir()

    def repair() -> None:
        shutil.rmtree(target.data)
        moved_folder.rename(target.data)

    return repair


def _genesis(change: Callable[[bytes], bytes]) -> Callable[[FaultTarget], Repair]:
    def inject(target: FaultTarget) -> Repair:
        path = target.folder / "genesis.json"
        original_genesis = path.read_bytes()
        path.write_bytes(change(original_genesis))

        def repair() -> None:
            path.write_bytes(original_genesis)

        return repair

    return inject


def _of_another_network(original_genesis: bytes) -> bytes:
    from consilium.testkit.cluster.folder import GENESIS_FILE, create_cluster

    with tempfile.TemporaryDirectory() as folder:
        create_cluster(Path(folder) / "other", 1)
        return (Path(folder) / "other" / GENESIS_FILE).read_bytes()


def _power(target: FaultTarget) -> Repair:
    """Kill the process, and leave unwritten space at the end of its logs."""
    if target.child is not None:
        target.child.mark.send(signal.SIGKILL)
        target.child.process.wait()
    for name in (CHAIN_FOLDER, VAULT_FOLDER):
        log = max((target.data / name).glob("*.log"), key=lambda path: path.stat().st_size)
        with log.open("ab") as file:
            file.write(bytes(TAIL_BYTES))
    return _nothing


def _silent_store(target: FaultTarget) -> Repair:
    """Point the node at an object store that accepts connections but never responds."""
    silent_server = socket.create_server(("127.0.0.1", 0))
    path, secret = target.folder / CONFIG_FILE, target.folder / "s3.secret"
    original_config = path.read_text("utf-8")
    create_secret(secret, "secret")
    section = f'[s3]\nbucket = "b"\nendpoint = "http://127.0.0.1:{silent_server.getsockname()[1]}"\naccess_key_id = "k"'
    path.write_text(original_config.replace("[s3]", section), "utf-8")

    def repair() -> None:
        path.write_text(original_config, "utf-8")
        secret.unlink()
        silent_server.close()

    return repair


FAULTS: Final = (
    _syscall_fault("full", "store.full", is_short=True),
    _syscall_fault("quota", "store.full"),
    _syscall_fault("too large", "store.full"),
    _syscall_fault("read-only", "store.read_only"),
    _syscall_fault("no rights", "store.no_rights"),
    _syscall_fault("i/o error", "store.io_error"),
    _syscall_fault("open files", "store.too_many_files", may_go_on=True),
    Fault("other owner", "store.no_rights", starting=_other_owner, program="other owner"),
    Fault("not mounted", "store.missing", starting=_not_mounted, is_short=True),
    Fault("genesis of another network", "store.wrong_chain", starting=_genesis(_of_another_network)),
    Fault(
        "damaged genesis",
        "genesis.malformed",
        starting=_genesis(lambda genesis: genesis[: len(genesis) // 2]),
    ),
    Fault("power loss", "", running=_power),
    Fault("silent object store", "", starting=_silent_store, goes_on=True),
    Fault("wrong clock", "", running=_syscall_injector("wrong clock"), goes_on=True),
)
