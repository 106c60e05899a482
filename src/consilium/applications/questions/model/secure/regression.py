"""Fit a generalised linear model by Newton's method on the institutions' summed gradients and Hessians.

Round 1 adds up exact cross products. They give the terms' means, on which later rounds centre the data, and a least
squares starting point. Each later round adds up the deviance, gradient and Hessian at the current coefficients, in
fixed point. Every institution computes the coefficients itself, because a requester who could choose them could single
out a row.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations, islice, product
from math import exp, fsum, log, log1p, sqrt
from operator import mul
from typing import Final, TypeVar

from consilium.applications.questions.contract.version_2 import ROUNDS_MAX
from consilium.applications.questions.model.design import Design, Filter, Group
from consilium.applications.questions.model.secure import numerics
from consilium.applications.questions.model.secure.analysis import (
    Result,
    StopAggregation,
    missing_totals,
    missing_vector,
)
from consilium.applications.questions.model.secure.formula import Family, Formula
from consilium.applications.questions.model.secure.numerics import Matrix, SingularMatrix, dot
from consilium.applications.questions.model.secure.values import Missing, Values, count_missing, holds

UNIT: Final = 1 << 96
"""The fixed-point representation of 1."""
PATIENTS_PER_COEFFICIENT_MIN: Final = 3
LEVERAGE_MAX: Final = 0.99
"""The model reproduces the outcome of a patient with a higher leverage almost exactly."""
STEP_TOLERANCE: Final = 1e-7
"""A fit has converged if no term's step changes the linear predictor by more than this."""
_PREDICTOR_MAX: Final = 40.0
"""The limit of a Poisson model's linear predictor, which keeps a step that overshoots from overflowing."""
_SEPARATED_DEVIANCE: Final = 1.38
"""Just below 2 ln 2, which one misclassified patient would add to a logistic model's deviance."""
_FLAT_DECREMENT: Final = 1e-4
_DIVERGING_STEP: Final = 0.05
"""If steps stay this large although the likelihood is flat, a coefficient is growing without bound."""
_DEVIANCE_TOLERANCE: Final = 1e-7

_N = TypeVar("_N", int, float)


@dataclass(frozen=True, slots=True)
class _Start:
    """What round 1 yields. `factor` is the Cholesky factor of the centred cross products."""

    persons: int
    means: list[float]
    spreads: list[float]
    factor: Matrix
    coefficients: list[float]
    missing: Sequence[int]


class Regression:
    """The `Analysis` of a model. It uses the patients who have a value for every variable."""

    def __init__(self, study: Design, formula: Formula) -> None:
        self.study, self.formula = study, formula
        self._family, self._terms = formula.definition.model, formula.terms
        self._size = 1 + len(self._terms)
        self._binary: dict[int, Filter] = {}
        for position, one in enumerate(formula.variables):
            column = study.columns[one.condition.column]
            if one.is_indicator:
                self._binary[position] = one.condition
            elif column.high == column.low + 1:
                self._binary[position] = Filter(one.condition.column, low=column.high)
        self.groups: Sequence[Group] = [(one,) for one in self._binary.values()]

    def includes(self, values: Values) -> bool:
        return all(one.value(self.study, values) is not None for one in self.formula.variables)

    def outcome(self, values: Values) -> bool | None:
        return holds(self.study, self._binary[0], values) if 0 in self._binary else None

    def missing(self, rows: Sequence[Values]) -> list[Missing]:
        return count_missing(self.study, [one.condition for one in self.formula.variables], rows)

    def screening(self, rows: Sequence[Values]) -> list[int]:
        """Count the patients who differ from each variable's most common value, and cross-tabulate binary variables."""
        counts = []
        for variable in self.formula.variables:
            frequencies = Counter(variable.value(self.study, row) for row in rows)
            counts.append(len(rows) - max(frequencies.values(), default=0))
        flags = [[holds(self.study, one, row) for row in rows] for one in self._binary.values()]
        for first, second in combinations(flags, 2):
            cells = Counter(zip(first, second, strict=True))
            counts += [cells[cell] for cell in product((False, True), (False, True))]
        return counts

    def step(
        self, rows: Sequence[Values], missing: Sequence[Missing], totals: Sequence[Sequence[int]]
    ) -> list[int] | Result:
        self._check_screening(totals[0])
        columns = [[one.value(self.study, row) or 0 for row in rows] for one in self._terms]
        outcome = self.formula.variables[0]
        outcomes = [(outcome.value(self.study, row) or 0) / outcome.scale(self.study) for row in rows]
        if len(totals) == 1:
            return [*self._cross_products(columns, outcomes), *missing_vector(missing)]
        start = self._start(totals[1])
        found = self._iterate(start, totals[2:])
        if isinstance(found, Result):
            return found
        if len(totals) >= ROUNDS_MAX - 1:
            raise StopAggregation("no_convergence")
        centred = [[one - mean for one in column] for column, mean in zip(columns, start.means, strict=True)]
        design = [[1.0] * len(rows), *centred]
        patients = list(zip(*design, strict=True))
        is_first = len(totals) == 2
        exposed = is_first and any(
            numerics.inverse_form(start.factor, one) > LEVERAGE_MAX for one in patients
        )
        parts = [
            _likelihood(self._family, dot(one, found), y) for one, y in zip(patients, outcomes, strict=True)
        ]
        deviances, residuals, weights = ([one[at] for one in parts] for at in range(3))
        weighted = [list(map(mul, weights, column)) for column in design]
        hessian = [dot(one, other) for at, one in enumerate(weighted) for other in design[: at + 1]]
        sums = [fsum(deviances), *(dot(residuals, column) for column in design), *hessian]
        return [int(exposed), *(round(one * UNIT) for one in sums)]

    def _check_screening(self, counts: Sequence[int]) -> None:
        smallest, variables = self.study.smallest, len(self.formula.variables)
        for position, varying in enumerate(counts[:variables]):
            if varying < smallest:
                raise StopAggregation("small_group" if varying else "constant", position)
        remaining = iter(counts[variables:])
        for first, second in combinations(self._binary, 2):
            cells = list(islice(remaining, 4))
            if first == 0 and self._family == "logistic" and 0 in cells:
                raise StopAggregation("separation", second)
            if any(0 < cell < smallest for cell in cells):
                raise StopAggregation("small_group", first, second)

    def _cross_products(self, columns: list[list[int]], outcomes: list[float]) -> list[int]:
        design = [[1] * len(outcomes), *columns]
        responses = [round(_starting_response(self._family, one) * UNIT) for one in outcomes]
        products = [sum(map(mul, one, other)) for at, one in enumerate(design) for other in design[: at + 1]]
        return [*(sum(map(mul, responses, column)) for column in design), *products]

    def _start(self, total: Sequence[int]) -> _Start:
        responses, products = total[: self._size], _triangle(total[self._size :], self._size)
        sums = [row[0] for row in products]
        persons = sums[0]
        if persons < PATIENTS_PER_COEFFICIENT_MIN * self._size:
            raise StopAggregation("too_few_patients")
        # Centring in integers loses no precision, even if a mean is large in relation to the spread.
        centred: Matrix = [[float(persons)]]
        right = [responses[0] / UNIT]
        for at in range(1, self._size):
            centred.append(
                [(persons * one - sums[at] * sums[by]) / persons for by, one in enumerate(products[at])]
            )
            right.append((persons * responses[at] - sums[at] * responses[0]) / (persons * UNIT))
        try:
            factor = numerics.cholesky(centred)
        except SingularMatrix as singular:
            raise StopAggregation("collinear", *self._position(singular.position)) from None
        spreads = [
            1.0 if not at or self._terms[at - 1].is_indicator else sqrt(row[at] / persons)
            for at, row in enumerate(centred)
        ]
        means, missing = [one / persons for one in sums[1:]], total[self._size * (self._size + 3) // 2 :]
        return _Start(persons, means, spreads, factor, numerics.solve(factor, right), missing)

    def _iterate(self, start: _Start, totals: Sequence[Sequence[int]]) -> list[float] | Result:
        """Replay the Newton steps so far, and return the next coefficients to evaluate or else the result."""
        current = best = start.coefficients
        lowest = float("inf")
        for exposed, *fixed in totals:
            if exposed:
                raise StopAggregation("small_group")
            deviance, *sums = (one / UNIT for one in fixed)
            if deviance > lowest + _DEVIANCE_TOLERANCE * (1 + abs(lowest)):
                current = [(one + other) / 2 for one, other in zip(current, best, strict=True)]
                continue
            if self._family == "logistic" and deviance < _SEPARATED_DEVIANCE:
                raise StopAggregation("separation")
            try:
                factor = numerics.cholesky(_triangle(sums[self._size :], self._size))
            except SingularMatrix:
                raise StopAggregation("separation") from None
            step = numerics.solve(factor, sums)
            best, lowest = current, deviance
            current = [one + change for one, change in zip(best, step, strict=True)]
            changes = [abs(one) for one in map(mul, step, start.spreads)]
            if self._family == "linear" or max(changes) < STEP_TOLERANCE:
                return self._result(start, current, factor, max(deviance, 0.0))
            if max(changes) > _DIVERGING_STEP and dot(step, sums) < _FLAT_DECREMENT:
                largest = max(range(1, self._size), key=changes.__getitem__, default=0)
                raise StopAggregation("separation", *self._position(largest))
        return current

    def _result(self, start: _Start, coefficients: list[float], factor: Matrix, deviance: float) -> Result:
        """Undo the centring and the columns' scaling."""
        dispersion = deviance / (start.persons - self._size) if self._family == "linear" else 1.0
        contrasts = [[1.0, *(-mean for mean in start.means)]]
        for at, term in enumerate(self._terms, 1):
            contrasts.append([float(term.scale(self.study) * (other == at)) for other in range(self._size)])
        return Result(
            missing=missing_totals(start.missing, self.study.smallest),
            persons=start.persons,
            estimates=[dot(one, coefficients) for one in contrasts],
            standard_errors=[sqrt(dispersion * numerics.inverse_form(factor, one)) for one in contrasts],
            deviance=deviance,
        )

    def _position(self, coefficient: int) -> list[int]:
        """Return the position of a coefficient's variable in the formula. The intercept has none."""
        return [self.formula.variables.index(self._terms[coefficient - 1])] if coefficient else []


def _triangle(numbers: Sequence[_N], size: int) -> list[list[_N]]:
    remaining = iter(numbers)
    return [list(islice(remaining, length)) for length in range(1, size + 1)]


def _starting_response(family: Family, outcome: float) -> float:
    """Return a finite stand-in for the link function of an outcome."""
    if family == "logistic":
        return 4 * outcome - 2
    return log(outcome + 0.5) if family == "poisson" else outcome


def _likelihood(family: Family, predictor: float, outcome: float) -> tuple[float, float, float]:
    """Return one patient's deviance, residual and weight."""
    if family == "linear":
        return (outcome - predictor) ** 2, outcome - predictor, 1.0
    if family == "poisson":
        predictor = min(predictor, _PREDICTOR_MAX)
        mean = exp(predictor)
        ratio = outcome * (log(outcome) - predictor) if outcome else 0.0
        return 2 * (ratio - outcome + mean), outcome - mean, mean
    odds = exp(-abs(predictor))
    probability = (1 if predictor > 0 else odds) / (1 + odds)
    deviance = 2 * (log1p(odds) + max(-predictor if outcome else predictor, 0.0))
    return deviance, outcome - probability, odds / (1 + odds) ** 2
