"""The second local network, for demos that link two networks."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from consilium.client.session import Session
from consilium.contracts.network.key_switch import SPACING_MS
from consilium.testkit.cluster import validators
from consilium.testkit.local_cluster import LocalCluster


class LocalSecondNetwork:
    """Implements `appkit.demo_output.SecondNetwork`. `first_cluster` is the demo's other cluster."""

    def __init__(self, cluster: LocalCluster, first_cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._first_cluster = first_cluster
        self.sessions: Sequence[Session] = [cluster.session(index) for index in range(cluster.size)]
        for session in self.sessions[1:]:
            session.rpc.share_writes(self.sessions[0].rpc)

    async def replace_validator(self, place: int) -> None:
        """Replace one validator's key.

        Afterwards both networks' clocks advance past the required waiting time, so that another key can be replaced.
        """
        await validators.replace_validator(self._cluster.nodes[place], self.sessions[place])
        await self._cluster.commit(place)
        await self._cluster.wait_level()
        await asyncio.gather(
            *(
                cluster.pass_time(seconds=SPACING_MS / 1_000)
                for cluster in (self._first_cluster, self._cluster)
            )
        )

    async def fork(self) -> tuple[bytes, bytes]:
        """Simulate a fork: return two receipts with conflicting signed block headers of the same height."""
        return await validators.conflicting_receipts(self._cluster.nodes, self.sessions[0])
