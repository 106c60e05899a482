"""Convert durations that the user types, such as `30d`, to times counted from block time.

Expiry on the ledger is measured in block time. If the local clock is wrong, `30d` could produce a consent that ends
today or never starts. The same can happen if the chain has stalled or once followed wrong clocks. A duration is
therefore counted from the latest block, and is rejected unless that block's time agrees with a quorum's clocks. An
explicit date does not depend on any clock.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from consilium.appkit.cli.inputs import FromNow, when
from consilium.client.session import Session
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

APART_MS_MAX: Final = 60_000
"""The largest accepted difference between block time and the clocks.

An idle network makes a block every 30 seconds.
"""
WAIT_S: Final = 10.0
"""How long to wait for the first block of a network that has just started."""
LOOK_S: Final = 0.25


class _Times(NamedTuple):
    block_ms: int
    clock_ms: int


async def resolve_durations(session: Session, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a command's options with each typed duration converted to a time counted from block time.

    Raises:
        Refused: `clock.apart` if block time and the validators' clocks disagree.
    """
    typed = {name: one for name, one in given.items() if isinstance(one, FromNow)}
    if not typed:
        return dict(given)
    times = await _agreed(session, *typed.values())
    return {**given, **{name: times.block_ms + one.duration_ms for name, one in typed.items()}}


async def quorum_clock_time(session: Session) -> int:
    """Return the quorum's wall-clock time, for deadlines that people compare with their own clocks.

    Raises:
        Refused: `clock.apart` if block time disagrees with it.
    """
    return (await _agreed(session)).clock_ms


async def _agreed(session: Session, *typed: FromNow) -> _Times:
    """Return block time and the quorum's clock time once they agree.

    Raises:
        Refused: `clock.apart`, with an explicit time to use in place of each duration in `typed`.
    """
    times = await Retry(first_s=LOOK_S, within_s=WAIT_S).poll(
        lambda: _times(session), lambda times: times.clock_ms - times.block_ms <= APART_MS_MAX
    )
    if abs(times.clock_ms - times.block_ms) <= APART_MS_MAX:
        return times
    instead = [f"instead of {one.text}, enter {_exact(_instead(one, times))}" for one in typed]
    apart = f"block time is {when(times.block_ms)}, but the validators' clocks show {when(times.clock_ms)}"
    raise Refused("clock.apart", "; ".join([apart, *instead]))


def _instead(typed: FromNow, times: _Times) -> int:
    """Return the explicit time to suggest in place of a duration.

    A time before block time has already expired, so the suggestion is at least one minute after block time.
    """
    return max(times.clock_ms + typed.duration_ms, times.block_ms + APART_MS_MAX)


async def _times(session: Session) -> _Times:
    """Return block time and the quorum's clock time.

    If the node reports no clock time (it runs the first release, or cannot reach a quorum), block time is used for
    both.
    """
    said = await session.rpc.status()
    block_ms, clock = int(said["tip_time_ms"]), said.get("clock") or {}
    return _Times(block_ms, int(clock["time_ms"]) if clock.get("quorum") else block_ms)


def _exact(time_ms: int) -> str:
    """Format a time in the ISO 8601 form that commands accept."""
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
