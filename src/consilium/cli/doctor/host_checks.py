"""Checks of the machine that a node runs on: disks, resource limits, clock, OpenSSL and ports."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, genesis, owners, secrets
from consilium.config.layout import CARD_FILE
from consilium.config.port_owners import node_processes, port_faults
from consilium.consensus.freshness import clock_skew
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis.ceremony import read_card
from consilium.node.stores.disk import CHAIN_FOLDER, SUPERSEDED_SUFFIX
from consilium.node.stores.space import CompactionSettings
from consilium.p2p.dialer import SHUT_OUT
from consilium.runtime.files import exists
from consilium.runtime.net.ports import LOOPBACK, first_free
from consilium.storage.leveldb import OPEN_FILES_MAX, OPEN_FILES_MIN

SYNC_SLOW_MS: Final = 100.0
"""The fsync latency above which a disk is reported as slow. A validator syncs several times for each block, and the
other validators wait for it.
"""
RECOMMENDED_FILES_LIMIT: Final = 65_536
EXTRA_FILES: Final = 40
"""The number of extra file descriptors that a node needs for logs, locks, listening sockets and Python itself."""
_PROCESS: Final = re.compile(r"\(process (\d+)\)$")


@check(after=(configuration,))
def disk_space(node: ExaminedNode) -> Iterator[Finding]:
    """The disks have free space and are writable."""
    compaction_settings = CompactionSettings(
        node.config.data_dir / CHAIN_FOLDER, node.config.storage.write_buffer_bytes
    )
    for folder in node.disks:
        if warning := node.machine.space([folder], compaction_settings).warning:
            if "can only be read" in warning:
                remount_command = shell_command(["mount", "-o", "remount,rw", _mount_point(folder)])
                yield Finding("store.read_only", warning, node.machine.as_root(remount_command))
            else:
                obsolete_chains = sorted(node.config.data_dir.glob(f"{CHAIN_FOLDER}.{SUPERSEDED_SUFFIX}-*"))
                yield Finding(
                    "store.full",
                    warning,
                    shell_command(["rm", "-r", *obsolete_chains]) if obsolete_chains else "",
                )
            return  # the stores usually share one disk


@check(after=(configuration, owners, disk_space))
def syncing(node: ExaminedNode) -> Iterator[Finding]:
    """The disk syncs a vote within 100 ms."""
    if (
        exists(node.config.data_dir)
        and (took_ms := node.machine.sync_ms(node.config.data_dir)) > SYNC_SLOW_MS
    ):
        yield Finding("disk.slow", f"{node.config.data_dir}: {took_ms:.0f} ms to sync 4 KiB")


@check(after=(configuration,))
def open_files(node: ExaminedNode) -> Iterator[Finding]:
    """The limit on open files and connections is high enough for the node."""
    config, (soft_limit, hard_limit) = node.config, node.machine.files_max(node.process)
    store_files = OPEN_FILES_MAX + 2 * OPEN_FILES_MIN
    needed_files = config.rpc.connections_max + store_files + 2 * len(config.p2p.peers) + EXTRA_FILES
    if not 0 <= soft_limit < needed_files:
        return
    new_limit = (
        min(RECOMMENDED_FILES_LIMIT, hard_limit) if hard_limit >= needed_files else RECOMMENDED_FILES_LIMIT
    )
    if node.process is not None:
        fix_command = shell_command(
            ["prlimit", "--pid", node.process, f"--nofile={new_limit}:{max(new_limit, hard_limit)}"]
        )
        fix_command = fix_command if hard_limit >= new_limit else node.machine.as_root(fix_command)
    else:
        fix_command = f"ulimit -n {new_limit}" if hard_limit >= new_limit or node.machine.user == 0 else ""
    yield Finding(
        "store.too_many_files",
        f"the limit is {soft_limit} open files, but the node may need {needed_files}",
        fix_command,
    )


@check()
def ed25519(node: ExaminedNode) -> Iterator[Finding]:
    """OpenSSL allows nodes to authenticate each other with Ed25519 keys."""
    if fault := node.machine.tls_fault():
        yield Finding("openssl.no_ed25519", fault, "export OPENSSL_CONF=/dev/null")


@check(after=(configuration, secrets, genesis, ed25519))
def duplicate_key(node: ExaminedNode) -> Iterator[Finding]:
    """No other node runs with this node's key."""
    has_local_duplicate = False
    for pid, folder in _nodes_with_same_key(node):
        has_local_duplicate = True
        detail = f"the node in {folder} (process {pid}) has the same key"
        yield Finding("key.doubled", detail, shell_command(["kill", pid]))
    probe = None if has_local_duplicate else node.own_probe
    # A node rejects a peer with its own key, but only after it has proved that it holds that key.
    if probe is not None and probe.said.get("error") == SHUT_OUT:
        detail = f"this node is stopped, but a node with its key responds at {probe.peer.address}"
        yield Finding("key.doubled", detail)


@check(after=(configuration, duplicate_key))
def ports(node: ExaminedNode) -> Iterator[Finding]:
    """The ports that a stopped node will listen on are free."""
    if node.is_running:
        return
    for section, refusal in port_faults(node.config):
        yield Finding(refusal.code, refusal.detail, _port_fix_command(node, section, refusal))


@check(after=(configuration, secrets, genesis, ed25519))
def clock(node: ExaminedNode) -> Iterator[Finding]:
    """This machine's clock agrees with those of the other nodes."""
    clock_warning = str(((node.status or {}).get("clock") or {}).get("note", ""))
    if not node.is_running:
        offsets_ms = [probe.ahead_ms for probe in node.peer_probes if probe.ahead_ms is not None]
        clock_warning = str(clock_skew(offsets_ms, len(node.genesis.validator_set)) or "")
    if clock_warning:
        yield Finding("clock.wrong", clock_warning, node.machine.as_root("timedatectl set-ntp true"))


def _nodes_with_same_key(node: ExaminedNode) -> Iterator[tuple[int, Path]]:
    """Yield the other local node processes that use this node's key.

    It compares the public keys in the nodes' `card.json` files, because other nodes' key files are private.
    """
    for pid, folder in node_processes():
        with suppress(Refused):
            if (
                folder.resolve() != node.config.folder
                and read_card(folder / CARD_FILE).node_key == node.public_key
            ):
                yield pid, folder


def _port_fix_command(node: ExaminedNode, section: str, refusal: Refused) -> str:
    """Suggest a fix for an unavailable port.

    The RPC port can change, because only local clients know it. Peers know the p2p port, so the process that
    occupies it should be stopped, unless it is another node.
    """
    set_command = ["consilium", "node", "set", node.folder]
    if refusal.code != "config.port_taken":
        return shell_command([*set_command, f"{section}.host={'::' if section == 'p2p' else 'localhost'}"])
    if section == "rpc":
        return shell_command([*set_command, f"rpc.port={first_free(LOOPBACK, node.config.rpc.port + 1)}"])
    process_match = None if "the node in" in refusal.detail else _PROCESS.search(refusal.detail)
    return shell_command(["kill", process_match[1]]) if process_match else ""


def _mount_point(path: Path) -> Path:
    path = path.resolve()
    while not path.is_mount():
        path = path.parent
    return path
