"""Report if block time is ahead of the clock. This happens after most validators' clocks have run fast."""

from __future__ import annotations

from typing import Any, Final

AHEAD_MS_MAX: Final = 60_000
"""How far block time may be ahead of this node's clock. Beyond this, commands reject durations that are measured from
block time.
"""


def block_time_status(tip_ms: int, now_ms: int) -> dict[str, Any]:
    """Return the `block_time` section of `NodeApi.status`."""
    ahead_ms = max(0, tip_ms - now_ms)
    warning = (
        f"block time is {ahead_ms // 1000} s ahead of the clock, and stands still until the clock reaches it"
    )
    return {"ahead_ms": ahead_ms, "warning": warning if ahead_ms > AHEAD_MS_MAX else ""}
