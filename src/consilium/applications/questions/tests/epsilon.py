"""Calculations of epsilon that the tests compare with published privacy budgets.

For Laplace noise, a Fourier transform convolves the privacy loss distributions of the answers on a fine grid (Sommer,
Meiser, Mohammadi 2019).
"""

from __future__ import annotations

from math import exp, log, sqrt
from typing import Final

import numpy as np

from consilium.applications.questions.model.privacy_budget import DELTA, _smallest_epsilon

_GRID: Final = 2**15

_TAILS: Final = 12
"""How many standard deviations of the summed privacy loss the grid covers."""


def epsilon_of_rho(rho: float, delta: float = DELTA) -> float:
    """Return the upper bound on epsilon for a zero-concentrated privacy budget."""
    return rho + 2 * sqrt(rho * log(1 / delta))


def epsilon_of_laplace(scale: float, answer_count: int, delta: float = DELTA) -> float:
    """Return the combined epsilon of several counts with Laplace noise.

    The standard deviation is `scale` * sqrt(2).
    """
    epsilon_per_answer = 1 / scale
    max_epsilon = answer_count * epsilon_per_answer
    loss_range = min(
        max_epsilon,
        answer_count * epsilon_per_answer * epsilon_per_answer / 2
        + _TAILS * epsilon_per_answer * sqrt(answer_count),
    )
    steps = max(1, int(_GRID * epsilon_per_answer / (loss_range + epsilon_per_answer)))
    step = epsilon_per_answer / steps
    masses = np.zeros(2 * _GRID)
    for index, mass in _losses(epsilon_per_answer, steps):
        masses[index] += mass  # negative losses wrap around to the end
    convolved_masses = np.fft.ifft(np.fft.fft(masses) ** answer_count).real[1:_GRID].clip(min=0.0)
    losses = np.arange(1, _GRID) * step

    def failure_probability(epsilon: float) -> float:
        is_above = losses > epsilon
        return float(-(convolved_masses[is_above] * np.expm1(epsilon - losses[is_above])).sum())

    return min(max_epsilon, _smallest_epsilon(failure_probability, delta))


def _losses(max_loss: float, steps: int) -> list[tuple[int, float]]:
    """Discretise the privacy loss of one Laplace answer on a grid of `steps` points up to `max_loss`.

    The mass between two points is split between them so that its mean is preserved.
    """
    masses_by_point = [(steps, 0.5), (-steps, exp(-max_loss) / 2)]
    for point in range(-steps, steps):
        low, high = point * max_loss / steps, (point + 1) * max_loss / steps
        cumulative_masses = [exp((loss - max_loss) / 2) / 2 for loss in (low, high)]
        mass = cumulative_masses[1] - cumulative_masses[0]
        mean = ((high - 2) * cumulative_masses[1] - (low - 2) * cumulative_masses[0]) / mass
        upper_mass = mass * (mean - low) / (high - low)
        masses_by_point += [(point, mass - upper_mass), (point + 1, upper_mass)]
    return masses_by_point
