"""Convert between privacy cost, noise scale and epsilon.

Costs are the *rho* of zero-concentrated differential privacy (Bun, Steinke 2016), in millionths. They add up, so
the ledger can track them as integers. The more familiar *epsilon*, with a failure probability *delta*, follows from
rho by a bound, and is calculated exactly if the noise is known:

- Gaussian: n answers with standard deviation s equal one with s / sqrt(n), which has a closed form (Balle, Wang
  2018).
- Laplace: the privacy loss distributions of n answers are convolved on a fine grid by Fourier transform (Sommer,
  Meiser, Mohammadi 2019).
"""

from __future__ import annotations

import cmath
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import erfc, exp, expm1, inf, log, pi, sqrt
from typing import Final

from consilium.applications.questions.model.design import Column, Design

MICRO: Final = 1_000_000
DELTA: Final = 1e-6
"""The default probability that the epsilon bound fails. It is less than one over the size of any table."""
ANSWERS_MAX: Final = 100_000
EPSILON_MAX: Final = 1e4
SAFETY_FACTOR: Final = 1 + 1e-12
"""A safety factor, so that rounding never makes the noise smaller than the cost requires."""
Z_95: Final = 1.96
"""The number of standard deviations for a 95% confidence interval."""
_GRID: Final = 2**15
_TAILS: Final = 12
"""How many standard deviations of the summed privacy loss the grid covers."""


@dataclass(frozen=True, slots=True)
class NoiseScale:
    """The standard deviations of a question's noise: for each count, and for the sum of a mean."""

    count: float
    sum: float = 0.0


def scales(design: Design, cost: int) -> list[NoiseScale]:
    """Return each question's noise when a total `cost` in micro-rho is split equally between the questions.

    One patient changes one count or one histogram bar by 1. A mean spends half on its count and half on its sum.
    """
    rho = cost / MICRO / max(1, len(design.questions))
    noise_scales = []
    for question in design.questions:
        if question.verb != "mean" or question.column is None:
            noise_scales.append(NoiseScale(_scale(1, rho)))
        else:
            noise_scales.append(
                NoiseScale(
                    _scale(1, rho / 2), _scale(sum_sensitivity(design.columns[question.column]), rho / 2)
                )
            )
    return noise_scales


def count_margin(design: Design, cost: int) -> float:
    """Return the 95% error bound of the most accurate count in one table's answer. It is 0 for an exact table."""
    return (
        Z_95 * min((noise_scale.count for noise_scale in scales(design, cost)), default=0.0) if cost else 0.0
    )


def sum_sensitivity(column: Column) -> int:
    """Return the sensitivity of a column's sum when values are centred on the middle of its range."""
    middle = (column.low + column.high) // 2
    return max(column.high - middle, middle - column.low)


def _scale(sensitivity: int, rho: float) -> float:
    return sensitivity * sqrt(1 / (2 * rho)) * SAFETY_FACTOR


def epsilon_of_rho(rho: float, delta: float = DELTA) -> float:
    """Return the upper bound on epsilon for a zero-concentrated privacy budget."""
    return rho + 2 * sqrt(rho * log(1 / delta))


def epsilon_of_gaussian(deviation: float, answer_count: int, delta: float = DELTA) -> float:
    """Return the combined epsilon of several counts with Gaussian noise."""
    mean_distance = sqrt(answer_count) / deviation

    def failure_probability(epsilon: float) -> float:
        # Use logarithms, because the second term multiplies a huge number by a tiny one.
        tail_probability = _normal_cdf(-epsilon / mean_distance - mean_distance / 2)
        return _normal_cdf(mean_distance / 2 - epsilon / mean_distance) - (
            exp(epsilon + log(tail_probability)) if tail_probability > 0 else 0.0
        )

    return _smallest_epsilon(failure_probability, delta)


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


# --- internal ---------------------------------------------------------------------------------------------------------


def _normal_cdf(z_score: float) -> float:
    return erfc(-z_score / sqrt(2)) / 2


def _smallest_epsilon(failure_probability: Callable[[float], float], delta: float) -> float:
    """Find by bisection the smallest epsilon whose failure probability, a decreasing function, is at most `delta`."""
    low, high = 0.0, 1.0
    if failure_probability(low) <= delta:
        return low
    while failure_probability(high) > delta:
        low, high = high, 2 * high
        if high > EPSILON_MAX:
            return inf
    for _ in range(50):
        middle = (low + high) / 2
        low, high = (middle, high) if failure_probability(middle) > delta else (low, middle)
    return high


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
