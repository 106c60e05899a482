"""Measure the cost of changing a state key as the state grows: trie updates, LevelDB writes and bytes written.

Run it with `scripts/bench state --json`. It applies blocks of `--changes` changed keys to a LevelDB state of `--keys`
keys, in the node's own steps: `prepare`, `writes`, one synced write, and `committed`. It reports wall time and this
thread's CPU time, which other work on the machine does not affect. It also times SHA-256 of 300 bytes, because updating
a trie is mostly hashing.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.ledger.state import Change
from consilium.storage.bucket_ring import BucketRing
from consilium.storage.leveldb import LevelKV
from consilium.storage.state import StateStore

KEYS: Final = (10_000, 100_000, 1_000_000)
CHANGES: Final = 2_000
BLOCKS: Final = 60
BUILD_CHANGES: Final = 20_000
KEY_BYTES: Final = 33
VALUE_BYTES: Final = 120
NEW_SHARE: Final = 0.25
"""The fraction of a block's changes that add new keys."""
HASHED_BYTES: Final = 300
PROOFS: Final = 200


@dataclass
class Costs:
    """The cost of one block: CPU seconds, elapsed seconds and bytes passed to LevelDB."""

    trie_s: list[float]
    rows_s: list[float]
    write_s: list[float]
    wall_s: list[float]
    bytes: list[int]


def sha256_us(rounds: int = 20_000) -> float:
    """Measure the microseconds that SHA-256 takes for HASHED_BYTES on this machine."""
    message = bytes(HASHED_BYTES)
    started_s = time.thread_time()
    for _ in range(rounds):
        hashlib.sha256(message).digest()
    return (time.thread_time() - started_s) / rounds * 1e6


class Bench:
    """A state store on disk that the benchmark grows and measures."""

    def __init__(self, folder: Path, seed: int) -> None:
        self._kv = LevelKV(folder, create=True)
        self._ring = BucketRing(folder)
        self._state = StateStore(self._kv, ring=self._ring)
        self._rng = random.Random(seed)
        self._height = 0
        self.keys = 0

    def close(self) -> None:
        """Close the store."""
        self._ring.close()
        self._kv.close()

    def grow(self, key_count: int) -> None:
        """Add new keys until the state has the requested size."""
        while self.keys < key_count:
            self._apply(
                [self._new_key_change() for _ in range(min(BUILD_CHANGES, key_count - self.keys))], None
            )

    def measure(self, block_count: int, changes_per_block: int) -> Costs:
        """Measure blocks like those of a busy network, which add some keys and mostly update existing ones."""
        costs = Costs([], [], [], [], [])
        for _ in range(block_count):
            new_count = int(changes_per_block * NEW_SHARE)
            existing_numbers = self._rng.sample(range(self.keys), changes_per_block - new_count)
            block = [(_key(number), self._rng.randbytes(VALUE_BYTES)) for number in existing_numbers]
            self._apply([*block, *(self._new_key_change() for _ in range(new_count))], costs)
        return costs

    def proof_us(self) -> float:
        """Measure the elapsed microseconds for the proof of a random key."""
        started_s = time.perf_counter()
        for _ in range(PROOFS):
            self._state.prove(_key(self._rng.randrange(self.keys)), self._height)
        return (time.perf_counter() - started_s) / PROOFS * 1e6

    def _new_key_change(self) -> tuple[bytes, bytes]:
        self.keys += 1
        return _key(self.keys - 1), self._rng.randbytes(VALUE_BYTES)

    def _apply(self, block: Sequence[Change], costs: Costs | None) -> None:
        self._height += 1
        for key, value in block:
            if value is not None:
                self._state.get(key)  # contracts have read what they change
        wall_started_s = time.perf_counter()
        started_s = time.thread_time()
        update = self._state.prepare(block)
        prepared_s = time.thread_time()
        writes = self._state.writes(self._height, block, update)
        rows_built_s = time.thread_time()
        self._kv.write(writes, sync=True)
        written_s = time.thread_time()
        self._state.committed(block, update)
        committed_s = time.thread_time()
        if costs is not None:
            costs.trie_s.append(prepared_s - started_s)
            costs.rows_s.append(rows_built_s - prepared_s + committed_s - written_s)
            costs.write_s.append(written_s - rows_built_s)
            costs.wall_s.append(time.perf_counter() - wall_started_s)
            costs.bytes.append(sum(len(key) + len(value or b"") for key, value in writes))


def _key(number: int) -> bytes:
    return b"k" + hashlib.sha256(number.to_bytes(8, "big")).digest()


def run(
    sizes: Sequence[int], block_count: int, changes_per_block: int, folder: Path | None = None
) -> dict[str, Any]:
    """Measure each state size in turn, using one store."""
    figures_by_size = []
    with tempfile.TemporaryDirectory(dir=folder) as folder_name:
        bench = Bench(Path(folder_name) / "state", seed=1)
        try:
            for size in sizes:
                bench.grow(size)
                bench.measure(block_count // 4, changes_per_block)  # Warm the caches.
                figures_by_size.append(
                    _figures(
                        size,
                        changes_per_block,
                        bench.measure(block_count, changes_per_block),
                        bench.proof_us(),
                    )
                )
        finally:
            bench.close()
    return {
        "changes_per_block": changes_per_block,
        "blocks": block_count,
        "value_bytes": VALUE_BYTES,
        "new_share": NEW_SHARE,
        "sizes": figures_by_size,
    }


def _figures(key_count: int, changes_per_block: int, costs: Costs, proof_us: float) -> dict[str, Any]:
    def per_key(values: Sequence[float]) -> float:
        return round(statistics.median(values) / changes_per_block * 1e6, 2)

    hash_us = sha256_us()
    cpu_s = [sum(parts) for parts in zip(costs.trie_s, costs.rows_s, costs.write_s, strict=True)]
    return {
        "keys": key_count,
        "trie_us_per_key": per_key(costs.trie_s),
        "rows_us_per_key": per_key(costs.rows_s),
        "write_us_per_key": per_key(costs.write_s),
        "total_us_per_key": per_key(cpu_s),
        "wall_us_per_key": per_key(costs.wall_s),
        "bytes_per_key": round(statistics.median(costs.bytes) / changes_per_block),
        "proof_us": round(proof_us, 1),
        "sha256_us": round(hash_us, 3),
        "total_in_sha256": round(per_key(cpu_s) / hash_us, 1),
    }


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the state benchmark from the command line, and print its results."""
    parser = argparse.ArgumentParser(prog="scripts/bench state", description=(__doc__ or "").splitlines()[0])
    default_sizes = " ".join(f"{size:,}" for size in KEYS)
    parser.add_argument(
        "--keys",
        type=int,
        nargs="+",
        default=list(KEYS),
        help=f"sizes of the state, growing (default {default_sizes})",
    )
    parser.add_argument(
        "--changes", type=int, default=CHANGES, help=f"keys that a block changes (default {CHANGES:,})"
    )
    parser.add_argument(
        "--blocks", type=int, default=BLOCKS, help=f"blocks measured at each size (default {BLOCKS})"
    )
    parser.add_argument(
        "--folder", type=Path, help="where to put the store (default: the system's temporary folder)"
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    options = parser.parse_args(arguments)
    if min(options.blocks, options.changes) < 1:
        parser.error("--blocks and --changes: at least 1")
    if options.changes > min(options.keys):
        parser.error(
            f"--changes: a state of {min(options.keys):,} keys is too small for {options.changes:,} changes"
        )
    results = run(options.keys, options.blocks, options.changes, options.folder)
    if options.json:
        print(json.dumps(results, indent=2))
    else:
        for figures in results["sizes"]:
            print(", ".join(f"{name} {value}" for name, value in figures.items()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
