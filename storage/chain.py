"""The chain store. Each height is written as one atomic, synced batch.

`commit` is the only writer. The next header certifies a block's execution, so the tip holds the roots that this
header must contain. A mismatch means that the node has diverged, and raises InvariantBroken before anything is
written. Stored bytes that fail to decode are corruption and raise InvariantBroken too.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from consilium.ledger import codec, merkle
from consilium.ledger.block import BLOCK_BYTES_MAX, CERTIFICATE_BYTES_MAX, Block, CommitCertificate, Header
from consilium.ledger.errors import Contradicted, InvariantBroken, Refused
from consilium.ledger.execution import Event, Outcome
from consilium.ledger.merkle import InclusionProof, MountainRange, NodePosition
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.ledger.trie import root_hash_of
from consilium.ledger.trie_proof import TrieProof
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.runtime import disk_errors as faults
from consilium.storage import kind_index, pruning, schema
from consilium.storage.bucket_ring import BucketRing
from consilium.storage.events import (
    EVENT_INDEX_LAST,
    Place,
    read_events,
    read_events_of,
    read_events_of_kinds,
)
from consilium.storage.height import TIP_BYTES_MAX, SeenAt, Tip, decode_position, height_writes, seen_in
from consilium.storage.kv import KeyValue, KeyValueReader, Write, get_without_compaction
from consilium.storage.recent_events import RecentEvents
from consilium.storage.snapshot import StateSnapshot
from consilium.storage.state import NODE_CACHE_BYTES, VALUE_CACHE_BYTES, StateAt, StateStore
from consilium.storage.trie import PreparedTrie

__all__ = ["ChainStore", "Place", "SeenAt", "Tip", "create_chain"]

_leaves_decoder = msgspec.msgpack.Decoder(list[bytes])
_validators_decoder = msgspec.msgpack.Decoder(list[Validator])

CACHED_HEIGHTS_MAX: Final = 256
"""The number of heights that `cached_events` may search, because the event loop calls it."""


class ChainStore:
    """The chain store, for one writer and any number of reader threads. Calls block on disk I/O, so use a thread."""

    def __init__(
        self,
        store: KeyValue,
        chain_id: bytes,
        *,
        proof_heights: int = schema.PROOF_HEIGHTS,
        node_cache_bytes: int = NODE_CACHE_BYTES,
        value_cache_bytes: int = VALUE_CACHE_BYTES,
        ring: BucketRing | None = None,
    ) -> None:
        """Open a store that `create_chain` made.

        Raises Refused `store.newer_format`, `store.older_format`, `store.wrong_chain`, or `store.corrupt` if the
        tip does not match the stored blocks and state.
        """
        self._store = store
        self.chain_id = chain_id
        self._write_lock = threading.Lock()
        self._recent_events = RecentEvents()
        self._validators: ValidatorSet | None = None
        """A cache of the last requested validator set, which rarely changes."""
        schema.check_format(store, schema.STORE_FORMAT)
        try:
            self._state = StateStore(
                store,
                proof_heights=proof_heights,
                node_cache_bytes=node_cache_bytes,
                value_cache_bytes=value_cache_bytes,
                ring=ring,
            )
            self._tip = self._load_tip()
        except InvariantBroken as error:
            raise faults.damage(error) from error
        except Refused as refusal:
            if refusal.code.startswith("chain."):  # a row of the tip is missing
                raise Refused("store.corrupt", str(refusal)) from None
            raise
        self._lowest_unpruned = pruning.lowest_kept(store)
        self._base = pruning.base_of(store)
        self._events_fetched = int.from_bytes(store.get(schema.EVENTS_FETCHED) or b"", "big")
        self._kinds_indexed_below = kind_index.indexed_below(store)
        self._last_event = Place(self._tip.height, EVENT_INDEX_LAST)
        """A position that no event follows."""

    # ---- writing

    def prepare(self, outcome: Outcome) -> PreparedTrie:
        """Compute how a block's execution result changes the state trie, without writing anything.

        The caller passes the update to `commit` or discards it.
        """
        with self._write_lock:
            return self._state.prepare(outcome.changes)

    def commit(
        self,
        block: Block,
        certificate: CommitCertificate,
        batches: Sequence[bytes],
        outcome: Outcome,
        update: PreparedTrie | None = None,
        sync: bool = True,
    ) -> Tip:
        """Write a decided block and its outcome, prune expired state history, and return the new tip.

        Without `sync`, it becomes durable with the next synced commit. `batches` holds the signed batches in block
        order, and `update` is the result of `prepare`. Raises InvariantBroken, writing nothing, if the block does
        not extend this chain.
        """
        self._check_continues(block, certificate, batches, outcome)
        if update is None:
            update = self.prepare(outcome)
        writes, tip = height_writes(block, batches, outcome, update.root_hash, self._tip.history)
        writes.append((schema.at_height(schema.CERTIFICATE, block.height), codec.encode(certificate)))
        with self._write_lock:
            writes += self._state.writes(block.height, outcome.changes, update)
            is_indexed = self._kinds_indexed_below == block.height
            if is_indexed:
                writes += kind_index.height_writes(block.height, outcome.events)
            self._store.write(writes, sync=sync)
            self._kinds_indexed_below += is_indexed
            self._state.committed(outcome.changes, update)
            self._recent_events.add(block.height, outcome.events)
            if outcome.events:
                self._last_event = Place(block.height, len(outcome.events) - 1)
            self._tip = tip
        return tip

    @property
    def is_warm(self) -> bool:
        """Whether the state's keys have been preloaded into the caches since startup. Until then, changing a key costs
        ten times as much.
        """
        return self._state.is_warm

    def warm(self) -> None:
        """Preload the next state keys into the caches, as each commit does. A concurrent `commit` waits a few
        milliseconds.
        """
        with self._write_lock:
            if not self._state.is_warm:
                self._state.preload()

    def index_kinds(self, catch_up: Callable[[KeyValueReader, int, int], tuple[list[Write], int]]) -> bool:
        """Add some older heights to the index of events by kind, and return whether there were any.

        `catch_up` is `node.stores.event_indexing.catch_up_writes`. This may overlap with `commit`, but not with itself.
        """
        tip_height = self._tip.height  # Read this first: a commit raises the mark before the tip.
        if (first_height := self._kinds_indexed_below) > tip_height:
            return False
        writes, mark = catch_up(self._store, first_height, tip_height)
        with self._write_lock:
            self._store.write(writes, sync=False)
            self._kinds_indexed_below = mark
        return True

    def add_old_events(self, writes: Sequence[Write], last_height: int) -> None:
        """Store the events from above `events_fetched` up to `last_height`. This may overlap with `commit`."""
        self._store.write([*writes, (schema.EVENTS_FETCHED, last_height.to_bytes(8, "big"))], sync=False)
        self._events_fetched = last_height

    def prune(self, keep_blocks: int, heights_max: int = pruning.PRUNE_HEIGHTS_MAX) -> int:
        """Prune the payload of heights more than `keep_blocks` below the tip and outside the replay window.

        Return the number of heights pruned, at most `heights_max`, or 0 if none is due. It may run concurrently
        with `commit`, but not with itself. See `storage.pruning`.
        """
        tip, first_height = self._tip, self._lowest_unpruned
        writes: list[Write] = []
        height = first_height
        while height <= min(tip.height - keep_blocks, first_height + heights_max - 1):
            block = self.block(height)
            if block.header.time_ms + VALIDITY_MAX_MS >= tip.time_ms:
                break
            writes += pruning.prune_writes(self._store, block)
            height += 1
        if writes:
            # Raise the limit first, so that no reader sees a partly pruned height.
            self._lowest_unpruned = height
            self._store.write([*writes, *pruning.lowest_writes(height)], sync=False)
        return height - first_height

    # ---- reading the chain

    @property
    def lowest_whole(self) -> int:
        """The lowest height above genesis whose batches and receipts have not been pruned."""
        return self._lowest_unpruned

    @property
    def base(self) -> int:
        """The height of this store's base snapshot, or 0 for genesis.

        Only headers and state are known up to that height, and events once peers have supplied them.
        """
        return self._base

    @property
    def events_fetched(self) -> int:
        """The height up to which peers have supplied the events that precede `base`."""
        return self._events_fetched

    @property
    def events_base(self) -> int:
        """The height after which this store has every event, or 0 if it has all of them."""
        return self._base if self._events_fetched < self._base else 0

    @property
    def tip(self) -> Tip:
        """The last committed block's height and hash, and the roots that result from it."""
        return self._tip

    def block(self, height: int) -> Block:
        """Return the block at a height. Raises Refused `chain.unknown_height` if it is outside the chain."""
        raw = self._read_row(schema.BLOCK, height)
        return _decode_stored(raw, Block, BLOCK_BYTES_MAX)

    def header(self, height: int) -> Header:
        """Return the header at a height. Raises Refused `chain.unknown_height` if it is outside the chain."""
        return self.block(height).header

    def certificate(self, height: int) -> CommitCertificate | None:
        """Return a block's commit certificate, or None for genesis.

        Raises Refused `chain.unknown_height`, `chain.height_pruned`.
        """
        if height == 0:
            return None
        return _decode_stored(
            self._read_row(schema.CERTIFICATE, height), CommitCertificate, CERTIFICATE_BYTES_MAX
        )

    def batches(self, height: int) -> list[bytes]:
        """Return a block's encoded, signed batches in block order.

        Raises Refused `chain.unknown_height`, `chain.height_pruned`.
        """
        self._read_row(schema.BLOCK, height)
        prefix = schema.at_height(schema.BATCH, height)
        raw_batches = [raw for _, raw in self._store.iterate(prefix)]
        if 0 < height < self._lowest_unpruned:
            raise self._pruned_error(height)
        return raw_batches

    def batch(self, digest: bytes) -> bytes | None:
        """Return the committed batch with this digest, or None if it is unknown or pruned."""
        batch_position = self._store.get(schema.BATCH_PLACE + digest)
        return None if batch_position is None else self._store.get(schema.BATCH + batch_position)

    def leaves(self, height: int) -> list[bytes]:
        """Return the encoded receipt leaves that a block's execution produced.

        Raises Refused `chain.unknown_height`, `chain.height_pruned`.
        """
        leaves: list[bytes] = _leaves_decoder.decode(self._read_row(schema.LEAVES, height))
        return leaves

    def transactions(self, height: int) -> SeenAt:
        """Return the ids of a block's executed transactions.

        Raises Refused `chain.unknown_height`, `chain.height_pruned`.
        """
        return seen_in(schema.at_height(schema.SEEN, height), self._read_row(schema.SEEN, height))

    def height_of(self, block_hash: bytes) -> int | None:
        """Return the height of the committed block with this hash, or None."""
        raw = self._store.get(schema.HEIGHT_OF + block_hash)
        return None if raw is None else int.from_bytes(raw, "big")

    def place_of(self, transaction_id: bytes) -> Place | None:
        """Return a transaction's height and receipt index, or None if it is unknown or predates the replay window
        before `base`.
        """
        raw = get_without_compaction(self._store, schema.TRANSACTION + transaction_id)
        return None if raw is None else decode_position(raw)

    def seen_since(self, time_ms: int) -> Iterator[SeenAt]:
        """Yield transaction ids from blocks after `time_ms`, newest first, to rebuild the replay window at startup."""
        for key, row in self._store.iterate(schema.SEEN, reverse=True):
            block_transactions = seen_in(key, row)
            if block_transactions.time_ms <= time_ms:
                return
            yield block_transactions

    def validators(self, validators_hash: bytes) -> ValidatorSet:
        """Return the validator set with this hash. Raises InvariantBroken if the store does not have it."""
        cached_set = self._validators
        if cached_set is not None and cached_set.hash == validators_hash:
            return cached_set
        raw = self._store.get(schema.VALIDATORS + validators_hash)
        if raw is None:
            raise InvariantBroken(f"the validator set {validators_hash.hex()[:16]} is not in the store")
        cached_set = self._validators = ValidatorSet(_validators_decoder.decode(raw))
        return cached_set

    def set_changes(self, after_height: int, before_height: int) -> list[int]:
        """Return the heights strictly between the bounds at which the validator set changes, in ascending order."""
        start = schema.at_height(schema.SET_CHANGE, after_height + 1)
        heights = (schema.height_in(key) for key, _ in self._store.iterate(schema.SET_CHANGE, start=start))
        return list(itertools.takewhile(lambda height: height < before_height, heights))

    def history_proof(self, height: int, size: int) -> InclusionProof:
        """Prove that the header at `height` is in the history root of the header at height `size`.

        Raises Refused `chain.unknown_height`.
        """
        if not 0 <= height < size <= self._tip.history.count:
            raise Refused(
                "chain.unknown_height",
                f"cannot prove header {height} against header {size}; this node has {self._tip.history.count} headers",
            )
        return merkle.history_proof(self._history_node, height, size)

    def history_root(self, size: int) -> bytes:
        """Return the root of the tree over the first `size` headers. Raises Refused `chain.unknown_height`."""
        self._require_headers(size)
        return merkle.history_root(self._history_node, size)

    def consistency_proof(self, old_size: int, size: int) -> tuple[bytes, ...]:
        """Prove that the first `size` headers extend the first `old_size`. Raises Refused `chain.unknown_height`."""
        self._require_headers(size)
        return merkle.consistency_proof(self._history_node, old_size, size)

    def _require_headers(self, count: int) -> None:
        if not 0 <= count <= self._tip.history.count:
            raise Refused(
                "chain.unknown_height", f"this node has {self._tip.history.count} headers, not {count}"
            )

    # ---- reading state

    @property
    def state(self) -> StateReader:
        """A live view of the state at the current tip."""
        return self._state

    @property
    def certified_state(self) -> StateAt:
        """The state at the height before the tip, whose root the newest header certifies."""
        return self.state_at(max(0, self.tip.height - 1))

    def cached_certified(self, key: bytes) -> tuple[bytes | None, int] | None:
        """Return a key's certified value and height, or None if they are not in memory. This never reads the disk."""
        height = max(0, self._tip.height - 1)
        cached_value = self._state.cached_at(key, height)
        return None if cached_value is None else (cached_value[0], height)

    def state_at(self, height: int) -> StateAt:
        """Return a reader for the state after a height.

        Raises Refused `chain.height_pruned`, `chain.unknown_height`.
        """
        return self._state.at(height)

    def prove(self, key: bytes, height: int) -> tuple[bytes | None, TrieProof]:
        """Return a key's value after a height, or None, with its proof against the next header's state root.

        Raises Refused `chain.height_pruned`, `chain.unknown_height`.
        """
        return self._state.prove(key, height)

    def state_rows(
        self, after: bytes = b"", limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Yield the current state as (key hash, key, value) in key hash order, starting after the hash `after`."""
        return self._state.rows(after, limit)

    # ---- reading events

    def events(self, after: Place, limit: int) -> list[tuple[Place, Event]]:
        """Return the events after a cursor, in order. `Place(height, -1)` precedes every event of that height.

        Raises Refused `chain.before_snapshot` if the range includes events up to `events_base`, which this store lacks.
        """
        self._check_after_base(after)
        return self._up_to_tip(read_events(self._store, after, limit))

    def may_have_events(self, after: Place) -> bool:
        """Return False if no event follows a cursor. This never reads the disk."""
        return after < self._last_event

    def cached_events(self, after: Place, limit: int) -> list[tuple[Place, Event]] | None:
        """Return the same result as `events`, or None unless that is quick and needs no disk."""
        tip_height = self._tip.height
        if not self.may_have_events(after):
            return []
        if tip_height - after.height > CACHED_HEIGHTS_MAX:
            return None
        return self._recent_events.page(after, limit, tip_height)

    def events_of_kinds(self, after: Place, limit: int, kinds: Sequence[str]) -> tuple[list[Event], Place]:
        """Scan the next `limit` events, and return those of the given kinds with the last scanned position.

        Raises like `events`.
        """
        self._check_after_base(after)
        tip_height = self._tip.height
        cached_page = self._recent_events.of_kinds(after, limit, kinds, tip_height)
        return cached_page or read_events_of_kinds(self._store, after, limit, kinds, tip_height)

    def event_index(self, after: Place) -> tuple[KeyValueReader, int]:
        """Return the store and `kind_index.indexed_below`, for a search after a cursor. Raises like `events`."""
        self._check_after_base(after)
        return self._store, self._kinds_indexed_below

    def events_of(self, subject: bytes, after: Place, limit: int) -> list[tuple[Place, Event]]:
        """Return the events about one 16-byte subject id, such as a patient, after a cursor and in order.

        Raises the same errors as `events`.
        """
        self._check_after_base(after)
        return self._up_to_tip(read_events_of(self._store, subject, after, limit))

    def close(self) -> None:
        """Close the underlying key-value store."""
        self._store.close()

    # --- internals ----------------------------------------------------------------------------------------------------

    def _up_to_tip(self, positioned_events: list[tuple[Place, Event]]) -> list[tuple[Place, Event]]:
        """Drop the events of a block that another thread is still committing.

        They reach the disk just before `state` includes the block, so a reader could not yet look up the state entries
        that they refer to.
        """
        tip_height = self._tip.height
        return [
            positioned_event
            for positioned_event in positioned_events
            if positioned_event[0].height <= tip_height
        ]

    def _read_row(self, key_prefix: bytes, height: int) -> bytes:
        """Return the row that is stored for a height under the key prefix `key_prefix`, such as the block.

        Raises Refused if the height is pruned or outside the chain, and InvariantBroken if the row should exist
        but is missing.
        """
        raw = self._store.get(schema.at_height(key_prefix, height)) if height >= 0 else None
        if raw is None:
            if 0 < height < self._lowest_unpruned and key_prefix != schema.BLOCK:
                raise self._pruned_error(height)
            if 0 <= height <= self._tip.height:
                raise InvariantBroken(f"a part of height {height} is not in the store")
            raise Refused("chain.unknown_height", f"height {height}; the tip is {self._tip.height}")
        return raw

    def _check_after_base(self, after: Place) -> None:
        if self.events_base and after < Place(self._base, EVENT_INDEX_LAST):
            raise Refused("chain.before_snapshot", f"events are kept after height {self._base}")

    def snapshot(self) -> StateSnapshot:
        """Take a snapshot of the state at the tip. Call this between commits, and close the result."""
        return self._state.snapshot(self._tip.height)

    def _pruned_error(self, height: int) -> Refused:
        return Refused(
            "chain.height_pruned", f"height {height}; blocks are kept from {self._lowest_unpruned} on"
        )

    def _history_node(self, position: NodePosition) -> bytes:
        raw = self._store.get(schema.history_key(position))
        if raw is None:
            raise InvariantBroken(f"the history's node {position} is not in the store")
        return raw

    def _check_continues(
        self, block: Block, certificate: CommitCertificate, batches: Sequence[bytes], outcome: Outcome
    ) -> None:
        tip, header = self._tip, block.header
        block_hash = header.hash
        if (header.height, header.parent) != (
            tip.height + 1,
            tip.block_hash,
        ) or header.chain_id != self.chain_id:
            raise InvariantBroken(f"block {header.height} does not continue the chain at {tip.height}")
        if (certificate.height, certificate.block_hash) != (header.height, block_hash):
            raise InvariantBroken(f"the certificate given for block {header.height} is for another block")
        if outcome.height != header.height or len(batches) != len(block.batches):
            raise InvariantBroken(
                f"the outcome or the batches given for block {header.height} belong to another block"
            )
        local_roots = (tip.state_root, tip.receipts_root, tip.history.root(), tip.next_validators_hash)
        certified_roots = (
            header.state_root,
            header.receipts_root,
            header.history_root,
            header.next_validators_hash,
        )
        for root_name, local_root, certified_root in zip(
            ("state", "receipts", "history", "validators"), local_roots, certified_roots, strict=True
        ):
            if local_root != certified_root:
                raise Contradicted(
                    f"the certified header {header.height} has the {root_name} root {certified_root.hex()}, "
                    f"and this node has {local_root.hex()} after height {tip.height}: its state is not the network's"
                )

    def _load_tip(self) -> Tip:
        raw = self._store.get(schema.TIP)
        if raw is None:
            raise InvariantBroken("the store has no tip")
        tip = _decode_stored(raw, Tip, TIP_BYTES_MAX)
        raw_block = self._store.get(schema.at_height(schema.BLOCK, tip.height))
        if raw_block is None:
            raise InvariantBroken(f"the store has no block at its tip {tip.height}")
        header = _decode_stored(raw_block, Block, BLOCK_BYTES_MAX).header
        if header.chain_id != self.chain_id:
            raise Refused("store.wrong_chain", f"the store belongs to chain {header.chain_id.hex()[:16]}")
        if (
            header.hash != tip.block_hash
            or tip.history.count != tip.height + 1
            or not tip.history.well_formed()
        ):
            raise InvariantBroken("the chain tip does not match its block")
        if (
            root_hash_of(self._state.root_at(tip.height)) != tip.state_root
            or self._state.height != tip.height
        ):
            raise InvariantBroken("the chain tip does not match the stored state")
        return tip


def create_chain(store: KeyValue, block: Block, outcome: Outcome, validators: ValidatorSet) -> Tip:
    """Write the genesis block and its outcome into an empty store. `validators` vote at heights 1 and 2.

    Raises Refused `store.exists` if the store is not empty.
    """
    if next(iter(store.iterate(b"", limit=1)), None) is not None:
        raise Refused("store.exists", "the store is not empty")
    state = StateStore(store)
    update = state.prepare(outcome.changes)
    writes, tip = height_writes(block, [], outcome, update.root_hash, MountainRange())
    writes += state.writes(block.height, outcome.changes, update)
    writes += kind_index.height_writes(block.height, outcome.events)
    writes.append((schema.FORMAT, schema.format_bytes(schema.STORE_FORMAT)))
    writes.append((schema.VALIDATORS + validators.hash, codec.encode(list(validators.validators))))
    store.write(writes, sync=True)
    return tip


def _decode_stored[T](raw: bytes, value_type: type[T], bytes_max: int) -> T:
    """Decode a value from the store. Raises InvariantBroken if it is corrupt."""
    try:
        return codec.decode(raw, value_type, bytes_max)
    except Refused as refusal:
        raise InvariantBroken(f"a stored {value_type.__name__} is damaged: {refusal}") from refusal
