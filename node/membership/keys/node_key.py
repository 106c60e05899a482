"""Switch a node to its pending key once the ledger has replaced the old one.

From the height that the ledger specifies, the old key no longer votes, and the node restarts in the same process on
the same stores. A vote log belongs to one key, so the old log is set aside and the new key gets an empty one at its
first height. If a copy of this folder has voted with the key, the restart check detects that
(docs/internals/consensus.md, "Restart").

A marker file in the old log's folder shows that a switch is in progress, so that it can be resumed. It is removed
before the node votes with the new key, because resuming later would discard those votes.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import structlog
from msgspec.structs import replace

from consilium.client.rpc.values import Hex32
from consilium.client.wallet import Wallet
from consilium.config.loader import Config, Peer, read_peers, write_peers
from consilium.config.node_key_file import create_node_key, open_node_key
from consilium.consensus.promise import no_promise
from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import newest_key
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.consensus.executor import Executor
from consilium.node.stores.disk import PROMISE_FOLDER, read_genesis
from consilium.node.stores.promises import VoteLogWriter, promise_owner
from consilium.runtime.files import (
    exclusive_folder_lock,
    exists,
    load_node_public_key,
    read_bounded,
    sync_folder,
    write_atomically,
)
from consilium.storage.promise import PromiseStore

LEFT_FOLDER: Final = f"{PROMISE_FOLDER}.left"
NOTE_FILE: Final = "replaced"
"""The marker file, which holds the new key and the height from which it votes."""
NOTE_BYTES_MAX: Final = 128

_log = structlog.get_logger("consilium.node")


def pending_key_path(config: Config) -> Path:
    """Return the path of the node's pending key."""
    return config.key_path.with_name(f"{config.key_path.name}.next")


def pending_key(config: Config, wallet: Wallet | None = None) -> SigningKey:
    """Return the pending key, creating it if necessary. Raises as `open_node_key`."""
    path = pending_key_path(config)
    return open_node_key(config, wallet, path) if exists(path) else create_node_key(config, wallet, path)


def begin(config: Config, height: int | None) -> None:
    """Switch to the pending key, which votes from `height`. The node's stores must be closed.

    Without a height, the new key's vote log counts as lost.
    """
    vote_log_folder = config.data_dir / PROMISE_FOLDER
    if exists(pending_key_path(config)):
        key = load_node_public_key(pending_key_path(config))
        write_atomically(vote_log_folder / NOTE_FILE, f"{height or 0} {key.hex()}".encode())
        vote_log_folder.rename(config.data_dir / LEFT_FOLDER)
        sync_folder(config.data_dir)
    finish(config)


def finish(config: Config) -> None:
    """Complete an interrupted key switch, if there is one. Raises Refused `config.*`, `store.*`."""
    old_log_folder = config.data_dir / LEFT_FOLDER
    if not exists(old_log_folder / NOTE_FILE):
        shutil.rmtree(old_log_folder, ignore_errors=True)
        return
    height_text, key_hex = read_bounded(old_log_folder / NOTE_FILE, NOTE_BYTES_MAX).decode().split()
    pending_path = pending_key_path(config)
    if (
        exists(pending_path) and load_node_public_key(pending_path).hex() == key_hex
    ):  # Otherwise the key is already installed, and this file is a later one.
        pending_path.replace(config.key_path)
        sync_folder(config.key_path.parent)
    vote_log_folder = config.data_dir / PROMISE_FOLDER
    shutil.rmtree(vote_log_folder, ignore_errors=True)
    owner = promise_owner(read_genesis(config).chain_id, bytes.fromhex(key_hex))
    vote_log_store = PromiseStore(vote_log_folder, owner, create=True)
    try:
        if height := int(height_text):
            VoteLogWriter(vote_log_store).keep(no_promise(height), no_known_batch)
    finally:
        vote_log_store.close()
    sync_folder(config.data_dir)
    (old_log_folder / NOTE_FILE).unlink()
    sync_folder(old_log_folder)
    shutil.rmtree(old_log_folder)
    _log.info("node.key_taken", key=key_hex)


class KeyWatch:
    """Watches for the ledger to replace the node's key.

    `run` returns when the node must restart with the pending key.
    """

    def __init__(self, config: Config, key: bytes, executor: Executor) -> None:
        self._config = config
        self._key = key
        self._executor = executor
        self._wake = asyncio.Event()
        self.due_height: int | None = None
        """The height from which the pending key votes, set once the switch is due."""
        self._problem = ""

    def status(self) -> dict[str, Any]:
        """Return a `problem` for `NodeApi.status` if this node's key was replaced by one that it does not have."""
        return {"problem": self._problem} if self._problem else {}

    def members_changed(self) -> None:
        """Wake the task after a possible validator set change."""
        self._wake.set()

    async def run(self) -> None:
        """Wait until the node's key has been replaced."""
        while (height := await asyncio.to_thread(self._check_replacement)) is None:
            await self._wake.wait()
            self._wake.clear()
        self.due_height = height

    def _check_replacement(self) -> int | None:
        self._update_peer_keys()
        state = self._executor.store.state
        newest_public_key, retirement = newest_key(state, self._key), ballot.RETIRED.get(state, self._key)
        if (
            newest_public_key == self._key
            or retirement is None
            or self._key in self._executor.context.validators
        ):
            self._problem = ""
            return None
        path = pending_key_path(self._config)
        if exists(path) and load_node_public_key(path) == newest_public_key:
            return retirement.height
        self._problem = (
            f"the validator has another key now, {newest_public_key.hex()}: replace this node's key file with that "
            "key's file"
        )
        return None

    def _update_peer_keys(self) -> None:
        """Update the peers file with other validators' rotated keys, for the next start and for other readers."""
        path, state = self._config.peers_path, self._executor.store.state
        validators = self._executor.context.validators
        with contextlib.suppress(OSError, Refused), exclusive_folder_lock(path.parent):
            peers = read_peers(path)
            updated_peers = with_newest_keys(peers, state, validators)
            if updated_peers != peers:
                write_peers(path, updated_peers)


def with_newest_keys(peers: Sequence[Peer], state: StateReader, validators: ValidatorSet) -> list[Peer]:
    """Return the peers under the validators' current keys.

    If the operator has already added a validator's new card, that entry replaces the one for its former key. Two
    addresses for one key would keep the node from starting.
    """
    peers_by_key: dict[bytes, Peer] = {}
    for peer in peers:
        key = newest_key(state, peer.key)
        if key == peer.key or key not in validators:
            peers_by_key[bytes(peer.key)] = peer
        elif all(other_peer.key != key for other_peer in peers):
            peers_by_key[key] = replace(peer, key=Hex32(key))
    return list(peers_by_key.values())
