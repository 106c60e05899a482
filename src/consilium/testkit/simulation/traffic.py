"""Check that the nodes fall quiet after a fault has healed."""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.node.peers.messages import Kind
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.declarations import QUIET, Violation
from consilium.testkit.simulation.network import Network

WINDOW_S: Final = 0.25
WINDOWS: Final = Retry(attempts=40, first_s=0.01, max_s=0.01)
"""How many windows the nodes may spend on catching up and on repairs."""
IDLE_MESSAGES_MAX: Final = 4
"""The limit for one kind of message on one link in a window. A message that circles all nodes passes 16 times."""


async def require_quiet(network: Network) -> None:
    """Wait for a window in which no link is busy. Raises Violation if none comes."""
    network.needs_traffic_check = False
    sent_counts = network.switch.sent_counts
    async for _ in WINDOWS.schedule():
        sent_counts.clear()
        await asyncio.sleep(WINDOW_S)
        if max(sent_counts.values(), default=0) <= IDLE_MESSAGES_MAX:
            return
    (source, target, kind), count = sent_counts.most_common(1)[0]
    raise Violation(
        QUIET, f"node {source} sent node {target} {count} {Kind(kind).name} messages in {WINDOW_S} s"
    )
