"""Count what depends on an institution. The scan can outlast an RPC call, so callers poll for its result."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from consilium.client.rpc.dependencies import Dependencies
from consilium.client.rpc.durability import ANCHORED, RECORDS_PER_CALL_MAX
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.durability import Durability
from consilium.node.custody.holders import HolderLookup
from consilium.node.custody.resharing.dependents import dependents
from consilium.runtime.threads import in_vault_thread
from consilium.storage.chain import ChainStore
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.port import EnvelopeStore, is_intact

WAIT_S: Final = 2.0
"""How long one call waits for a scan."""
RESULT_TTL_S: Final = 10.0
"""A result that no caller collects is dropped after this time, so that a later caller gets fresh counts."""
SCANS_MAX: Final = 4


class DependencyScans:
    """Runs at most one scan for each institution. `institution` is the node's own, or None."""

    def __init__(
        self,
        institution: bytes | None,
        chain: ChainStore,
        validators: Callable[[], ValidatorSet],
        index: AnchorIndex,
        vault: EnvelopeStore,
        durability: Durability,
    ) -> None:
        self._institution = institution
        self._chain = chain
        self._validators = validators
        self._index = index
        self._vault = vault
        self._durability = durability
        self._scans: dict[bytes, asyncio.Task[Dependencies]] = {}

    async def run(self) -> None:
        """Wait until cancelled, and then stop the scans before the stores are closed."""
        try:
            await asyncio.Event().wait()
        finally:
            for scan in self._scans.values():
                scan.cancel()

    async def poll(self, institution: bytes) -> Dependencies | None:
        """Start or join a scan, and return its result if it ends within WAIT_S. Raises Refused `rpc.busy`."""
        scan = self._scans.get(institution)
        if scan is None:
            if len(self._scans) >= SCANS_MAX:
                raise Refused("rpc.busy", f"{SCANS_MAX} scans for dependencies are running")
            scan = self._scans[institution] = asyncio.create_task(self._scan(institution))
            scan.add_done_callback(
                lambda finished_scan: finished_scan.get_loop().call_later(
                    RESULT_TTL_S, self._forget, institution, finished_scan
                )
            )
        await asyncio.wait([scan], timeout=WAIT_S)
        if not scan.done():
            return None
        self._forget(institution, scan)
        return scan.result()

    def _forget(self, institution: bytes, scan: asyncio.Task[Dependencies]) -> None:
        if self._scans.get(institution) is scan:
            del self._scans[institution]

    async def _scan(self, institution: bytes) -> Dependencies:
        dependent_counts = await dependents(self._chain, institution, self._validators())
        has_moved = institution == self._institution and not dependent_counts.epochs
        return Dependencies(*dependent_counts, await self._count_unfetched() if has_moved else None)

    async def _count_unfetched(self) -> int:
        """Return how many of this node's envelopes are not durable yet, and are missing on one of their custodians."""
        unfetched_count, cursor = 0, b""
        while page := await asyncio.to_thread(self._index.anchored, cursor, RECORDS_PER_CALL_MAX):
            cursor = page[-1][0]
            custodian_counts = await in_vault_thread(self._custodian_counts, page)
            durabilities = await self._durability.of(list(custodian_counts)) if custodian_counts else []
            under_replicated_ids = {
                durability.record
                for durability in durabilities
                if durability.status == ANCHORED and durability.holders < custodian_counts[durability.record]
            }
            # The custodians can never fetch an envelope that is damaged here.
            unfetched_count += await in_vault_thread(
                self._count_intact,
                [digest for digest, record_id in page if record_id in under_replicated_ids],
            )
        return unfetched_count

    def _count_intact(self, digests: list[bytes]) -> int:
        return sum(is_intact(self._vault, digest) for digest in digests)

    def _custodian_counts(self, page: list[tuple[bytes, bytes]]) -> dict[bytes, int]:
        """Return the number of custodians of each record in the page whose envelope this node holds."""
        lookup = HolderLookup(self._chain.state)
        held_records = (
            (record_id, lookup.of(record_id)) for digest, record_id in page if self._vault.has(digest)
        )
        return {
            record_id: len(holders.placement.custodians)
            for record_id, holders in held_records
            if holders is not None
        }
