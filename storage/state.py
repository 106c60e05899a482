"""The state store: values at the tip, and undo data for the last `PROOF_HEIGHTS` heights.

Values are stored once, under their key's hash, so a range of the trie is a range of the store. Each height records
the values that it overwrote (its *undo*). The value at height h is in the first later undo that has the key, or
else is the current one. `storage.trie` does the same for the trie. Only the caches use memory.

Contracts read from here, so failures raise InvariantBroken. A Refused would become a transaction's verdict.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from consilium.ledger import trie
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.state import Change
from consilium.ledger.trie_nodes import NodeRef
from consilium.ledger.trie_proof import BUCKET_KEYS_MAX, KEY_TAG, TrieProof
from consilium.storage import schema
from consilium.storage.bucket_ring import BucketRing
from consilium.storage.cache import GenerationCache
from consilium.storage.changes import SortedChanges, sort_changes
from consilium.storage.dirty_branches import DirtySnapshot
from consilium.storage.key_filter import EVERYTHING, new_key_filter
from consilium.storage.kv import KeyValue, KeyValueReader, Write, get_without_compaction
from consilium.storage.snapshot import StateSnapshot
from consilium.storage.trie import (
    Moves,
    PreparedTrie,
    TrieAt,
    TrieHistoryReaders,
    TrieStore,
    Undo,
    last_height,
    read_moves,
)

NODE_CACHE_BYTES: Final = 256 * 1024 * 1024
"""The default trie cache size, which holds all nodes for two million keys."""
VALUE_CACHE_BYTES: Final = 64 * 1024 * 1024
HEIGHTS_CACHED_MAX: Final = 16
"""The number of heights whose undo data and moves are cached, at about 1 MB each for a large block."""
ROW_BYTES: Final = 150
"""The approximate size of a state row, used to estimate the number of keys."""
PRELOADED_PER_COMMIT: Final = 2_048
"""The number of existing keys that each commit loads into the caches after startup, in about 5 ms."""
PRELOADED_PER_CHANGE: Final = 16
"""The number of additional existing keys that a commit preloads into the caches for each key that it changes.

One random lookup costs as much as scanning fifty keys.
"""

_MISSING: Final = b"missing"
_undo_decoder = msgspec.msgpack.Decoder(dict[bytes, bytes | None])


class StateStore:
    """Stores the ledger state in the chain's database. One thread applies blocks, and any thread may read."""

    def __init__(
        self,
        store: KeyValue,
        *,
        proof_heights: int = schema.PROOF_HEIGHTS,
        node_cache_bytes: int = NODE_CACHE_BYTES,
        value_cache_bytes: int = VALUE_CACHE_BYTES,
        ring: BucketRing | None = None,
    ) -> None:
        self._store = store
        self._proof_heights = proof_heights
        self._trie = TrieStore(store, proof_heights, node_cache_bytes, ring)
        self._values = GenerationCache(value_cache_bytes)
        self._key_filter = new_key_filter()
        if self._trie.root is None:  # The state is empty, so there are no keys to load.
            self._key_filter.upto = EVERYTHING
        else:
            self._key_filter.make_room(store.size_bytes(schema.STATE) // ROW_BYTES)
        self._carried_rows: list[tuple[bytes, bytes]] = []
        self._commit_count = 0
        self._sorted_cache: tuple[Sequence[Change], SortedChanges] | None = None
        """The current block's changes and their sorted form, which is needed three times."""
        self._new_paths: list[bytes] = []
        self._old_values: dict[bytes, bytes | None] = {}
        """The values that the newest block overwrote, by key hash."""
        self._old_height: int | None = None
        """The height to which `_old_values` lead back. It is None during a commit, when the cache may be ahead."""
        self._lock = threading.Lock()
        self._undos: dict[int, Undo] = {}
        self._moves: dict[int, Moves] = {}

    @property
    def height(self) -> int:
        """The height of the current state, or -1 before genesis."""
        return self._trie.dirty.height

    @property
    def root(self) -> NodeRef | None:
        """The root of the current state trie, or None if the state is empty."""
        return self._trie.root

    def get(self, key: bytes) -> bytes | None:
        """Return the current value of `key`, or None."""
        path = self._key_filter.locate(key)
        return None if path is None else self._read_value(path, key)

    def _read_value(self, path: bytes, key: bytes) -> bytes | None:
        value = self._values.young.get(path, _MISSING)
        if value is not _MISSING:
            return value
        with self._lock:  # A commit takes this lock too, so stale values cannot overwrite its own.
            commit_count = self._commit_count
            value = self._values.get(path, _MISSING)
        if value is _MISSING:
            value = _value_in(get_without_compaction(self._store, schema.STATE + path), key)
            with self._lock:
                # If a commit happened in the meantime, this value may be stale.
                if commit_count == self._commit_count:
                    self._values.put(path, value)
        return value

    def cached_at(self, key: bytes, height: int) -> tuple[bytes | None] | None:
        """Return a tuple with a key's value after a height, or None if only the disk has it. This never reads the disk.

        Memory holds only the height before the current one.
        """
        with self._lock:
            if height != self._old_height:
                return None
            if (path := KEY_TAG.digest_of(key)) in self._old_values:
                return (self._old_values[path],)
            value = None if self._key_filter.locate(key) is None else self._values.get(path, _MISSING)
        return None if value is _MISSING else (value,)

    def prepare(self, changes: Sequence[Change]) -> PreparedTrie:
        """Compute a block's trie update without writing anything. This may be called before the block is decided."""
        sorted_changes = self._sorted_changes(changes)
        return self._trie.prepare(sorted_changes.paths, sorted_changes.value_hashes)

    def writes(self, height: int, changes: Sequence[Change], update: PreparedTrie) -> list[Write]:
        """Return the state's writes and deletions for a height, to include in that height's write batch."""
        sorted_changes = self._sorted_changes(changes)
        paths, old_values = sorted_changes.paths, dict[bytes, bytes | None].fromkeys(sorted_changes.paths)
        for index in self._key_filter.may_have(paths):
            old_values[paths[index]] = self._read_value(paths[index], sorted_changes.keys[index])
        self._new_paths = [path for path, value in old_values.items() if value is None]
        with self._lock:
            self._old_height, self._old_values = None, old_values
        writes = sorted_changes.writes + self._trie.writes(height, update)
        if height > 0:  # Genesis has no earlier state to restore.
            writes.append((schema.at_height(schema.UNDO, height), msgspec.msgpack.encode(old_values)))
        expired_height = height - self._proof_heights
        if expired_height > 0:  # Delete the history that only expired heights need.
            writes.append((schema.at_height(schema.MOVES, expired_height), None))
            writes.append((schema.at_height(schema.UNDO, expired_height), None))
            writes.append((schema.at_height(schema.ROOT, expired_height - 1), None))
        return writes

    def committed(self, changes: Sequence[Change], update: PreparedTrie) -> None:
        """Update the caches after a height's batch is durable, so that reads see it."""
        sorted_changes = self._sorted_changes(changes)
        self._key_filter.note(self._new_paths)
        self._trie.committed(update)
        with self._lock:
            self._commit_count += 1
            self._values.put_all(sorted_changes.paths, sorted_changes.values)
            self._sorted_cache, self._new_paths, self._old_height = None, [], self.height - 1
        if not self.is_warm:
            self.preload(PRELOADED_PER_COMMIT + PRELOADED_PER_CHANGE * len(changes))

    def root_at(self, height: int, source: KeyValueReader | None = None) -> NodeRef | None:
        """Return the trie's root after a height. Raises Refused `chain.height_pruned`, `chain.unknown_height`."""
        reader = source if source is not None else self._store
        row = reader.get(schema.at_height(schema.ROOT, height))
        if row is None:
            tip_height = last_height(reader)
            code = "chain.unknown_height" if height > tip_height else "chain.height_pruned"
            raise Refused(
                code, f"height {height}; the tip is {tip_height}, and {self._proof_heights} heights are kept"
            )
        return schema.root_of(row)

    def at(self, height: int) -> StateAt:
        """Return a reader for the state after a height.

        Raises Refused `chain.height_pruned`, `chain.unknown_height`.
        """
        self.root_at(height)
        return StateAt(self, height)

    def values_at(self, keys: Sequence[bytes], height: int) -> list[bytes | None]:
        """Return the values of `keys` after a height. Raises Refused `chain.height_pruned`, `chain.unknown_height`."""
        with self._store.snapshot() as snapshot:
            self.root_at(height, snapshot)
            return self._values_at(keys, height, snapshot)

    def prove(self, key: bytes, height: int) -> tuple[bytes | None, TrieProof]:
        """Return a key's value after a height, or None, with its proof against that height's state root.

        Raises Refused `chain.height_pruned`, `chain.unknown_height`.
        """
        path = KEY_TAG.digest_of(key)
        dirty_branches = self._trie.dirty.copy(path)
        with self._store.snapshot() as snapshot:
            root = self.root_at(height, snapshot)
            proof = trie.prove_hash(self.trie_at(height, snapshot, dirty_branches, path), root, path)
            return self._values_at([key], height, snapshot)[0], proof

    @property
    def dirty_branches(self) -> DirtySnapshot:
        """A copy of the trie's unwritten branches. Get it before taking a snapshot of the store."""
        return self._trie.dirty.copy()

    def trie_at(
        self, height: int, snapshot: KeyValueReader, dirty_branches: DirtySnapshot, path: bytes | None = None
    ) -> TrieAt:
        """Return the trie at a retained height, from a store snapshot and the unwritten branches copied before it.

        `path` restricts it to one key.
        """
        return TrieAt(
            height, snapshot, dirty_branches, TrieHistoryReaders(self._moves_of, self._undo_of), path
        )

    def snapshot(self, height: int) -> StateSnapshot:
        """Take a snapshot of the state at the tip's height. The caller must close it."""
        dirty_branches = self.dirty_branches
        store_snapshot = self._store.snapshot()
        try:
            return StateSnapshot(
                store_snapshot,
                height,
                self.root_at(height, store_snapshot),
                self.trie_at(height, store_snapshot, dirty_branches),
            )
        except BaseException:
            store_snapshot.close()
            raise

    def rows(self, after: bytes = b"", limit: int | None = None) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Yield the current state as (key hash, key, value) in key hash order, starting after the hash `after`."""
        start_key = schema.STATE + after + (b"\x00" if after else b"")
        for row_key, row in self._store.iterate(schema.STATE, start=start_key, limit=limit):
            yield row_key[1:], row[1 : 1 + row[0]], row[1 + row[0] :]

    @property
    def is_warm(self) -> bool:
        """Whether all pre-existing keys have been loaded into the key filter."""
        return self._key_filter.upto == EVERYTHING

    def preload(self, count: int = PRELOADED_PER_COMMIT) -> None:
        """Load more pre-existing keys, their values and their buckets into the caches.

        Do not run this concurrently with `prepare`, or between `writes` and `committed`, because a key could be
        missed.
        """
        loaded_rows = list(
            self._store.iterate(schema.STATE, start=schema.STATE + self._key_filter.upto, limit=count)
        )
        paths = [row_key[1:] for row_key, _ in loaded_rows]
        self._key_filter.note(paths)
        with self._lock:
            self._values.fill(paths, [row[1 + row[0] :] for _, row in loaded_rows])
        self._key_filter.upto = paths[-1] if len(paths) == count else EVERYTHING
        # Carry over the end of the last run, so that the bucket that it split is complete in this one.
        consecutive_rows = [*self._carried_rows, *loaded_rows]
        self._carried_rows = [] if self.is_warm else consecutive_rows[-BUCKET_KEYS_MAX - 1 : -1]
        self._trie.preload(
            [row_key[1:] for row_key, _ in consecutive_rows],
            [row[1 + row[0] :] for _, row in consecutive_rows],
        )

    def _values_at(self, keys: Sequence[bytes], height: int, snapshot: KeyValueReader) -> list[bytes | None]:
        unresolved_keys = {KEY_TAG.digest_of(key): key for key in keys}
        values_by_key: dict[bytes, bytes | None] = {}
        for later_height in range(height + 1, last_height(snapshot) + 1):
            if not unresolved_keys:
                break
            overwritten_values = self._undo_of(later_height, snapshot).values
            for path in [path for path in unresolved_keys if path in overwritten_values]:
                values_by_key[unresolved_keys.pop(path)] = overwritten_values[path]
        for path, key in unresolved_keys.items():
            values_by_key[key] = _value_in(get_without_compaction(snapshot, schema.STATE + path), key)
        return [values_by_key[key] for key in keys]

    def _undo_of(self, height: int, snapshot: KeyValueReader) -> Undo:
        return _read_cached(self._undos, height, snapshot, _read_undo)

    def _moves_of(self, height: int, snapshot: KeyValueReader) -> Moves:
        return _read_cached(self._moves, height, snapshot, read_moves)

    def _sorted_changes(self, changes: Sequence[Change]) -> SortedChanges:
        cached_changes = self._sorted_cache
        if cached_changes is None or cached_changes[0] is not changes:
            cached_changes = self._sorted_cache = changes, sort_changes(changes)
        return cached_changes[1]


class StateAt:
    """A `ledger.state.StateReader` for the state after one height. It is valid until that height is pruned."""

    __slots__ = ("_state", "height")

    def __init__(self, state: StateStore, height: int) -> None:
        self._state = state
        self.height = height

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None. Raises Refused `chain.height_pruned` if the height has been pruned."""
        return self.get_all([key])[0]

    def get_all(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of several keys from one store snapshot, which costs more than a key lookup."""
        return self._state.values_at(keys, self.height)


def _read_cached[T](
    cache: dict[int, T], height: int, source: KeyValueReader, read: Callable[[int, KeyValueReader], T]
) -> T:
    """Read a height's immutable data through a small cache."""
    height_data = cache.get(height)
    if height_data is None:
        height_data = read(height, source)
        if len(cache) >= HEIGHTS_CACHED_MAX:
            cache.clear()
        cache[height] = height_data
    return height_data


def _read_undo(height: int, source: KeyValueReader) -> Undo:
    raw = source.get(schema.at_height(schema.UNDO, height))
    if raw is None:
        raise Refused("chain.height_pruned", f"the values before height {height} are no longer kept")
    values = _undo_decoder.decode(raw)
    return Undo(values, sorted(values))


def _value_in(row: bytes | None, key: bytes) -> bytes | None:
    if row is None:
        return None
    if row[1 : 1 + row[0]] != key:
        raise InvariantBroken("a state row is stored under the hash of a different key")
    return row[1 + row[0] :]
