"""A bounded history of the node's progress, for the RPC method `node.history`.

The samples are kept in memory, so the history begins anew at each start.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

SAMPLE_INTERVAL_S: Final = 10
SAMPLES_MAX: Final = 8_640
"""One day of samples."""
POINTS_MAX: Final = 360
"""A response merges neighbouring samples until it has at most this many points."""


class Sample(NamedTuple):
    """The node's state at one time.

    `lags` has the number of blocks by which each of the `validators` trails the highest one, or None if it is
    disconnected.
    """

    time_ms: int
    height: int
    block_age_ms: int
    pending: int
    under_replicated: int
    validators: tuple[str, ...]
    lags: tuple[int | None, ...]


class StatusHistory:
    """The newest SAMPLES_MAX samples. Use it from one event loop."""

    def __init__(self) -> None:
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)

    def record(self, time_ms: int, status: Mapping[str, Any]) -> None:
        """Add a sample from a report of `node.status`."""
        last = self._samples[-1] if self._samples else None
        if last is not None and time_ms <= last.time_ms:
            return  # The clock was set back, and a plot needs ascending times.
        validators = status["validators"]
        keys = tuple(one["key"] for one in validators)
        highest = max([status["height"], *(one["height"] for one in validators if one["connected"])])
        self._samples.append(
            Sample(
                time_ms,
                status["height"],
                max(0, time_ms - status["tip_time_ms"]),
                status["mempool"]["transactions"],
                status["replication"].get("under_replicated", 0),
                last.validators if last is not None and last.validators == keys else keys,
                tuple(_lag(one, highest) for one in validators),
            )
        )

    def since(self, time_ms: int) -> list[Sample]:
        """Return the samples from a time on, oldest first."""
        return [one for one in self._samples if one.time_ms >= time_ms]


def _lag(validator: Mapping[str, Any], highest: int) -> int | None:
    """A peer that has just connected has not reported a height yet, so its lag is unknown."""
    is_known = validator["connected"] and (validator["height"] or not highest)
    return highest - validator["height"] if is_known else None


def points_of(samples: Sequence[Sample]) -> list[dict[str, Any]]:
    """Merge samples into at most POINTS_MAX points. Each has the worst values, so that a short outage stays visible."""
    size = max(1, -(-len(samples) // POINTS_MAX))
    return [_merged(samples[start : start + size]) for start in range(0, len(samples), size)]


def _merged(samples: Sequence[Sample]) -> dict[str, Any]:
    lags: dict[str, int | None] = {}
    for sample in samples:
        for key, lag in zip(sample.validators, sample.lags, strict=True):
            known = lags.get(key, 0)
            lags[key] = None if known is None or lag is None else max(known, lag)
    return {
        "time_ms": samples[-1].time_ms,
        "height": samples[-1].height,
        "block_age_ms": max(one.block_age_ms for one in samples),
        "pending": max(one.pending for one in samples),
        "under_replicated": max(one.under_replicated for one in samples),
        "connected": min(sum(lag is not None for lag in one.lags) for one in samples),
        "lags": lags,
    }
