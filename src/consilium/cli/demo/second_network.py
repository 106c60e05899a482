"""The second local network of a demo that links two."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from consilium.client.session import Session
from consilium.contracts.network.key_switch import SPACING_MS
from consilium.testkit.cluster import validators
from consilium.testkit.local_cluster import LocalCluster


class LocalSecondNetwork:
    """Implements `appkit.demo_output.SecondNetwork`. `first` is the demo's other cluster."""

    def __init__(self, cluster: LocalCluster, first: LocalCluster) -> None:
        self._cluster = cluster
        self._first = first
        self.sessions: Sequence[Session] = [cluster.session(place) for place in range(cluster.size)]
        for one in self.sessions[1:]:
            one.rpc.share_writes(self.sessions[0].rpc)

    async def replace_validator(self, place: int) -> None:
        """Replace one validator's key, and move both networks' clocks past the pause before the next replacement."""
        await validators.replace_validator(self._cluster.nodes[place], self.sessions[place])
        await self._cluster.commit(place)
        await self._cluster.wait_level()
        await asyncio.gather(
            *(one.pass_time(seconds=SPACING_MS / 1_000) for one in (self._first, self._cluster))
        )

    async def fork(self) -> tuple[bytes, bytes]:
        """Return two receipts with different signed headers of the same height."""
        return await validators.conflicting_receipts(self._cluster.nodes, self.sessions[0])
