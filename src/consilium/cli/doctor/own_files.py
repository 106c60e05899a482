"""Checks of a node's folder: its configuration, secrets and stores."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Final

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import groups_of, name_of, shell_command
from consilium.cli.doctor.remedies import finding_from_error
from consilium.config.layout import CONFIG_FILE, PASSPHRASE_FILE, WALLET_FILE
from consilium.config.outbound import outbound_of
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.app.startup import open_parts
from consilium.node.consensus.forks import Forked
from consilium.node.recovery.startup import DIVERGED
from consilium.node.stores.disk import CHAIN_FOLDER, CONTRADICTED_FILE, open_stores
from consilium.node.stores.fork_record import open_fork
from consilium.runtime.disk_errors import damage
from consilium.runtime.files import NAMES_OF_DISKS, exists, read_encrypted_key, read_secret

CHECKED_FILES_MAX: Final = 10_000
"""The maximum number of files whose owner is checked. Ownership problems usually affect many files, so a sample finds
them.
"""


@check()
def configuration(node: ExaminedNode) -> Iterator[Finding]:
    """The configuration is readable and contains only known settings."""
    _ = node.config
    yield from ()


@check(after=(configuration,))
def config_completeness(node: ExaminedNode) -> Iterator[Finding]:
    """The configuration file is not truncated."""
    config, path = node.config, node.config.folder / CONFIG_FILE
    # Even if a node holds no key shares, its file contains this key, empty or commented out.
    if config.custodian.wallet_file or not exists(config.folder / WALLET_FILE):
        return
    if "wallet_file" not in path.read_text("utf-8"):
        missing_settings = {"custodian.wallet_file": WALLET_FILE}
        if exists(config.folder / PASSPHRASE_FILE):
            missing_settings["custodian.passphrase_file"] = PASSPHRASE_FILE
        if node.own_peer is not None and not config.p2p.port:
            missing_settings["p2p.port"] = str(node.own_peer.port)
        fix_command = shell_command(
            [
                "consilium",
                "node",
                "set",
                node.folder,
                *(f"{key}={setting_value}" for key, setting_value in missing_settings.items()),
            ]
        )
        yield Finding("config.cut_off", f"{path}: {path.stat().st_size} bytes", fix_command)


@check(after=(configuration,))
def owners(node: ExaminedNode) -> Iterator[Finding]:
    """All of the node's files belong to the user who runs this command."""
    machine, config = node.machine, node.config
    if not exists(config.key_path):
        return
    owner = machine.user_of(config.key_path)
    root_folders = [
        root_folder for root_folder in dict.fromkeys((config.folder, config.data_dir)) if exists(root_folder)
    ]
    foreign_paths = (
        path
        for root_folder in root_folders
        for path in _sample_paths(root_folder)
        if machine.user_of(path) != owner
    )
    inaccessible_paths = [path for path in foreign_paths if not _is_shared(path, owner)]
    if inaccessible_paths:
        actual_owner = name_of(machine.user_of(inaccessible_paths[0]))
        detail = f"{inaccessible_paths[0]} belongs to {actual_owner}, but the node's key belongs to {name_of(owner)}"
        count_suffix = (
            f"; {len(inaccessible_paths) - 1} more files have the wrong owner"
            if len(inaccessible_paths) > 1
            else ""
        )
        fix_command = shell_command(["chown", "-R", name_of(owner), config.folder])
        yield Finding("store.no_rights", detail + count_suffix, machine.as_root(fix_command))
    elif machine.user not in (0, owner):
        yield finding_from_error(
            node, Refused("store.no_rights", f"{config.key_path}: belongs to {name_of(owner)}")
        )


@check(after=(configuration, owners))
def secrets(node: ExaminedNode) -> Iterator[Finding]:
    """Keys, tokens and passphrases exist, and only their owner can read them."""
    config = node.config
    secret_files = [
        config.custodian.passphrase_file,
        config.custodian.pkcs11_pin_file,
        config.login.client_secret,
    ]
    if config.s3.bucket:
        secret_files.append(config.s3.secret_file)
    if config.rooms.relay_urls:
        secret_files.append(config.rooms.relay_secret_file)
    for path in (
        config.key_path,
        config.token_path,
        *(config.folder / name for name in secret_files if name),
    ):
        try:
            read_secret(path)
        except Refused as refusal:
            yield finding_from_error(node, refusal)
    try:
        outbound_of(config)
    except Refused as refusal:
        yield finding_from_error(node, refusal)
    for name in (config.rpc.tls_key, config.gateway.tls_key):
        path = config.folder / name
        if name and exists(path) and (mode := stat.S_IMODE(path.stat().st_mode)) & 0o007:
            yield finding_from_error(
                node, Refused("config.insecure_file", f"{path}: mode {mode:04o}; expected 0600")
            )


@check(after=(configuration, secrets))
def node_key(node: ExaminedNode) -> Iterator[Finding]:
    """The node's key is encrypted if `node.encrypt_key` is set, and the wallet opens it."""
    _ = node.key
    if node.config.node.encrypt_key and read_encrypted_key(node.config.key_path) is None:
        yield Finding("config.key_not_encrypted", f"{node.config.key_path} is still a plain file")


@check(after=(configuration,))
def genesis(node: ExaminedNode) -> Iterator[Finding]:
    """The node has a valid genesis file."""
    _ = node.genesis
    yield from ()


@check(after=(configuration, genesis))
def contradiction(node: ExaminedNode) -> Iterator[Finding]:
    """The node's chain matches the one that the network agreed on."""
    marker_path = node.config.data_dir / CHAIN_FOLDER / CONTRADICTED_FILE
    if exists(marker_path) and (fork := open_fork(node.config)) is not None:
        yield Finding(
            Forked.code, fork.reason, shell_command(["consilium", "network", "lost-changes", node.folder])
        )
    elif exists(marker_path) and (
        marker_text := marker_path.read_text("utf-8", errors="replace").strip()
    ).startswith(DIVERGED):
        command = shell_command(["consilium", "network", "lost-changes", node.folder])
        yield Finding(DIVERGED, marker_text.removeprefix(f"{DIVERGED}: "), command)
    elif exists(marker_path):
        fix_command = shell_command(["consilium", "node", "resync", node.folder])
        yield Finding("chain.contradicted", marker_text, fix_command)


@check(after=(configuration, owners, secrets, node_key, genesis, contradiction))
def start(node: ExaminedNode) -> Iterator[Finding]:
    """A stopped node can open all the files and stores that it needs to start."""
    if node.is_running or node.machine.user != node.machine.user_of(node.config.key_path):
        return  # running as another user would create files with the wrong owner
    try:
        with ExitStack() as stack:
            open_parts(node.config, open_stores, stack)
    except InvariantBroken as error:
        raise damage(error) from None
    yield from ()


def _sample_paths(folder: Path) -> Iterator[Path]:
    paths = (Path(parent) / name for parent, folders, files in os.walk(folder) for name in (*folders, *files))
    return islice((path for path in paths if path.name not in NAMES_OF_DISKS), CHECKED_FILES_MAX)


def _is_shared(path: Path, user_id: int) -> bool:
    """Return whether a user can read and write another user's file through its group or world permissions."""
    file_stat = path.lstat()
    if stat.S_ISLNK(file_stat.st_mode) or file_stat.st_mode & 0o006 == 0o006:
        return True
    return file_stat.st_mode & 0o060 == 0o060 and file_stat.st_gid in groups_of(user_id)
