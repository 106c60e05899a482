"""The node's corrected time: the local clock, or the quorum's time if they differ.

Readings are stored as offsets from the monotonic clock, never as wall times. Validators report their clocks in
freshness responses (`freshness`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, NamedTuple

import structlog

from consilium.consensus.freshness import CLOCK_WRONG_MS, Apart, clock_skew, corrected_time, median_range
from consilium.ledger.validators import ValidatorSet

ROUND_TRIP_MAX_MS: Final = 2 * CLOCK_WRONG_MS
"""A reading can be wrong by half its round trip, so a slower one could make a correct clock look wrong."""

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
        self._readings: dict[bytes, _Reading] = {}
        self._median_readings: tuple[_Reading, _Reading] | None = None
        self.skew: Apart | None = None
        """The local clock's skew, if it is large enough to report."""

    def now_ms(self) -> int:
        """Return the corrected time in milliseconds since 1970."""
        local_ms, median_readings = self._host_ms(), self._median_readings
        return (
            local_ms
            if median_readings is None
            else corrected_time(local_ms, *self._extrapolate(median_readings))
        )

    @property
    def is_known(self) -> bool:
        """Whether a quorum has reported its time."""
        return self._median_readings is not None

    @property
    def host_ahead_ms(self) -> int:
        """The host clock's offset from the monotonic clock. It changes if the host clock jumps."""
        return self._host_ms() - self._monotonic_ms()

    def record(self, validator_key: bytes, time_ms: int, requested_s: float) -> None:
        """Record a validator's clock, assuming that it was read halfway through the round trip.

        A slow response is ignored. It arrives if this process was paused while it waited.
        """
        received_s = self._monotonic_s()
        if (received_s - requested_s) * 1000 > ROUND_TRIP_MAX_MS:
            return
        read_ms = int((requested_s + received_s) * 500)
        self._readings[validator_key] = _Reading(time_ms - read_ms, self._test_ahead_ms())

    def recompute(
        self, validators: ValidatorSet, known_keys: Collection[bytes], *, counts_itself: bool
    ) -> None:
        """Recompute the quorum's time and the local skew, and discard readings from validators not in `known_keys`."""
        self._readings = {key: reading for key, reading in self._readings.items() if key in known_keys}
        peer_readings = [reading for key, reading in self._readings.items() if key in validators]
        local_reading, test_ms = _Reading(self.host_ahead_ms, self._test_ahead_ms()), self._test_ahead_ms()
        quorum_readings = [*peer_readings, local_reading] if counts_itself else peer_readings
        if len(quorum_readings) >= validators.quorum:
            median_offsets_ms = median_range(
                reading.ahead_ms + test_ms - reading.test_ms for reading in quorum_readings
            )
            self._median_readings = (
                _Reading(median_offsets_ms[0], test_ms),
                _Reading(median_offsets_ms[1], test_ms),
            )
        now_ms, previous_skew = self._host_ms(), self.skew
        self.skew = clock_skew(
            [now_ms - time_ms for time_ms in self._extrapolate(peer_readings)], len(validators)
        )
        if self.skew is not None and (previous_skew is None or previous_skew.clocks != self.skew.clocks):
            _log.warning("clock.apart", note=str(self.skew), ahead_ms=self.skew.ahead_ms)
        elif self.skew is None and previous_skew is not None:
            _log.info("clock.agrees")

    def _extrapolate(self, readings: Collection[_Reading]) -> list[int]:
        """Extrapolate clock readings to the present."""
        now_ms = self._monotonic_ms() + self._test_ahead_ms()
        return [reading.ahead_ms + now_ms - reading.test_ms for reading in readings]

    def _monotonic_ms(self) -> int:
        return int(self._monotonic_s() * 1000)
