"""Detect another running node that uses this node's key.

Peers keep one connection per key and channel. Two nodes with the same key either keep displacing each other, or one
is repeatedly rejected as already connected. An unreliable network causes neither for long.
"""

from __future__ import annotations

from collections import deque
from typing import Final

import structlog

WINDOW_CHECKS: Final = 20
PER_PEER_MIN: Final = 10
"""How often per peer this node's connections must be replaced within WINDOW_CHECKS seconds to indicate that another
node uses its key.

A network failure causes about 6, and a duplicate node 20 or more.
"""
DUPLICATE_WARNING: Final = (
    "peers are connected to another node with this node's key. Stop one of the two permanently. `consilium "
    "doctor` finds the other node if it runs on this machine"
)

_log = structlog.get_logger("consilium.node")


class DuplicateKeyWatch:
    """Detects a duplicate node. `warning` holds the message for the operator, and is empty if there is no duplicate."""

    def __init__(self) -> None:
        self._counts: deque[int] = deque(maxlen=WINDOW_CHECKS)
        self.warning = ""

    def check(self, displaced_count: int, peer_count: int) -> None:
        """Check for a duplicate. Call this about once a second with `Mesh.displaced` and the number of peers."""
        self._counts.append(displaced_count)
        is_duplicated = peer_count > 0 and displaced_count - self._counts[0] >= PER_PEER_MIN * peer_count
        if is_duplicated and not self.warning:
            _log.error("key.doubled", reason=DUPLICATE_WARNING)
        self.warning = DUPLICATE_WARNING if is_duplicated else ""
