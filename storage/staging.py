"""Build a chain store from a snapshot.

Verified data is written immediately, so a crash causes no refetching. The store is not a valid chain until `finish`
writes its format and tip. State parts are stored with their hashes, so those shared with a later snapshot are
reused. Blocks arrive from the top down, each authenticated by its successor's `parent`, in *runs* that are joined
where they meet.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from consilium.ledger import codec, merkle
from consilium.ledger.block import BLOCK_BYTES_MAX, Block
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import Outcome
from consilium.ledger.merkle import MountainRange
from consilium.ledger.snapshot import Certified, CheckedRows, certificate_below
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.ledger.trie_nodes import BRANCH_HEAD, NodeRef
from consilium.ledger.trie_parts import Node, build, join, pack_prefix, starts_with
from consilium.ledger.trie_proof import EMPTY_STATE_ROOT, key_hash, value_hash
from consilium.storage import schema
from consilium.storage.height import Tip, height_writes
from consilium.storage.kv import KeyValue, Write
from consilium.storage.pruning import lowest_writes

HISTORY_BATCH: Final = 4_096

_runs_decoder = msgspec.msgpack.Decoder(list[tuple[int, int]])


class MissingBlock(NamedTuple):
    """The height and hash of the next block to download while a node syncs from a snapshot."""

    height: int
    hash: bytes


class Progress(NamedTuple):
    """The numbers of state parts, keys and blocks fetched so far."""

    parts: int
    keys: int
    blocks: int


class Staging:
    """A chain store under construction. Use it from one thread at a time."""

    def __init__(self, store: KeyValue, genesis: Block, outcome: Outcome) -> None:
        """Start or resume staging. `outcome` is the result of executing genesis.

        Raises Refused `store.older_format` or `store.newer_format` if another version started it.
        """
        self._store = store
        self._genesis = genesis
        self._outcome = outcome
        if store.get(schema.SYNC_FORMAT) is None:
            store.write([(schema.SYNC_FORMAT, schema.format_bytes(schema.STORE_FORMAT))], sync=True)
        schema.check_format(store, schema.STORE_FORMAT, schema.SYNC_FORMAT)
        raw = store.get(schema.SYNC_RUNS)
        self._runs: list[tuple[int, int]] = [] if raw is None else _runs_decoder.decode(raw)
        rows = [schema.part_of(row) for _, row in store.iterate(schema.SYNC_PART)]
        self._parts = len(rows)
        self._keys = sum(row.keys for row in rows)

    @property
    def progress(self) -> Progress:
        """The numbers of state parts, state keys and blocks that the snapshot sync has downloaded so far."""
        return Progress(self._parts, self._keys, sum(high - low + 1 for low, high in self._runs))

    # ---- the state

    def has_part(self, prefix: bytes, expected_hash: bytes) -> bool:
        """Return whether the subtree at a prefix is already downloaded and has the expected hash."""
        row = self._store.get(schema.SYNC_PART + prefix)
        return row is not None and schema.part_of(row).subtree.hash == expected_hash

    def get(self, key: bytes) -> bytes | None:
        """Return a state value, or None if it is absent or not yet downloaded."""
        row = self._store.get(schema.STATE + key_hash(key))
        return None if row is None else schema.state_of(row)[1]

    def put_branch(self, prefix: bytes, slots: Sequence[int]) -> None:
        """Record a verified branch at a prefix, deleting conflicting parts from an earlier snapshot."""
        part_key = schema.SYNC_PART + prefix
        if self._store.get(part_key) is not None:
            self._delete_part(part_key)
        for slot in range(16):
            if slot not in slots:
                self._clear(prefix + bytes((slot,)))

    def put_rows(self, prefix: bytes, checked_rows: CheckedRows) -> None:
        """Store the verified rows under a prefix."""
        self._clear(prefix)
        writes: list[Write] = [
            (schema.STATE + path, schema.state_row(row.key, row.value))
            for path, row in zip(checked_rows.paths, checked_rows.rows, strict=True)
        ]
        writes += [_branch_row(node) for node in checked_rows.nodes]
        row = schema.PartRow(checked_rows.subtree, len(checked_rows.rows))
        writes.append((schema.SYNC_PART + prefix, schema.part_row(row)))
        self._store.write(writes, sync=False)
        self._parts += 1
        self._keys += row.keys

    def _clear(self, prefix: bytes) -> None:
        for key, _ in list(self._store.iterate(schema.SYNC_PART + prefix)):
            self._delete_part(key)

    def _delete_part(self, key: bytes) -> None:
        """Delete a downloaded part's rows and branches. The subtree is rebuilt to find the keys of its branches."""
        raw = self._store.get(key)
        if raw is None:
            return
        prefix, part = key[1:], schema.part_of(raw)
        pairs = []
        writes: list[Write] = [(key, None)]
        start_key = schema.STATE + pack_prefix(prefix)
        for row_key, row in self._store.iterate(start_key[: 1 + len(prefix) // 2], start=start_key):
            if not starts_with(row_key[1:], prefix):
                break
            pairs.append((row_key[1:], value_hash(schema.state_of(row)[1])))
            writes.append((row_key, None))
        if pairs:
            _, nodes = build(pairs, prefix)
            writes += [(schema.BRANCH + key, None) for key, _ in nodes]
        self._store.write(writes, sync=False)
        self._parts -= 1
        self._keys -= part.keys

    # ---- the blocks

    def wanted_block(self, certified: Certified) -> MissingBlock | None:
        """Return the highest missing block below the certified header, or None if the chain is complete down to
        genesis.

        Raises Refused `snapshot.wrong_chain` if the blocks descend from a different genesis.
        """
        height, expected_hash = certified.height, certified.header.parent
        while height > 0:
            low = next((low for low, high in self._runs if low <= height <= high), None)
            if low is None or self.block(height).hash != expected_hash:
                return MissingBlock(height, expected_hash)
            height, expected_hash = low - 1, self.block(low).header.parent
        if expected_hash != self._genesis.hash:
            raise Refused("snapshot.wrong_chain", "the snapshot's blocks start from a different genesis")
        return None

    def put_run(self, blocks: Sequence[Block]) -> None:
        """Store consecutive verified blocks, in ascending order, that end with the highest missing block."""
        writes: list[Write] = []
        for block in blocks:
            header = block.header
            height_bytes = header.height.to_bytes(8, "big")
            writes += [
                (schema.BLOCK + height_bytes, codec.encode(block)),
                (schema.HEIGHT_OF + block.hash, height_bytes),
            ]
            if header.next_validators_hash != header.validators_hash:
                writes.append((schema.SET_CHANGE + height_bytes, b""))
        low, high = blocks[0].height, blocks[-1].height
        run_above = next((run for run in self._runs if run[0] == high + 1), None)
        other_runs = [run for run in self._runs if run != run_above and not low <= run[0] <= run[1] <= high]
        self._runs = sorted([*other_runs, (low, high if run_above is None else run_above[1])])
        writes.append((schema.SYNC_RUNS, msgspec.msgpack.encode(self._runs)))
        self._store.write(writes, sync=False)

    def block(self, height: int) -> Block:
        """Return a downloaded block, or genesis. Raises InvariantBroken if the block is missing."""
        if height == 0:
            return self._genesis
        raw = self._store.get(schema.at_height(schema.BLOCK, height))
        if raw is None:
            raise InvariantBroken(
                f"block {height} is missing from the store that the snapshot sync is building"
            )
        return codec.decode(raw, Block, BLOCK_BYTES_MAX)

    def contains(self, block_hash: bytes, certified: Certified) -> bool:
        """Return whether a header is the snapshot's certified header or one of its ancestors."""
        is_stored = self._store.get(schema.HEIGHT_OF + block_hash) is not None
        return is_stored or block_hash in (certified.header.hash, self._genesis.hash)

    # --- the replay window --------------------------------------------------------------------------------------------

    def wanted_leaves(self, certified: Certified) -> Iterator[tuple[int, bytes]]:
        """Yield (height, receipts root) for each height in the replay window that lacks receipts, newest first.

        All blocks must already be downloaded.
        """
        next_header = certified.header
        since_ms = self.block(certified.height).header.time_ms - VALIDITY_MAX_MS
        for height in range(certified.height, 0, -1):
            header = self.block(height).header
            if header.time_ms <= since_ms:
                return
            if self._store.get(schema.at_height(schema.SEEN, height)) is None:
                yield height, next_header.receipts_root
            next_header = header

    def put_leaves(self, leaves_per_height: Sequence[tuple[int, Sequence[bytes], Sequence[bytes]]]) -> None:
        """Store the verified receipt leaves and transaction ids of several heights."""
        writes: list[Write] = []
        for height, leaves, transaction_ids in leaves_per_height:
            height_bytes = height.to_bytes(8, "big")
            time_ms = self.block(height).header.time_ms
            writes.append((schema.LEAVES + height_bytes, codec.encode(list(leaves))))
            writes.append(
                (schema.SEEN + height_bytes, time_ms.to_bytes(8, "big") + b"".join(transaction_ids))
            )
            for index, transaction_id in enumerate(transaction_ids):
                writes.append((schema.TRANSACTION + transaction_id, height_bytes + index.to_bytes(4, "big")))
        self._store.write(writes, sync=False)

    # --- finishing ----------------------------------------------------------------------------------------------------

    def finish(self, certified: Certified) -> Tip:
        """Durably complete the chain store, after verifying its contents against the certified header again.

        Raises Refused `snapshot.invalid` if any part is missing.
        """
        if self.wanted_block(certified) is not None or next(self.wanted_leaves(certified), None) is not None:
            raise Refused("snapshot.invalid", "the snapshot is incomplete")
        height, header = certified.height, certified.header
        tip_block = self.block(height)
        writes: list[Write] = []
        root = self._join_parts(writes)
        if (EMPTY_STATE_ROOT if root is None else root.hash) != header.state_root:
            raise Refused("snapshot.invalid", "the snapshot's parts do not match the certified state root")
        genesis_writes, _ = height_writes(self._genesis, [], self._outcome, EMPTY_STATE_ROOT, MountainRange())
        writes = [row for row in genesis_writes if row[0] != schema.TIP] + writes
        history = self._build_history(height)
        if history.root() != header.history_root:
            raise Refused("snapshot.invalid", "the snapshot's blocks do not match the certified history root")
        tip = Tip(
            height=height,
            block_hash=tip_block.hash,
            time_ms=tip_block.header.time_ms,
            state_root=header.state_root,
            receipts_root=header.receipts_root,
            next_validators_hash=header.next_validators_hash,
            history=history,
        )
        writes.append((schema.at_height(schema.ROOT, height), schema.root_row(root)))
        for validators in certified.sets:
            writes.append((schema.VALIDATORS + validators.hash, codec.encode(list(validators.validators))))
        for certificate in (*certified.certificates, certificate_below(certified, tip_block.header)):
            if certificate.height <= height:
                key = schema.at_height(schema.CERTIFICATE, certificate.height)
                writes.append((key, codec.encode(certificate)))
        writes += lowest_writes(height + 1)
        writes.append((schema.BASE, height.to_bytes(8, "big")))
        writes += [(key, None) for key, _ in self._store.iterate(schema.SYNC_PART)]
        writes += [(schema.SYNC_RUNS, None), (schema.SYNC_FORMAT, None)]
        writes += [
            (schema.TIP, codec.encode(tip)),
            (schema.FORMAT, schema.format_bytes(schema.STORE_FORMAT)),
        ]
        self._store.write(writes, sync=True)
        return tip

    def _join_parts(self, writes: list[Write]) -> NodeRef | None:
        """Join the parts into the whole trie, adding the branches above them to `writes`."""
        subtrees_by_prefix: dict[bytes, NodeRef] = {}
        for key, row in self._store.iterate(schema.SYNC_PART):
            subtrees_by_prefix[key[1:]] = schema.part_of(row).subtree
        if not subtrees_by_prefix or (
            b"" in subtrees_by_prefix and subtrees_by_prefix[b""].hash == EMPTY_STATE_ROOT
        ):
            return None
        for depth in range(max(map(len, subtrees_by_prefix)), 0, -1):
            children_by_parent: dict[bytes, list[tuple[int, NodeRef]]] = {}
            for prefix in sorted(prefix for prefix in subtrees_by_prefix if len(prefix) == depth):
                children_by_parent.setdefault(prefix[:-1], []).append(
                    (prefix[-1], subtrees_by_prefix.pop(prefix))
                )
            for prefix, children in children_by_parent.items():
                if prefix in subtrees_by_prefix:
                    raise InvariantBroken("two parts of the state overlap")
                subtrees_by_prefix[prefix], node = join(children, prefix)
                writes.append(_branch_row(node))
        return subtrees_by_prefix[b""]

    def _build_history(self, height: int) -> MountainRange:
        """Build and store the Merkle mountain range over all headers up to `height`."""
        history = MountainRange()
        writes: list[Write] = []
        for header_height in range(height + 1):
            history, completed_nodes = history.grow(merkle.leaf_hash(self.block(header_height).hash))
            writes += [(schema.history_key(position), node) for position, node in completed_nodes]
            if len(writes) >= HISTORY_BATCH:
                self._store.write(writes, sync=False)
                writes = []
        self._store.write(writes, sync=False)
        return history


def _branch_row(node: Node) -> Write:
    position, branch = node
    return schema.BRANCH + position, branch[len(BRANCH_HEAD) :]
