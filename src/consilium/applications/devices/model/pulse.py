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
DIFFERS: Final = 0.3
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
    count = len(series.numbers)
    seconds = (series.times_ms[-1] - series.times_ms[0]) / 1000 if count else 0
    if seconds < SECONDS_MIN or count < SAMPLES_A_SECOND_MIN * seconds:
        return None
    wave, rate = [float(one) for one in series.numbers], (count - 1) / seconds
    above, whole = _above_mean(wave, round(WINDOW_S * rate / 2)), abs(fmean(wave))
    found = []
    for height in HEIGHTS:
        apart = [(after - before) / rate for before, after in pairwise(_beats(wave, above, height * whole))]
        if len(apart) > 2 and PER_MINUTE[0] <= 60 * len(apart) / seconds <= PER_MINUTE[1]:
            found.append((pstdev(apart), apart))
    if not found:
        return None
    _, apart = min(found)
    mean = fmean(apart)
    sound = [abs(one - mean) < max(DIFFERS * mean, DIFFERS) for one in apart]
    # The interval after a wrong beat is wrong too.
    kept = [one for one, *fits in zip(apart, sound, [True, *sound], strict=False) if all(fits)]
    if not kept:
        return None
    return Pulse(rounded(Decimal(60 / fmean(kept))), rounded(Decimal(100 * len(kept) / len(apart))))


def _above_mean(wave: Sequence[float], half: int) -> list[float]:
    """Return each sample's height above the moving mean."""
    sums, count = [0.0, *accumulate(wave)], len(wave)
    found = []
    for place, sample in enumerate(wave):
        first, last = max(0, place - half), min(count, place + half + 1)
        found.append(sample - (sums[last] - sums[first]) / (last - first))
    return found


def _beats(wave: Sequence[float], above: Sequence[float], height: float) -> list[int]:
    """Return the index of each beat's peak."""
    beats = []
    start: int | None = None
    for place, one in enumerate(above):
        if one > height:
            start = place if start is None else start
        elif start is not None:
            beats.append(max(range(start, place), key=wave.__getitem__))
            start = None
    return beats
