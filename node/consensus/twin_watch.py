"""Notices that another running node has this node's key.

Other nodes keep one connection for each key and lane. Of two nodes with one key, either both take it from each other,
again and again, or one is told each time that it is connected already. A bad line does neither for long.
"""

from __future__ import annotations

from collections import deque
from typing import Final

import structlog

WITHIN_LOOKS: Final = 20
PER_PEER_MIN: Final = 10
"""So often for each peer within these looks, of a second each. A line that fails gives 6 or so, until the peers have
noticed; a twin 20 or more."""
TOLD: Final = (
    "other nodes are connected to another node with this node's key: stop one of the two for good. `consilium doctor` "
    "finds it where it runs on this machine"
)

_log = structlog.get_logger("consilium.node")


class TwinWatch:
    """`told` is what to say of it; empty where nothing points to a twin."""

    def __init__(self) -> None:
        self._counts: deque[int] = deque(maxlen=WITHIN_LOOKS)
        self.told = ""

    def look(self, displaced: int, peers: int) -> None:
        """To be called about once a second, with `Mesh.displaced` and the number of peers."""
        self._counts.append(displaced)
        is_doubled = peers > 0 and displaced - self._counts[0] >= PER_PEER_MIN * peers
        if is_doubled and not self.told:
            _log.error("key.doubled", reason=TOLD)
        self.told = TOLD if is_doubled else ""
