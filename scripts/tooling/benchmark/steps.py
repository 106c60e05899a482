"""`scripts/bench steps`: measure a node's CPU time for each stage of transaction processing.

The benchmark runs the product's own code in one thread, with a real store and no network. CPU time hardly depends
on other load, so runs are comparable. The result also has lower bounds that no implementation can avoid.
"""

from __future__ import annotations

import argparse
import hashlib
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from nacl import bindings

from consilium.ledger.batch import verify_batch
from consilium.ledger.execution import Outcome
from consilium.ledger.transaction import verify_transaction
from consilium.storage.chain import ChainStore, Tip
from consilium.storage.kv import KeyValue, Write
from consilium.storage.trie import PreparedTrie
from scripts.tooling.benchmark.chains import LoneChain
from scripts.tooling.benchmark.report import option_values

BATCH: Final = 256
WARM_BLOCKS: Final = 3
EXECUTE: Final = "execute"
TRIE: Final = "trie"
ROWS: Final = "rows of the height"
WRITE: Final = "LevelDB write"
COMMIT_THREAD: Final = (EXECUTE, TRIE, ROWS, WRITE)
CHECKS_PER_BLOCK: Final = 100


class Metered:
    """A key-value store wrapper that measures the CPU time and bytes of writes, and delegates all other calls."""

    def __init__(self, store: KeyValue) -> None:
        self._wrapped = store
        self.cpu_s = 0.0
        self.bytes = 0
        self.rows = 0
        self.last_writes: Sequence[Write] = ()

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        started_s = time.thread_time()
        self._wrapped.write(writes, sync=sync)
        self.cpu_s += time.thread_time() - started_s
        self.last_writes = writes

    def count(self) -> None:
        """Count the rows of the last write."""
        self.rows += len(self.last_writes)
        self.bytes += sum(
            len(key) + (len(value) if value is not None else 0) for key, value in self.last_writes
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped, name)


class MeteredStore:
    """A chain store wrapper that meters its two expensive methods as stages."""

    def __init__(self, store: ChainStore, meter: Meter) -> None:
        self._wrapped = store
        self._meter = meter

    def prepare(self, outcome: Outcome) -> PreparedTrie:
        with self._meter.step(TRIE):
            return self._wrapped.prepare(outcome)

    def commit(self, *parts: Any) -> Tip:
        with self._meter.step(ROWS):
            return self._wrapped.commit(*parts)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped, name)


class Meter:
    """Records the CPU seconds of each processing stage, block by block."""

    def __init__(self) -> None:
        self.blocks: list[dict[str, float]] = []

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Attribute the CPU time of the enclosed code to this stage of the current block."""
        started_s = time.thread_time()
        try:
            yield
        finally:
            block_cpu_s = self.blocks[-1]
            block_cpu_s[name] = block_cpu_s.get(name, 0.0) + time.thread_time() - started_s


def run(options: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    with tempfile.TemporaryDirectory(prefix="consilium-") as folder:
        chain = LoneChain(Path(folder) / "chain", Metered)
        progress("filling the chain")
        chain.enrol_patients(options.patients)
        for _ in range(options.fill // options.transactions):
            chain.decide(
                [chain.anchoring(index, options.operations) for index in range(options.transactions)]
            )
        return _measure_stages(chain, options, progress)


def _measure_stages(
    chain: LoneChain, options: argparse.Namespace, progress: Callable[[str], None]
) -> dict[str, Any]:
    meter = Meter()
    kv: Metered = chain.store._store  # type: ignore[assignment]
    per_block_count, process_s, commit_to_verify_ratios = options.transactions, 0.0, list[float]()
    for number in range(WARM_BLOCKS + options.blocks):
        if number == WARM_BLOCKS:
            meter, process_s = Meter(), time.process_time()
            kv.bytes = kv.rows = 0
        meter.blocks.append({})
        kv.cpu_s = 0.0
        with meter.step("sign (client)"):
            transactions = [chain.anchoring(index, options.operations) for index in range(per_block_count)]
        raw_transactions = [transaction.raw for transaction in transactions]
        _process_block(chain, meter, raw_transactions)
        meter.blocks[-1][WRITE] = kv.cpu_s
        meter.blocks[-1][ROWS] -= kv.cpu_s
        kv.count()
        # The machine's speed varies, so each block is compared with verifications that directly follow it.
        commit_us = sum(meter.blocks[-1][name] for name in COMMIT_THREAD) / per_block_count * 1e6
        commit_to_verify_ratios.append(commit_us / _check_us(CHECKS_PER_BLOCK))
    process_s = time.process_time() - process_s
    median_us = {
        name: statistics.median(block_cpu_s[name] for block_cpu_s in meter.blocks) / per_block_count * 1e6
        for name in meter.blocks[0]
    }
    minimum_us = {
        name: min(block_cpu_s[name] for block_cpu_s in meter.blocks) / per_block_count * 1e6
        for name in meter.blocks[0]
    }
    total_count = per_block_count * options.blocks
    return {
        "options": option_values(options),
        "median": {
            "steps_us": median_us,
            "node_us": sum(stage_us for name, stage_us in median_us.items() if name not in NOT_AT_EVERY_NODE),
            "commit_thread_checks": statistics.median(commit_to_verify_ratios[WARM_BLOCKS:]),
            "least_us": minimum_us,
            "node_least_us": sum(
                stage_us for name, stage_us in minimum_us.items() if name not in NOT_AT_EVERY_NODE
            ),
            "process_us": process_s / total_count * 1e6,
            "floors_us": _floors(raw_transactions[0]),
            "store_bytes": kv.bytes / total_count,
            "store_rows": kv.rows / total_count,
            "transaction_bytes": len(raw_transactions[0]),
        },
    }


NOT_AT_EVERY_NODE: Final = ("sign (client)", "seal the batch (author)")


def _process_block(chain: LoneChain, meter: Meter, raw_transactions: list[bytes]) -> None:
    """Run one block's transactions through every stage, from the client's bytes to the disk write."""
    with meter.step("verify"):
        verified_transactions = [verify_transaction(raw, chain.chain_id) for raw in raw_transactions]
    with meter.step("seal the batch (author)"):
        batches = [
            chain.seal(verified_transactions[offset : offset + BATCH])
            for offset in range(0, len(verified_transactions), BATCH)
        ]
    with meter.step("open the batch"):
        verified_by_raw = {transaction.raw: transaction for transaction in verified_transactions}
        batches = [verify_batch(batch.raw, chain.chain_id, verified_by_raw) for batch in batches]
    block, certificate = chain.block(batches)
    store = MeteredStore(chain.store, meter)
    executor = chain.executor
    executor.store = store  # type: ignore[assignment]
    with meter.step(EXECUTE):
        executor.commit(block, certificate, batches)
    executor.store = chain.store
    meter.blocks[-1][EXECUTE] -= meter.blocks[-1][TRIE] + meter.blocks[-1][ROWS]


def _floors(raw: bytes) -> dict[str, float]:
    """Measure the CPU time of signature verification and hashing, which is the lower bound for processing a transaction
    on this machine.
    """
    return {
        "one check of a signature": _check_us(2_000),
        "SHA-256 of the transaction": _mean_cpu_us(lambda: hashlib.sha256(raw).digest(), 20_000),
        "SHA-256 of 64 bytes": _mean_cpu_us(lambda: hashlib.sha256(raw[:64]).digest(), 20_000),
    }


def _check_us(count: int) -> float:
    """Return the mean CPU time of a verification by libsodium."""
    key, secret = bindings.crypto_sign_seed_keypair(bytes(32))
    signed_message = bindings.crypto_sign(bytes(32), secret)
    return _mean_cpu_us(lambda: bindings.crypto_sign_open(signed_message, key), count)


def _mean_cpu_us(action: Callable[[], object], count: int) -> float:
    started_s = time.thread_time()
    for _ in range(count):
        action()
    return (time.thread_time() - started_s) / count * 1e6
