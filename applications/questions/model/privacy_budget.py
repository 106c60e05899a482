"""What answers with noise cost, and how much noise a cost buys.

Costs are *rho* of zero-concentrated differential privacy (Bun, Steinke 2016), in millionths: they simply add up, so a
ledger without fractions can keep them. People know *epsilon* better, which goes with a small chance *delta*. For rho it
follows from a bound; for answers whose noise is known it is calculated exactly:

- Gaussian: n answers with standard deviation s are one with s / sqrt(n), and that has a closed form (Balle, Wang 2018).
- Laplace: what one answer tells, its privacy loss, is a random number; n of them are added up by their distributions
  (Sommer, Meiser, Mohammadi 2019), on a fine grid, by Fourier transform.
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
"""The chance with which epsilon may not hold, if nobody says otherwise: less than one in the persons of any table."""
ANSWERS_MAX: Final = 100_000
EPSILON_MAX: Final = 1e4
UPWARDS: Final = 1 + 1e-12
"""Rounding makes noise larger, never smaller than was paid for."""
SURE: Final = 1.96
"""Nineteen of twenty answers are within so many standard deviations."""
_GRID: Final = 2**15
_TAILS: Final = 12
"""So many standard deviations of a sum of losses are looked at."""


@dataclass(frozen=True, slots=True)
class Spread:
    """The standard deviations of a question's noise: of each count, and of the sum where it asks for a mean."""

    count: float
    sum: float = 0.0


def scales(design: Design, cost: int) -> list[Spread]:
    """The noise of each question, if all of a design's together cost so many micro-rho. Each has the same part.

    One person changes one count by 1, and of a histogram one bar; a mean spends half on its count, half on its sum.
    """
    rho = cost / MICRO / max(1, len(design.questions))
    spreads = []
    for question in design.questions:
        if question.verb != "mean" or question.column is None:
            spreads.append(Spread(_scale(1, rho)))
        else:
            spreads.append(
                Spread(_scale(1, rho / 2), _scale(reach(design.columns[question.column]), rho / 2))
            )
    return spreads


def reach(column: Column) -> int:
    """By how much one person changes the sum of a column, from its middle on."""
    middle = (column.low + column.high) // 2
    return max(column.high - middle, middle - column.low)


def _scale(change: int, rho: float) -> float:
    return change * sqrt(1 / (2 * rho)) * UPWARDS


def epsilon_of_rho(rho: float, delta: float = DELTA) -> float:
    """What a budget of zero-concentrated privacy promises at most."""
    return rho + 2 * sqrt(rho * log(1 / delta))


def epsilon_of_gaussian(deviation: float, answers: int, delta: float = DELTA) -> float:
    """What so many counts tell together whose noise is Gaussian."""
    means = sqrt(answers) / deviation

    def chance(epsilon: float) -> float:
        # The second part is a product of something huge and something tiny.
        far = _normal(-epsilon / means - means / 2)
        return _normal(means / 2 - epsilon / means) - (exp(epsilon + log(far)) if far > 0 else 0.0)

    return _smallest(chance, delta)


def epsilon_of_laplace(scale: float, answers: int, delta: float = DELTA) -> float:
    """The same with Laplace noise; its scale is not its standard deviation, which is larger by the root of 2."""
    each = 1 / scale
    most = answers * each
    width = min(most, answers * each * each / 2 + _TAILS * each * sqrt(answers))
    steps = max(1, int(_GRID * each / (width + each)))
    step = each / steps
    losses = [0.0] * (2 * _GRID)
    for place, mass in _losses(each, steps):
        losses[place] += mass  # from the end for those below zero
    summed = _transformed([one**answers for one in _transformed([complex(one) for one in losses], -1)], 1)
    found = [
        (place * step, max(0.0, one.real / len(losses))) for place, one in enumerate(summed[:_GRID]) if place
    ]

    def chance(epsilon: float) -> float:
        return sum(-mass * expm1(epsilon - loss) for loss, mass in found if loss > epsilon)

    return min(most, _smallest(chance, delta))


# --- inside -----------------------------------------------------------------------------------------------------------


def _normal(value: float) -> float:
    return erfc(-value / sqrt(2)) / 2


def _smallest(chance: Callable[[float], float], delta: float) -> float:
    """The smallest epsilon whose chance to fail is delta: the larger it is, the smaller is that."""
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
    """The loss of one answer with Laplace noise, on a grid of so many steps up to its largest, `each`. What lies
    between two points is divided among them, so that its mean stays."""
    found = [(steps, 0.5), (-steps, exp(-each) / 2)]
    for place in range(-steps, steps):
        low, high = place * each / steps, (place + 1) * each / steps
        edges = [exp((one - each) / 2) / 2 for one in (low, high)]
        mass = edges[1] - edges[0]
        mean = ((high - 2) * edges[1] - (low - 2) * edges[0]) / mass
        upper = mass * (mean - low) / (high - low)
        found += [(place, mass - upper), (place + 1, upper)]
    return found


def _transformed(values: Sequence[complex], sign: int) -> list[complex]:
    """Cooley and Tukey's transform, of as many values as a power of 2 has."""
    if len(values) == 1:
        return list(values)
    even, odd = _transformed(values[::2], sign), _transformed(values[1::2], sign)
    turned = [cmath.exp(sign * 2j * pi * place / len(values)) * one for place, one in enumerate(odd)]
    return [a + b for a, b in zip(even, turned, strict=True)] + [
        a - b for a, b in zip(even, turned, strict=True)
    ]
