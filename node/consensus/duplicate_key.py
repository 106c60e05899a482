"""Detect another running node that uses this node's key.

Peers keep one connection per key and channel. Two nodes with the same key either keep displacing each other, or one
is repeatedly rejected as already connected. An unreliable network causes neither for long.
"""

from __future__ import annotations

from collections import deque
from typing import Final

import structlog

WITHIN_LOOKS: Final = 20
PER_PEER_MIN: Final = 10
"""The number of displacements per peer, within WITHIN_LOOKS seconds, that indicates a duplicate.

A network failure causes about 6, and a duplicate node 20 or more.
"""
TOLD: Final = (
    "peers are connected to another node with this node's key. Stop one of the two permanently. `consilium "
    "doctor` finds the other node if it runs on this machine"
)

_log = structlog.get_logger("consilium.node")


class DuplicateKeyWatch:
    """Detects a duplicate node. `told` holds the warning, and is empty if there is none."""

    def __init__(self) -> None:
        self._counts: deque[int] = deque(maxlen=WITHIN_LOOKS)
        self.told = ""

    def look(self, displaced: int, peers: int) -> None:
        """Check for a duplicate. Call this about once a second with `Mesh.displaced` and the number of peers."""
        self._counts.append(displaced)
        is_doubled = peers > 0 and displaced - self._counts[0] >= PER_PEER_MIN * peers
        if is_doubled and not self.told:
            _log.error("key.doubled", reason=TOLD)
        self.told = TOLD if is_doubled else ""
