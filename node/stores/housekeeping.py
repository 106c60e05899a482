"""Background storage maintenance: warm the state cache, index old events, prune, measure disk usage, and scrub.

The work runs in threads in small steps, so it never delays a commit for long. A flipped bit is detected only when
its row is read, so the scrub repeatedly rereads the whole chain store. Corruption halts the node.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import structlog

from consilium.ledger.errors import Refused
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS
from consilium.node.stores.event_indexing import catch_up_writes
from consilium.node.stores.space import CompactionSettings, check_disk_space
from consilium.runtime.clock import monotonic_s
from consilium.runtime.periodic import until_next_round_s
from consilium.runtime.threads import Bulkhead, in_thread
from consilium.storage import schema
from consilium.storage.chain import ChainStore
from consilium.storage.kv import KeyValue

PAUSE_S: Final = 5.0
INDEX_PAUSE_S: Final = 0.005
"""The pause between two steps of indexing old events, which leaves the interpreter to consensus."""
MEASURE_TIMEOUT_S: Final = 60.0
SCRUB_BYTES: Final = 8 * 1024 * 1024
"""The bytes scrubbed per round. A hundred gigabytes take about a day."""
SCRUB_ROWS: Final = 20_000
SCRUB_PASS_S_MIN: Final = 600.0
"""The shortest time between the starts of two passes, so that an idle node does not keep rereading a small store."""

_log = structlog.get_logger("consilium.housekeeping")


class Housekeeper:
    """Runs storage maintenance. `usage` holds the last disk usage measurement for the status."""

    def __init__(
        self,
        chain: ChainStore,
        store: KeyValue,
        data_dir: Path,
        keep_blocks: int,
        vault_failure: Callable[[], str] = lambda: "",
        write_buffer_bytes: int = 0,
    ) -> None:
        self._chain = chain
        self._store = store
        self._data_dir = data_dir
        self._keep_blocks = keep_blocks
        self._vault_failure = vault_failure
        self._write_buffer_bytes = write_buffer_bytes
        self._next_scrub_key = b""
        self._next_pass_s = float("-inf")
        self._measure_pool = Bulkhead("disk", "rpc.timeout", timeout_s=MEASURE_TIMEOUT_S, waiting_max=1)
        self.usage: Mapping[str, Any] = {}

    async def run(self) -> None:
        """Run until cancelled. Raises InvariantBroken if the disk fails."""
        while True:
            if self._keep_blocks:
                await self._prune()
            # A failed measurement (too many open files, no permission, a hung disk) only loses the figures.
            try:
                self._warn(
                    await self._measure_pool.run(
                        measure,
                        self._chain,
                        self._store,
                        self._data_dir,
                        self._keep_blocks,
                        self._write_buffer_bytes,
                    )
                )
            except Refused as refusal:
                self.usage = {**self.usage, "error": f"not measured: {refusal.detail}"}
            except OSError as error:
                self.usage = {**self.usage, "error": f"not measured: {error}"}
            await self._scrub_if_due()
            await self._rest()

    async def _scrub_if_due(self) -> None:
        if not self._next_scrub_key:
            if monotonic_s() < self._next_pass_s:
                return
            self._next_pass_s = monotonic_s() + SCRUB_PASS_S_MIN
        await asyncio.to_thread(self._scrub)

    async def _rest(self) -> None:
        """Wait until the next round, using the time after startup to warm the state cache and index old events."""
        loop = asyncio.get_running_loop()
        until_s = loop.time() + until_next_round_s(PAUSE_S)
        while not self._chain.is_warm and loop.time() < until_s:
            await in_thread(self._chain.warm)
        while loop.time() < until_s:
            if not await asyncio.to_thread(self._chain.index_kinds, catch_up_writes):
                break
            await asyncio.sleep(INDEX_PAUSE_S)
        await asyncio.sleep(max(0.0, until_s - loop.time()))

    def _warn(self, usage: dict[str, Any]) -> None:
        """Store the usage, and log a new disk or vault warning once."""
        if failure := self._vault_failure():
            usage["warning"] = f"{failure}; start the node again once that is fixed"
        if usage["warning"] and not self.usage.get("warning"):
            _log.warning("disk.warning", reason=usage["warning"])
        self.usage = usage

    def _scrub(self) -> None:
        """Read some rows in order, starting where the last round ended. Every read verifies its checksum."""
        scrubbed_bytes = 0
        for key, value in self._store.iterate(b"", start=self._next_scrub_key or None, limit=SCRUB_ROWS):
            scrubbed_bytes += len(key) + len(value)
            self._next_scrub_key = key + b"\x00"
            if scrubbed_bytes > SCRUB_BYTES:
                return
        if scrubbed_bytes == 0:
            self._next_scrub_key = b""

    async def _prune(self) -> None:
        pruned_heights = 0
        while count := await asyncio.to_thread(self._chain.prune, self._keep_blocks):
            pruned_heights += count
        if pruned_heights:
            _log.info("chain.pruned", heights=pruned_heights, lowest=self._chain.lowest_whole)


def measure(
    chain: ChainStore, store: KeyValue, data_dir: Path, keep_blocks: int, write_buffer_bytes: int = 0
) -> dict[str, Any]:
    """Measure disk usage. The `chain` breakdown by kind is approximate: it excludes LevelDB's write-ahead log."""
    compaction = CompactionSettings(data_dir / CHAIN_FOLDER, write_buffer_bytes)
    space = check_disk_space([data_dir, *(data_dir / name for name in FOLDERS)], compaction)
    return {
        "chain": {
            kind: sum(store.size_bytes(prefix) for prefix in prefixes)
            for kind, prefixes in schema.CHAIN_KINDS.items()
        },
        "folders": {name: folder_bytes(data_dir / name) for name in FOLDERS},
        "free": space.free_bytes,
        "warning": space.warning,
        "keep_blocks": keep_blocks,
        "lowest_height": chain.lowest_whole,
        "warm": chain.is_warm,
    }


def folder_bytes(folder: Path) -> int:
    """Return the total size of a folder's files, ignoring any that are deleted during the count."""
    total_bytes = 0
    with os.scandir(folder) as entries:
        for entry in entries:
            try:
                total_bytes += entry.stat(follow_symlinks=False).st_size
            except FileNotFoundError:
                continue
    return total_bytes
