"""Durations that people type, counted from block time.

What ends on the ledger ends by block time. A computer whose clock is wrong would make of `30d` a consent that ends
today, or never begins; and so would a chain that stands still, or that once followed clocks that were wrong. So a
duration is counted from the newest block, where that agrees with the clocks of a quorum, and is refused otherwise. A
date says what it means whatever the clocks say.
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
"""So far block time and the clocks may be apart: an idle network makes a block every half minute."""
WAIT_S: Final = 10.0
"""A network that has just started makes its first block within so long."""
LOOK_S: Final = 0.25


class _Times(NamedTuple):
    block_ms: int
    clock_ms: int


async def counted(session: Session, given: Mapping[str, Any]) -> dict[str, Any]:
    """The options of a command, with the moments among them that were typed as durations counted from block time.
    Raises Refused `clock.apart`."""
    typed = {name: one for name, one in given.items() if isinstance(one, FromNow)}
    if not typed:
        return dict(given)
    times = await _agreed(session, *typed.values())
    return {**given, **{name: times.block_ms + one.duration_ms for name, one in typed.items()}}


async def desk_time(session: Session) -> int:
    """The time for what people hold against their clocks, and no block does: a quorum's, where block time agrees with
    it. Raises Refused `clock.apart`."""
    return (await _agreed(session)).clock_ms


async def _agreed(session: Session, *typed: FromNow) -> _Times:
    """Block time and clocks, which agree. Raises Refused `clock.apart`, which tells for each duration that was `typed`
    what to give instead."""
    times = await Retry(first_s=LOOK_S, within_s=WAIT_S).poll(
        lambda: _times(session), lambda times: times.clock_ms - times.block_ms <= APART_MS_MAX
    )
    if abs(times.clock_ms - times.block_ms) <= APART_MS_MAX:
        return times
    instead = [f"for {one.text} from now give {_exact(_instead(one, times))}" for one in typed]
    apart = f"block time is {when(times.block_ms)}, and the validators' clocks say {when(times.clock_ms)}"
    raise Refused("clock.apart", "; ".join([apart, *instead]))


def _instead(typed: FromNow, times: _Times) -> int:
    """The moment to give. What is before block time is over already, whatever the clocks say: while these catch up, the
    next minute of block time is the nearest to what was wanted."""
    return max(times.clock_ms + typed.duration_ms, times.block_ms + APART_MS_MAX)


async def _times(session: Session) -> _Times:
    """Block time, and what a quorum's clocks say: taken for the same where the node does not know them. It is
    of the first release then, or reaches no quorum that could decide anything."""
    said = await session.rpc.status()
    block_ms, clock = int(said["tip_time_ms"]), said.get("clock") or {}
    return _Times(block_ms, int(clock["time_ms"]) if clock.get("quorum") else block_ms)


def _exact(time_ms: int) -> str:
    """A moment as commands take it."""
    return datetime.fromtimestamp(time_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
