"""The time for everything that is compared with others' time: this node's clock, or that of a quorum where the two
differ, aged by the monotonic clock. Nothing that a wall clock said once is remembered.

Validators' clocks come with their answers to questions for the newest block (`freshness`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple

import structlog

from consilium.consensus.freshness import Apart, apart, corrected, middle
from consilium.ledger.validators import ValidatorSet

_log = structlog.get_logger("consilium.clock")


class _Reading(NamedTuple):
    """A clock: what it is ahead of this process's monotonic one (ms), when this node's test clock was so far ahead."""

    ahead_ms: int
    test_ms: int


class QuorumClock:
    """See the module. `host_ms` is this host's clock, `test_ahead_ms` what of it is a test network's, `monotonic_s` the
    clock that never jumps. Any thread may call `now_ms`, one the rest."""

    def __init__(
        self, host_ms: Callable[[], int], test_ahead_ms: Callable[[], int], monotonic_s: Callable[[], float]
    ) -> None:
        self._host_ms = host_ms
        self._monotonic_s = monotonic_s
        self._test_ahead_ms = test_ahead_ms
        self._clocks: dict[bytes, _Reading] = {}
        self._middle: tuple[_Reading, _Reading] | None = None
        self.apart: Apart | None = None
        """What is to be said of this node's clock."""

    def now_ms(self) -> int:
        """Milliseconds since 1970."""
        own_ms, found = self._host_ms(), self._middle
        return own_ms if found is None else corrected(own_ms, *self._read(found))

    @property
    def is_known(self) -> bool:
        """Whether a quorum has told its time."""
        return self._middle is not None

    @property
    def host_ahead_ms(self) -> int:
        """What this host's clock is ahead of the monotonic one: it changes where the clock jumps."""
        return self._host_ms() - self._monotonic_ms()

    def hear(self, validator: bytes, time_ms: int, asked_s: float) -> None:
        """A validator's clock was read on the way there and back: half way is as good a guess as any."""
        read_ms = int((asked_s + self._monotonic_s()) * 500)
        self._clocks[validator] = _Reading(time_ms - read_ms, self._test_ahead_ms())

    def learn(self, validators: ValidatorSet, known: Collection[bytes], *, counts_itself: bool) -> None:
        """What time a quorum's clocks say, and how this one stands beside them. None but the `known` are remembered."""
        self._clocks = {key: one for key, one in self._clocks.items() if key in known}
        others = [one for key, one in self._clocks.items() if key in validators]
        own, test_ms = _Reading(self.host_ahead_ms, self._test_ahead_ms()), self._test_ahead_ms()
        counted = [*others, own] if counts_itself else others
        if len(counted) >= validators.quorum:
            found = middle(one.ahead_ms + test_ms - one.test_ms for one in counted)
            self._middle = _Reading(found[0], test_ms), _Reading(found[1], test_ms)
        now_ms, before = self._host_ms(), self.apart
        self.apart = apart([now_ms - time_ms for time_ms in self._read(others)], len(validators))
        if self.apart is not None and (before is None or before.clocks != self.apart.clocks):
            _log.warning("clock.apart", note=str(self.apart), ahead_ms=self.apart.ahead_ms)
        elif self.apart is None and before is not None:
            _log.info("clock.agrees")

    def _read(self, clocks: Collection[_Reading]) -> list[int]:
        """What clocks say by now."""
        now_ms = self._monotonic_ms() + self._test_ahead_ms()
        return [clock.ahead_ms + now_ms - clock.test_ms for clock in clocks]

    def _monotonic_ms(self) -> int:
        return int(self._monotonic_s() * 1000)
