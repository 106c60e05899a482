"""Calculations of epsilon that the tests compare with published privacy budgets.

For Laplace noise, a Fourier transform convolves the privacy loss distributions of the answers on a fine grid (Sommer,
Meiser, Mohammadi 2019).
"""

from __future__ import annotations

import cmath
from collections.abc import Sequence
from math import exp, expm1, log, pi, sqrt
from typing import Final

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
    losses = [0.0] * (2 * _GRID)
    for index, mass in _losses(epsilon_per_answer, steps):
        losses[index] += mass  # negative losses wrap around to the end
    convolved_masses = _fft(
        [coefficient**answer_count for coefficient in _fft([complex(loss_mass) for loss_mass in losses], -1)],
        1,
    )
    loss_distribution = [
        (index * step, max(0.0, scaled_mass.real / len(losses)))
        for index, scaled_mass in enumerate(convolved_masses[:_GRID])
        if index
    ]

    def failure_probability(epsilon: float) -> float:
        return sum(-mass * expm1(epsilon - loss) for loss, mass in loss_distribution if loss > epsilon)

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


def _fft(values: Sequence[complex], sign: int) -> list[complex]:
    """Compute the Cooley-Tukey FFT of a sequence whose length is a power of 2."""
    if len(values) == 1:
        return list(values)
    even, odd = _fft(values[::2], sign), _fft(values[1::2], sign)
    twiddled = [
        cmath.exp(sign * 2j * pi * index / len(values)) * odd_term for index, odd_term in enumerate(odd)
    ]
    return [even_term + twiddled_term for even_term, twiddled_term in zip(even, twiddled, strict=True)] + [
        even_term - twiddled_term for even_term, twiddled_term in zip(even, twiddled, strict=True)
    ]
