"""Checks of the machine that a node runs on: disks, resource limits, clock, OpenSSL and ports."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, genesis, owners, secrets
from consilium.config.layout import CARD_FILE
from consilium.config.port_owners import node_processes, port_faults
from consilium.consensus.freshness import apart
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis.ceremony import read_card
from consilium.node.stores.disk import CHAIN_FOLDER, OUTLIVED
from consilium.node.stores.space import CompactionSettings
from consilium.p2p.dialer import SHUT_OUT
from consilium.runtime.net.ports import LOOPBACK, first_free
from consilium.storage.leveldb import OPEN_FILES_MAX, OPEN_FILES_MIN

SYNC_SLOW_MS: Final = 100.0
"""A validator syncs several times for each block, and the others wait for it."""
FILES_WISE: Final = 65_536
FILES_BESIDE: Final = 40
"""An allowance for logs, locks, listening sockets and the files that Python has open."""
_PROCESS: Final = re.compile(r"\(process (\d+)\)$")


@check(after=(configuration,))
def room(node: Examined) -> Iterator[Finding]:
    """The disks have free space and are writable."""
    chain = CompactionSettings(node.config.data_dir / CHAIN_FOLDER, node.config.storage.write_buffer_bytes)
    for folder in node.disks:
        if warning := node.machine.space([folder], chain).warning:
            if "can only be read" in warning:
                remount = shell_command(["mount", "-o", "remount,rw", _mount_point(folder)])
                yield Finding("store.read_only", warning, node.machine.as_root(remount))
            else:
                aside = sorted(node.config.data_dir.glob(f"{CHAIN_FOLDER}.{OUTLIVED}-*"))
                yield Finding("store.full", warning, shell_command(["rm", "-r", *aside]) if aside else "")
            return  # the stores usually share one disk


@check(after=(configuration, owners, room))
def syncing(node: Examined) -> Iterator[Finding]:
    """The disk syncs a vote within 100 ms."""
    if (
        node.config.data_dir.exists()
        and (took_ms := node.machine.sync_ms(node.config.data_dir)) > SYNC_SLOW_MS
    ):
        yield Finding("disk.slow", f"{node.config.data_dir}: {took_ms:.0f} ms to sync 4 KiB")


@check(after=(configuration,))
def open_files(node: Examined) -> Iterator[Finding]:
    """The limit on open files and connections is high enough for the node."""
    config, (allowed, raisable) = node.config, node.machine.files_max(node.process)
    stores = OPEN_FILES_MAX + 2 * OPEN_FILES_MIN
    needed = config.rpc.connections_max + stores + 2 * len(config.p2p.peers) + FILES_BESIDE
    if not 0 <= allowed < needed:
        return
    wanted = min(FILES_WISE, raisable) if raisable >= needed else FILES_WISE
    if node.process is not None:
        mend = shell_command(["prlimit", "--pid", node.process, f"--nofile={wanted}:{max(wanted, raisable)}"])
        mend = mend if raisable >= wanted else node.machine.as_root(mend)
    else:
        mend = f"ulimit -n {wanted}" if raisable >= wanted or node.machine.user == 0 else ""
    yield Finding(
        "store.too_many_files", f"the limit is {allowed} open files, but the node may need {needed}", mend
    )


@check()
def ed25519(node: Examined) -> Iterator[Finding]:
    """OpenSSL allows nodes to authenticate each other with Ed25519 keys."""
    if fault := node.machine.tls_fault():
        yield Finding("openssl.no_ed25519", fault, "export OPENSSL_CONF=/dev/null")


@check(after=(configuration, secrets, genesis, ed25519))
def twin(node: Examined) -> Iterator[Finding]:
    """No other node runs with this node's key."""
    seen = False
    for pid, folder in _twins(node):
        seen = True
        detail = f"the node in {folder} (process {pid}) has the same key"
        yield Finding("key.doubled", detail, shell_command(["kill", pid]))
    answer = None if seen else node.own_answer
    # A node rejects a peer with its own key, but only after it has proved that it holds that key.
    if answer is not None and answer.said.get("error") == SHUT_OUT:
        detail = f"this node is stopped, but a node with its key responds at {answer.peer.address}"
        yield Finding("key.doubled", detail)


@check(after=(configuration, twin))
def ports(node: Examined) -> Iterator[Finding]:
    """The ports that a stopped node will listen on are free."""
    if node.runs:
        return
    for section, refusal in port_faults(node.config):
        yield Finding(refusal.code, refusal.detail, _other_place(node, section, refusal))


@check(after=(configuration, secrets, genesis, ed25519))
def clock(node: Examined) -> Iterator[Finding]:
    """This machine's clock agrees with those of the other nodes."""
    note = str(((node.status or {}).get("clock") or {}).get("note", ""))
    if not node.runs:
        ahead_ms = [one.ahead_ms for one in node.answers if one.ahead_ms is not None]
        note = str(apart(ahead_ms, len(node.genesis.validator_set)) or "")
    if note:
        yield Finding("clock.wrong", note, node.machine.as_root("timedatectl set-ntp true"))


def _twins(node: Examined) -> Iterator[tuple[int, Path]]:
    """Yield the local node processes with this node's key.

    It compares descriptors, because other nodes' key files are private.
    """
    for pid, folder in node_processes():
        with suppress(Refused):
            if (
                folder.resolve() != node.config.folder
                and read_card(folder / CARD_FILE).node_key == node.key.public
            ):
                yield pid, folder


def _other_place(node: Examined, section: str, refusal: Refused) -> str:
    """Suggest a fix for an unavailable port.

    The RPC port can change, because only local clients know it. Peers know the p2p port, so the process that
    occupies it should be stopped, unless it is another node.
    """
    change = ["consilium", "node", "set", node.folder]
    if refusal.code != "config.port_taken":
        return shell_command([*change, f"{section}.host={'::' if section == 'p2p' else 'localhost'}"])
    if section == "rpc":
        return shell_command([*change, f"rpc.port={first_free(LOOPBACK, node.config.rpc.port + 1)}"])
    told = None if "the node in" in refusal.detail else _PROCESS.search(refusal.detail)
    return shell_command(["kill", told[1]]) if told else ""


def _mount_point(path: Path) -> Path:
    path = path.resolve()
    while not path.is_mount():
        path = path.parent
    return path
