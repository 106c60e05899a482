"""A node goes over to another key: the one that lies beside its own, once the ledger has put it in the place of that.

Its old key votes no more from the height on that the ledger names. From then on the node begins anew on the same
stores, in the same process. A promise belongs to a key: the old one's is put aside, and the new key gets one that says
what is true: nothing was said yet, at the height from which on it votes. Should the key have spoken elsewhere, from a
copy of this folder, the others show it at the start, as ever (docs/internals/consensus.md, "Restart").

A note beside the promise that was put aside is the sign that this is under way. Whoever finds it finishes what was
begun. It goes before the node votes with the new key: found later, it would have those votes forgotten.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path
from typing import Any, Final

import structlog
from msgspec.structs import replace

from consilium.client.rpc.values import Hex32
from consilium.config.loader import Config, read_peers, write_peers
from consilium.consensus.promise import no_promise
from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import newest_key
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.consensus.decided_blocks import nothing_held
from consilium.node.consensus.executor import Executor
from consilium.node.stores.disk import PROMISE_FOLDER, read_genesis
from consilium.node.stores.promises import PromiseKeeper, promise_owner
from consilium.runtime.files import (
    alone,
    create_node_key,
    load_node_key,
    read_bounded,
    sync_folder,
    write_atomically,
)
from consilium.storage.promise import PromiseStore

LEFT_FOLDER: Final = f"{PROMISE_FOLDER}.left"
NOTE_FILE: Final = "replaced"
"""In it: from which height on the new key votes, and that key."""
NOTE_BYTES_MAX: Final = 128

_log = structlog.get_logger("consilium.node")


def coming_path(config: Config) -> Path:
    """Where the key lies that is to take the node's place."""
    return config.key_path.with_name(f"{config.key_path.name}.next")


def coming_key(config: Config) -> SigningKey:
    """That key; made where there is none yet. Raises Refused `config.*`."""
    path = coming_path(config)
    return load_node_key(path) if path.exists() else create_node_key(path)


def begin(config: Config, height: int) -> None:
    """Go over to the coming key, which votes from a height on. The node's stores are closed."""
    promise = config.data_dir / PROMISE_FOLDER
    if coming_path(config).exists():
        key = load_node_key(coming_path(config)).public
        write_atomically(promise / NOTE_FILE, f"{height} {key.hex()}".encode())
        promise.rename(config.data_dir / LEFT_FOLDER)
        sync_folder(config.data_dir)
    finish(config)


def finish(config: Config) -> None:
    """Finish what `begin` began, however far it came. Raises Refused `config.*`, `store.*`."""
    left = config.data_dir / LEFT_FOLDER
    if not (left / NOTE_FILE).exists():
        shutil.rmtree(left, ignore_errors=True)
        return
    height, key = read_bounded(left / NOTE_FILE, NOTE_BYTES_MAX).decode().split()
    coming = coming_path(config)
    if (
        coming.exists() and load_node_key(coming).public.hex() == key
    ):  # else it is in its place, and this a later one
        coming.replace(config.key_path)
        sync_folder(config.key_path.parent)
    promise = config.data_dir / PROMISE_FOLDER
    shutil.rmtree(promise, ignore_errors=True)
    owner = promise_owner(read_genesis(config).chain_id, bytes.fromhex(key))
    made = PromiseStore(promise, owner, create=True)
    try:
        PromiseKeeper(made).keep(no_promise(int(height)), nothing_held)
    finally:
        made.close()
    sync_folder(config.data_dir)
    (left / NOTE_FILE).unlink()
    sync_folder(left)
    shutil.rmtree(left)
    _log.info("node.key_taken", key=key)


class KeyWatch:
    """Looks whether the node's key was replaced. `run` ends once the node is to begin anew with the coming one."""

    def __init__(self, config: Config, key: bytes, executor: Executor) -> None:
        self._config = config
        self._key = key
        self._executor = executor
        self._wake = asyncio.Event()
        self.due_height: int | None = None
        """From which height on the coming key votes, once the node is to go over to it."""
        self._problem = ""

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`: `problem` where another key has this node's place, and is not here."""
        return {"problem": self._problem} if self._problem else {}

    def members_changed(self) -> None:
        """The validators may be others."""
        self._wake.set()

    async def run(self) -> None:
        """Wait until the key's time is over."""
        while (height := await asyncio.to_thread(self._look)) is None:
            await self._wake.wait()
            self._wake.clear()
        self.due_height = height

    def _look(self) -> int | None:
        self._note_others()
        state = self._executor.store.state
        newest, retired = newest_key(state, self._key), ballot.RETIRED.get(state, self._key)
        if newest == self._key or retired is None or self._key in self._executor.context.validators:
            self._problem = ""
            return None
        path = coming_path(self._config)
        if path.exists() and load_node_key(path).public == newest:
            return retired.height
        self._problem = (
            f"the validator has another key by now, {newest.hex()}: put its file in the place of this"
        )
        return None

    def _note_others(self) -> None:
        """Put the keys with which other validators vote by now into the file of peers: this node's next start, and
        whoever else reads the file, look for them."""
        path, state = self._config.peers_path, self._executor.store.state
        voting = self._executor.context.validators
        with contextlib.suppress(OSError, Refused), alone(path.parent):
            peers = read_peers(path)
            newest = [(one, newest_key(state, one.key)) for one in peers]
            known = [replace(one, key=Hex32(key)) if key in voting else one for one, key in newest]
            if known != peers:
                write_peers(path, known)
