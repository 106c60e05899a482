"""Convert between privacy cost, noise scale and epsilon.

Costs are the *rho* of zero-concentrated differential privacy (Bun, Steinke 2016), in millionths. They add up, so
the ledger can track them as integers. The more familiar *epsilon*, with a failure probability *delta*, follows from
rho by a bound, and is calculated exactly for Gaussian noise: n answers with standard deviation s equal one with
s / sqrt(n), which has a closed form (Balle, Wang 2018).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from math import erfc, exp, inf, log, sqrt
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
