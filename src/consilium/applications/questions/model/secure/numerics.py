"""The linear algebra and the quantiles that a regression needs.

The matrix functions use only operations that IEEE 754 defines exactly, and `fsum`. Every institution therefore derives
bit-identical coefficients from the same totals, whatever its processor.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import cos, fsum, pi, sin, sqrt, tan
from operator import mul
from statistics import NormalDist
from typing import Final

PIVOT_MIN: Final = 1e-10
"""A column is collinear if the earlier columns leave less than this share of its variance unexplained."""
NORMAL_95: Final = NormalDist().inv_cdf(0.975)
_SERIES_DEGREES_MAX: Final = 2_000
_BISECTIONS: Final = 50

Matrix = list[list[float]]
"""The lower triangle of a matrix, row by row."""


class SingularMatrix(ArithmeticError):
    """The column at `position` is a linear combination of the earlier ones."""

    def __init__(self, position: int) -> None:
        super().__init__(position)
        self.position: Final = position


def dot(left: Iterable[float], right: Iterable[float]) -> float:
    """Return the scalar product over the length of the shorter vector."""
    return fsum(map(mul, left, right, strict=False))


def cholesky(matrix: Matrix) -> Matrix:
    """Return the Cholesky factor of a symmetric matrix. Raises SingularMatrix."""
    factor: Matrix = []
    for position, row in enumerate(matrix):
        factor_row = forward(factor, row)
        pivot = row[position] - dot(factor_row, factor_row)
        if pivot <= PIVOT_MIN * abs(row[position]):
            raise SingularMatrix(position)
        factor.append([*factor_row, sqrt(pivot)])
    return factor


def forward(factor: Matrix, vector: Sequence[float]) -> list[float]:
    """Solve `factor · x = vector`."""
    solution: list[float] = []
    for row, value in zip(factor, vector, strict=False):
        solution.append((value - dot(row, solution)) / row[-1])
    return solution


def solve(factor: Matrix, vector: Sequence[float]) -> list[float]:
    """Solve `matrix · x = vector`, given the matrix's Cholesky factor."""
    solution = forward(factor, vector)
    for index in reversed(range(len(factor))):
        solved_sum = dot((row[index] for row in factor[index + 1 :]), solution[index + 1 :])
        solution[index] = (solution[index] - solved_sum) / factor[index][index]
    return solution


def inverse_form(factor: Matrix, vector: Sequence[float]) -> float:
    """Return `vector · matrix⁻¹ · vector`, given the matrix's Cholesky factor."""
    forward_solution = forward(factor, vector)
    return dot(forward_solution, forward_solution)


def student_95(degrees: int) -> float:
    """Return the half-width of a 95% interval of Student's t distribution."""
    if degrees > _SERIES_DEGREES_MAX:
        return NORMAL_95 + (NORMAL_95**3 + NORMAL_95) / (4 * degrees)
    low, high = 0.0, pi / 2
    for _ in range(_BISECTIONS):
        angle = (low + high) / 2
        low, high = (angle, high) if _student_coverage(angle, degrees) < 0.95 else (low, angle)
    return sqrt(degrees) * tan(low)


def _student_coverage(angle: float, degrees: int) -> float:
    """Return the probability that |t| is below `sqrt(degrees) · tan(angle)`, which is a finite series in the cosine."""
    is_odd = degrees % 2
    term, series = cos(angle) if is_odd else 1.0, 0.0
    for power in range(is_odd, degrees - 1, 2):
        series += term
        term *= cos(angle) ** 2 * (power + 1) / (power + 2)
    return (angle + sin(angle) * series) * 2 / pi if is_odd else sin(angle) * series
