"""Keep a node that has found a fork stopped until its operator has chosen a chain.

The record is kept outside the chain store, so it outlives `consilium node resync`. After the choice, it says from when
rival blocks count again, so that nobody can stop the node with the same blocks twice.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from consilium.config.loader import Config
from consilium.consensus.promise import STALE_LOG
from consilium.ledger.errors import Refused
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.consensus.forks import Forked
from consilium.node.consensus.ports import VoteLogPersister
from consilium.node.stores.disk import CHAIN_FOLDER, CONTRADICTED_FILE, note_contradiction, open_chain
from consilium.runtime.files import exists, read_bounded, write_atomically
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place

FILE: Final = "fork.json"
FILE_BYTES_MAX: Final = 4_096


class ForkRecord(msgspec.Struct, frozen=True):
    """A fork that stopped this node at the given tip. `settled_ms` is 0 until the node has started again."""

    reason: str
    common_height: int
    tip_height: int
    tip_hash: str
    keeps_chain: bool = False
    settled_ms: int = 0


def note_fork(config: Config, chain: ChainStore, fork: Forked) -> None:
    """Record a fork. A failed write is ignored, because the next comparison with that peer finds the fork again."""
    with contextlib.suppress(OSError):
        _save(config, ForkRecord(str(fork), fork.common_height, chain.tip.height, chain.tip.block_hash.hex()))
    note_contradiction(config, f"{fork.code}: {fork}")


def open_fork(config: Config) -> ForkRecord | None:
    """Return the fork that stopped the node, unless the node has started since. Raises Refused `store.corrupt`."""
    record = _load(config)
    return None if record is None or record.settled_ms else record


def keep_own_chain(config: Config) -> None:
    """Record the operator's choice of this node's chain. Raises Refused `cli.bad_value` if there is no such choice."""
    record = open_fork(config)
    if record is None:
        raise Refused("cli.bad_value", "--keep-chain: this node has not stopped with `chain.forked`")
    with open_chain(config) as chain:
        if _was_replaced(chain, record):
            raise Refused("cli.bad_value", "--keep-chain: this node's chain has already been replaced")
    _save(config, replace(record, keeps_chain=True))
    (config.data_dir / CHAIN_FOLDER / CONTRADICTED_FILE).unlink(missing_ok=True)


def require_settled_fork(
    config: Config,
    chain: ChainStore,
    vote_log: VoteLogPersister,
    rewind: Callable[[Place], None],
    now_ms: int,
) -> int:
    """Apply the operator's choice of a chain at a start. Return when the last fork was settled, or 0.

    If the chain was replaced, the vote log and the indexes of events describe blocks that no longer exist. `rewind`
    must durably move those indexes back.

    Raises:
        Forked: The operator has not chosen yet.
    """
    record = _load(config)
    if record is None or record.settled_ms:
        return 0 if record is None else record.settled_ms
    if _was_replaced(chain, record):
        vote_log.keep(STALE_LOG, no_known_batch)
        rewind(Place(record.common_height, EVENT_INDEX_LAST))
    elif not record.keeps_chain:
        note_contradiction(config, f"{Forked.code}: {record.reason}")
        raise Forked(record.reason, record.common_height)
    _save(config, replace(record, settled_ms=now_ms))
    return now_ms


def _was_replaced(chain: ChainStore, record: ForkRecord) -> bool:
    return (
        chain.tip.height < record.tip_height or chain.header(record.tip_height).hash.hex() != record.tip_hash
    )


def _load(config: Config) -> ForkRecord | None:
    path = config.data_dir / FILE
    try:
        return (
            msgspec.json.decode(read_bounded(path, FILE_BYTES_MAX), type=ForkRecord) if exists(path) else None
        )
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(
            "store.corrupt", f"{path}: {error}; delete this file, and resynchronise the chain"
        ) from None


def _save(config: Config, record: ForkRecord) -> None:
    write_atomically(config.data_dir / FILE, msgspec.json.encode(record))
