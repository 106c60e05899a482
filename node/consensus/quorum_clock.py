"""The node's corrected time: the local clock, or the quorum's time if they differ.

Readings are stored as offsets from the monotonic clock, never as wall times. Validators report their clocks in
freshness responses (`freshness`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple

import structlog

from consilium.consensus.freshness import Apart, apart, corrected, middle
from consilium.ledger.validators import ValidatorSet

_log = structlog.get_logger("consilium.clock")


class _Reading(NamedTuple):
    """A clock's offset from the local monotonic clock in milliseconds, and the test clock's offset when it was read."""

    ahead_ms: int
    test_ms: int


class QuorumClock:
    """A clock corrected by the validator quorum.

    `host_ms` is the host clock, and `test_ahead_ms` a test network's offset within it. Any thread may call
    `now_ms`; only one may call the rest.
    """

    def __init__(
        self, host_ms: Callable[[], int], test_ahead_ms: Callable[[], int], monotonic_s: Callable[[], float]
    ) -> None:
        self._host_ms = host_ms
        self._monotonic_s = monotonic_s
        self._test_ahead_ms = test_ahead_ms
        self._clocks: dict[bytes, _Reading] = {}
        self._middle: tuple[_Reading, _Reading] | None = None
        self.apart: Apart | None = None
        """The local clock's skew, if it is large enough to report."""

    def now_ms(self) -> int:
        """Milliseconds since 1970."""
        own_ms, found = self._host_ms(), self._middle
        return own_ms if found is None else corrected(own_ms, *self._read(found))

    @property
    def is_known(self) -> bool:
        """Whether a quorum has reported its time."""
        return self._middle is not None

    @property
    def host_ahead_ms(self) -> int:
        """The host clock's offset from the monotonic clock. It changes if the host clock jumps."""
        return self._host_ms() - self._monotonic_ms()

    def hear(self, validator: bytes, time_ms: int, asked_s: float) -> None:
        """Record a validator's clock, assuming that it was read halfway through the round trip."""
        read_ms = int((asked_s + self._monotonic_s()) * 500)
        self._clocks[validator] = _Reading(time_ms - read_ms, self._test_ahead_ms())

    def learn(self, validators: ValidatorSet, known: Collection[bytes], *, counts_itself: bool) -> None:
        """Recompute the quorum's time and the local skew, and discard readings from validators not in `known`."""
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
        """Extrapolate clock readings to the present."""
        now_ms = self._monotonic_ms() + self._test_ahead_ms()
        return [clock.ahead_ms + now_ms - clock.test_ms for clock in clocks]

    def _monotonic_ms(self) -> int:
        return int(self._monotonic_s() * 1000)
