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
POLL_INTERVAL_S: Final = 0.25


class _NetworkTimes(NamedTuple):
    block_ms: int
    clock_ms: int


async def resolve_durations(session: Session, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return a command's options with each typed duration converted to a time counted from block time.

    Raises:
        Refused: `clock.apart` if block time and the validators' clocks disagree.
    """
    durations = {
        name: option_value for name, option_value in options.items() if isinstance(option_value, FromNow)
    }
    if not durations:
        return dict(options)
    times = await _wait_for_agreement(session, *durations.values())
    return {
        **options,
        **{name: times.block_ms + duration.duration_ms for name, duration in durations.items()},
    }


async def quorum_clock_time(session: Session) -> int:
    """Return the quorum's wall-clock time, for deadlines that people compare with their own clocks.

    Raises:
        Refused: `clock.apart` if block time disagrees with it.
    """
    return (await _wait_for_agreement(session)).clock_ms


async def _wait_for_agreement(session: Session, *durations: FromNow) -> _NetworkTimes:
    """Return block time and the quorum's clock time once they agree.

    Raises:
        Refused: `clock.apart`, with an explicit time to use in place of each duration in `durations`.
    """
    times = await Retry(first_s=POLL_INTERVAL_S, within_s=WAIT_S).poll(
        lambda: _times(session), lambda times: times.clock_ms - times.block_ms <= APART_MS_MAX
    )
    if abs(times.clock_ms - times.block_ms) <= APART_MS_MAX:
        return times
    suggestions = [
        f"instead of {duration.text}, enter {_exact(_suggested_time(duration, times))}"
        for duration in durations
    ]
    problem = f"block time is {when(times.block_ms)}, but the validators' clocks show {when(times.clock_ms)}"
    raise Refused("clock.apart", "; ".join([problem, *suggestions]))


def _suggested_time(duration: FromNow, times: _NetworkTimes) -> int:
    """Return the explicit time to suggest in place of a duration.

    A time before block time has already expired, so the suggestion is at least one minute after block time.
    """
    return max(times.clock_ms + duration.duration_ms, times.block_ms + APART_MS_MAX)


async def _times(session: Session) -> _NetworkTimes:
    """Return block time and the quorum's clock time.

    If the node reports no clock time (it runs the first release, or cannot reach a quorum), block time is used for
    both.
    """
    status = await session.rpc.status()
    block_ms, clock = int(status["tip_time_ms"]), status.get("clock") or {}
    return _NetworkTimes(block_ms, int(clock["time_ms"]) if clock.get("quorum") else block_ms)


def _exact(time_ms: int) -> str:
    """Format a time in the ISO 8601 form that commands accept."""
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
