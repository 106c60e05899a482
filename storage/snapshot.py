"""A frozen view of the state after one height, from which snapshots are served to other nodes.

A LevelDB snapshot is free to take but retains overwritten data until it is closed. Only a few are held
(node/sync/snapshot_server.py), and each is closed when its last reader finishes.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from consilium.ledger.errors import Refused
from consilium.ledger.snapshot import (
    PART_ROWS_BYTES,
    PART_ROWS_MAX,
    BranchPart,
    Part,
    RowsPart,
    StateRow,
)
from consilium.ledger.trie_nodes import NodeRef, children_of, node_key
from consilium.ledger.trie_parts import find, pack_prefix, starts_with
from consilium.storage import schema
from consilium.storage.kv import Snapshot
from consilium.storage.trie import TrieAt


class StateSnapshot:
    """A thread-safe state snapshot. Reading it after it is closed raises Refused `snapshot.unknown`."""

    def __init__(self, snapshot: Snapshot, height: int, root: NodeRef | None, nodes: TrieAt) -> None:
        """`root` and `nodes` must describe the trie at this height, and come from the same store snapshot."""
        self.height = height
        self._snapshot = snapshot
        self._lock = threading.Lock()
        self._reader_count = 0
        self._closed = False
        self._root = root
        self._nodes = nodes

    def part(self, prefix: bytes) -> Part | None:
        """Return the rows under a prefix if they fit in one part, otherwise its branch, or None if it is empty.

        Raises Refused `snapshot.unknown` once the snapshot is closed.
        """
        with self._reading():
            if self._root is None:
                return None if prefix else RowsPart([])
            node_ref = find(self._nodes, self._root, prefix)
            if node_ref is None:
                return None
            rows = self._rows(prefix, is_bucket=not node_ref.branch)
            if rows is not None:
                return RowsPart(rows)
            children = children_of(self._nodes.branch(node_key(len(prefix), pack_prefix(prefix))))
            bitmap = sum(1 << slot for slot, _ in children)
            return BranchPart(bitmap, b"".join([child.hash for _, child in children]))

    def close(self) -> None:
        """Release the snapshot once no reader is using it."""
        with self._lock:
            self._closed = True
            if self._reader_count:
                return
        self._snapshot.close()

    def _rows(self, prefix: bytes, *, is_bucket: bool) -> list[StateRow] | None:
        """Return the rows under a prefix, or None if they exceed a part's limits.

        A bucket (`is_bucket`) is always returned.
        """
        start_key = schema.STATE + pack_prefix(prefix)
        state_rows: list[StateRow] = []
        size_bytes = 0
        for key, row in self._snapshot.iterate(start_key[: 1 + len(prefix) // 2], start=start_key):
            if not starts_with(key[1:], prefix):
                break
            size_bytes += len(row)
            if not is_bucket and (len(state_rows) == PART_ROWS_MAX or size_bytes > PART_ROWS_BYTES):
                return None
            state_rows.append(StateRow(*schema.state_of(row)))
        return state_rows

    @contextmanager
    def _reading(self) -> Iterator[None]:
        with self._lock:
            if self._closed:
                raise Refused("snapshot.unknown", f"the snapshot of height {self.height} was released")
            self._reader_count += 1
        try:
            yield
        finally:
            self._leave()

    def _leave(self) -> None:
        with self._lock:
            self._reader_count -= 1
            is_last_reader = self._closed and not self._reader_count
        if is_last_reader:
            self._snapshot.close()
