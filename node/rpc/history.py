"""A bounded history of the node's progress, for the RPC method `node.history`.

A file has the samples as lines of JSON, so that the minutes before a crash or a restart can still be examined.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from consilium.runtime.files import write_atomically

SAMPLE_INTERVAL_S: Final = 10
SAMPLES_MAX: Final = 8_640
"""One day of samples."""
GAP_MS: Final = 3 * SAMPLE_INTERVAL_S * 1_000
"""If two samples are further apart than this, the node was not running between them."""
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

    def restore(self, samples: Sequence[Sample], now_ms: int) -> None:
        """Load an earlier run's samples. A sample from the future would block `record`, so it is dropped."""
        self._samples.extend(sample for sample in samples if sample.time_ms <= now_ms)

    def record(self, time_ms: int, status: Mapping[str, Any]) -> None:
        """Add a sample from a report of `node.status`."""
        last_sample = self._samples[-1] if self._samples else None
        if last_sample is not None and time_ms <= last_sample.time_ms:
            return  # The clock was set back, and a plot needs ascending times.
        validators = status["validators"]
        keys = tuple(validator["key"] for validator in validators)
        highest_height = max(
            [status["height"], *(validator["height"] for validator in validators if validator["connected"])]
        )
        self._samples.append(
            Sample(
                time_ms,
                status["height"],
                max(0, time_ms - status["tip_time_ms"]),
                status["mempool"]["transactions"],
                status["replication"].get("under_replicated", 0),
                last_sample.validators
                if last_sample is not None and last_sample.validators == keys
                else keys,
                tuple(_lag(validator, highest_height) for validator in validators),
            )
        )

    def since(self, time_ms: int) -> list[Sample]:
        """Return the samples from a time on, oldest first."""
        return [sample for sample in self._samples if sample.time_ms >= time_ms]


class HistoryFile:
    """The samples on disk. It appends each new one, and rewrites the file once a day. All methods block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._last: Sample | None = None
        """The last sample in the file, or None if the next `save` must rewrite it."""
        self._appended = 0

    def load(self) -> list[Sample]:
        """Return the samples before the first damaged line. A missing or unreadable file has none."""
        samples: list[Sample] = []
        with suppress(OSError, ValueError, msgspec.DecodeError), self._path.open("rb") as file:
            for line in file:
                sample = msgspec.json.decode(line, type=Sample)
                sample = sample._replace(
                    validators=sample.validators or (samples[-1].validators if samples else ())
                )
                if len(sample.lags) != len(sample.validators) or (
                    samples and sample.time_ms <= samples[-1].time_ms
                ):
                    break
                samples.append(sample)
        return samples

    def save(self, samples: Sequence[Sample]) -> None:
        """Store the samples of a history that are not in the file yet. Raises OSError."""
        last_saved, self._last = self._last, None
        if last_saved is None or self._appended >= SAMPLES_MAX:
            write_atomically(self._path, _encode_lines(samples, ()))
            self._appended = 0
        else:
            new_samples = [sample for sample in samples if sample.time_ms > last_saved.time_ms]
            with self._path.open("ab") as file:
                file.write(_encode_lines(new_samples, last_saved.validators))
            self._appended += len(new_samples)
        self._last = samples[-1] if samples else None


def _encode_lines(samples: Sequence[Sample], validators: tuple[str, ...]) -> bytes:
    """Encode samples. A line omits the validators if they are those of the line before."""
    lines = []
    for sample in samples:
        lines.append(
            msgspec.json.encode(sample._replace(validators=()) if sample.validators == validators else sample)
        )
        validators = sample.validators
    return b"".join(line + b"\n" for line in lines)


def _lag(validator: Mapping[str, Any], highest_height: int) -> int | None:
    """Return how many blocks a validator trails the highest one, or None if its height is unknown.

    A peer that has just connected has not reported a height yet.
    """
    is_known = validator["connected"] and (validator["height"] or not highest_height)
    return highest_height - validator["height"] if is_known else None


def points_of(samples: Sequence[Sample]) -> list[dict[str, Any]]:
    """Merge samples into at most POINTS_MAX points. Each has the worst values, so that a short outage stays visible."""
    samples_per_point = max(1, -(-len(samples) // POINTS_MAX))
    points = []
    for start in range(0, len(samples), samples_per_point):
        times_ms = [sample.time_ms for sample in samples[max(0, start - 1) : start + samples_per_point]]
        follows_gap = any(later_ms - earlier_ms > GAP_MS for earlier_ms, later_ms in pairwise(times_ms))
        points.append(_merged(samples[start : start + samples_per_point]) | {"follows_gap": follows_gap})
    return points


def _merged(samples: Sequence[Sample]) -> dict[str, Any]:
    lags_by_validator: dict[str, int | None] = {}
    for sample in samples:
        for key, lag in zip(sample.validators, sample.lags, strict=True):
            worst_lag = lags_by_validator.get(key, 0)
            lags_by_validator[key] = None if worst_lag is None or lag is None else max(worst_lag, lag)
    return {
        "time_ms": samples[-1].time_ms,
        "height": samples[-1].height,
        "block_age_ms": max(sample.block_age_ms for sample in samples),
        "pending": max(sample.pending for sample in samples),
        "under_replicated": max(sample.under_replicated for sample in samples),
        "connected": min(sum(lag is not None for lag in sample.lags) for sample in samples),
        "lags": lags_by_validator,
    }
