"""Estimate the pulse rate from an optical (PPG) waveform recorded at the wrist or finger.

A beat is a peak above the moving mean. The threshold that gives the steadiest intervals is chosen, so that the
small second wave of a beat is not counted as another beat. Intervals that differ from the mean by about a third are
discarded as motion artefacts.

The result is not diagnostic: an arrhythmia looks like a poor signal to this method.

Source: van Gent et al., "HeartPy: a novel heart rate algorithm for the analysis of noisy signals", Transportation
Research Part F 66 (2019), section 2.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import accumulate, pairwise
from statistics import fmean, pstdev
from typing import Final

from consilium.applications.devices.model.series import Series, rounded

WINDOW_S: Final = 0.75
"""The window of the moving mean, which is about one beat."""
HEIGHTS: Final = (0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.4, 0.5, 0.6, 0.8, 1.0)
"""The candidate thresholds above the moving mean, as fractions of the overall mean."""
PER_MINUTE: Final = (40, 180)
DEVIATION_MAX: Final = 0.3
"""The allowed deviation of an interval, as a fraction of the mean interval or of one second, whichever is longer."""
SAMPLES_A_SECOND_MIN: Final = 10
SECONDS_MIN: Final = 5


@dataclass(frozen=True, slots=True)
class Pulse:
    """A pulse estimate. `steady` is the percentage of intervals used; below 80, inspect the waveform."""

    per_minute: Decimal
    steady: Decimal


def pulse_of(series: Series) -> Pulse | None:
    """Return the mean pulse, or None if no threshold gives a plausible heart rate.

    Samples are assumed to be evenly spaced, because sensors write coarse timestamps.
    """
    sample_count = len(series.numbers)
    seconds = (series.times_ms[-1] - series.times_ms[0]) / 1000 if sample_count else 0
    if seconds < SECONDS_MIN or sample_count < SAMPLES_A_SECOND_MIN * seconds:
        return None
    wave, samples_per_second = [float(sample) for sample in series.numbers], (sample_count - 1) / seconds
    heights_above_mean, overall_mean = (
        _above_mean(wave, round(WINDOW_S * samples_per_second / 2)),
        abs(fmean(wave)),
    )
    interval_sets = []
    for height in HEIGHTS:
        intervals_s = [
            (next_beat - previous_beat) / samples_per_second
            for previous_beat, next_beat in pairwise(_beats(wave, heights_above_mean, height * overall_mean))
        ]
        if len(intervals_s) > 2 and PER_MINUTE[0] <= 60 * len(intervals_s) / seconds <= PER_MINUTE[1]:
            interval_sets.append((pstdev(intervals_s), intervals_s))
    if not interval_sets:
        return None
    _, intervals_s = min(interval_sets)
    mean_interval_s = fmean(intervals_s)
    plausible_flags = [
        abs(interval_s - mean_interval_s) < max(DEVIATION_MAX * mean_interval_s, DEVIATION_MAX)
        for interval_s in intervals_s
    ]
    # The interval after a wrong beat is wrong too.
    kept_intervals_s = [
        interval_s
        for interval_s, *flags in zip(intervals_s, plausible_flags, [True, *plausible_flags], strict=False)
        if all(flags)
    ]
    if not kept_intervals_s:
        return None
    return Pulse(
        rounded(Decimal(60 / fmean(kept_intervals_s))),
        rounded(Decimal(100 * len(kept_intervals_s) / len(intervals_s))),
    )


def _above_mean(wave: Sequence[float], half_window: int) -> list[float]:
    """Return each sample's height above the moving mean."""
    sums, count = [0.0, *accumulate(wave)], len(wave)
    heights = []
    for index, sample in enumerate(wave):
        first, last = max(0, index - half_window), min(count, index + half_window + 1)
        heights.append(sample - (sums[last] - sums[first]) / (last - first))
    return heights


def _beats(wave: Sequence[float], heights_above_mean: Sequence[float], threshold: float) -> list[int]:
    """Return the index of each beat's peak."""
    beats = []
    start: int | None = None
    for index, sample_height in enumerate(heights_above_mean):
        if sample_height > threshold:
            start = index if start is None else start
        elif start is not None:
            beats.append(max(range(start, index), key=wave.__getitem__))
            start = None
    return beats
