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
UPWARDS: Final = 1 + 1e-12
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
    spreads = []
    for question in design.questions:
        if question.verb != "mean" or question.column is None:
            spreads.append(NoiseScale(_scale(1, rho)))
        else:
            spreads.append(
                NoiseScale(
                    _scale(1, rho / 2), _scale(sum_sensitivity(design.columns[question.column]), rho / 2)
                )
            )
    return spreads


def count_margin(design: Design, cost: int) -> float:
    """Return the 95% error bound of the most accurate count in one table's answer. It is 0 for an exact table."""
    return Z_95 * min((one.count for one in scales(design, cost)), default=0.0) if cost else 0.0


def sum_sensitivity(column: Column) -> int:
    """Return the sensitivity of a column's sum when values are centred on the middle of its range."""
    middle = (column.low + column.high) // 2
    return max(column.high - middle, middle - column.low)


def _scale(change: int, rho: float) -> float:
    return change * sqrt(1 / (2 * rho)) * UPWARDS


def epsilon_of_rho(rho: float, delta: float = DELTA) -> float:
    """Return the upper bound on epsilon for a zero-concentrated privacy budget."""
    return rho + 2 * sqrt(rho * log(1 / delta))


def epsilon_of_gaussian(deviation: float, answers: int, delta: float = DELTA) -> float:
    """Return the combined epsilon of several counts with Gaussian noise."""
    means = sqrt(answers) / deviation

    def chance(epsilon: float) -> float:
        # Use logarithms, because the second term multiplies a huge number by a tiny one.
        far = _normal(-epsilon / means - means / 2)
        return _normal(means / 2 - epsilon / means) - (exp(epsilon + log(far)) if far > 0 else 0.0)

    return _smallest(chance, delta)


def epsilon_of_laplace(scale: float, answers: int, delta: float = DELTA) -> float:
    """Return the combined epsilon of several counts with Laplace noise.

    The standard deviation is `scale` * sqrt(2).
    """
    each = 1 / scale
    most = answers * each
    width = min(most, answers * each * each / 2 + _TAILS * each * sqrt(answers))
    steps = max(1, int(_GRID * each / (width + each)))
    step = each / steps
    losses = [0.0] * (2 * _GRID)
    for place, mass in _losses(each, steps):
        losses[place] += mass  # negative losses wrap around to the end
    summed = _fft([one**answers for one in _fft([complex(one) for one in losses], -1)], 1)
    found = [
        (place * step, max(0.0, one.real / len(losses))) for place, one in enumerate(summed[:_GRID]) if place
    ]

    def chance(epsilon: float) -> float:
        return sum(-mass * expm1(epsilon - loss) for loss, mass in found if loss > epsilon)

    return min(most, _smallest(chance, delta))


# --- internal ---------------------------------------------------------------------------------------------------------


def _normal(value: float) -> float:
    return erfc(-value / sqrt(2)) / 2


def _smallest(chance: Callable[[float], float], delta: float) -> float:
    """Find by bisection the smallest epsilon whose failure probability, a decreasing function, is at most `delta`."""
    low, high = 0.0, 1.0
    if chance(low) <= delta:
        return low
    while chance(high) > delta:
        low, high = high, 2 * high
        if high > EPSILON_MAX:
            return inf
    for _ in range(50):
        middle = (low + high) / 2
        low, high = (middle, high) if chance(middle) > delta else (low, middle)
    return high


def _losses(each: float, steps: int) -> list[tuple[int, float]]:
    """Discretise the privacy loss of one Laplace answer on a grid of `steps` points up to its maximum, `each`.

    The mass between two points is split between them so that its mean is preserved.
    """
    found = [(steps, 0.5), (-steps, exp(-each) / 2)]
    for place in range(-steps, steps):
        low, high = place * each / steps, (place + 1) * each / steps
        edges = [exp((one - each) / 2) / 2 for one in (low, high)]
        mass = edges[1] - edges[0]
        mean = ((high - 2) * edges[1] - (low - 2) * edges[0]) / mass
        upper = mass * (mean - low) / (high - low)
        found += [(place, mass - upper), (place + 1, upper)]
    return found


def _fft(values: Sequence[complex], sign: int) -> list[complex]:
    """Compute the Cooley-Tukey FFT of a sequence whose length is a power of 2."""
    if len(values) == 1:
        return list(values)
    even, odd = _fft(values[::2], sign), _fft(values[1::2], sign)
    turned = [cmath.exp(sign * 2j * pi * place / len(values)) * one for place, one in enumerate(odd)]
    return [a + b for a, b in zip(even, turned, strict=True)] + [
        a - b for a, b in zip(even, turned, strict=True)
    ]
