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
from typing import Final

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
"""The highest statistical leverage that a patient may have. Above it, the model would reproduce that patient's outcome
almost exactly.
"""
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


@dataclass(frozen=True, slots=True)
class _StartingStatistics:
    """The statistics from round 1. `factor` is the Cholesky factor of the centred cross products."""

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
        self._binary_filters: dict[int, Filter] = {}
        for position, variable in enumerate(formula.variables):
            column = study.columns[variable.condition.column]
            if variable.is_indicator:
                self._binary_filters[position] = variable.condition
            elif column.high == column.low + 1:
                self._binary_filters[position] = Filter(variable.condition.column, low=column.high)
        self.groups: Sequence[Group] = [(condition,) for condition in self._binary_filters.values()]

    def includes(self, values: Values) -> bool:
        return all(variable.value(self.study, values) is not None for variable in self.formula.variables)

    def outcome(self, values: Values) -> bool | None:
        return holds(self.study, self._binary_filters[0], values) if 0 in self._binary_filters else None

    def missing(self, rows: Sequence[Values]) -> list[Missing]:
        return count_missing(self.study, [variable.condition for variable in self.formula.variables], rows)

    def screening(self, rows: Sequence[Values]) -> list[int]:
        """Count the patients who differ from each variable's most common value, and cross-tabulate binary variables."""
        counts = []
        for variable in self.formula.variables:
            frequencies = Counter(variable.value(self.study, row) for row in rows)
            counts.append(len(rows) - max(frequencies.values(), default=0))
        flags = [
            [holds(self.study, condition, row) for row in rows] for condition in self._binary_filters.values()
        ]
        for first_flags, second_flags in combinations(flags, 2):
            cells = Counter(zip(first_flags, second_flags, strict=True))
            counts += [cells[cell] for cell in product((False, True), (False, True))]
        return counts

    def step(
        self, rows: Sequence[Values], missing: Sequence[Missing], totals: Sequence[Sequence[int]]
    ) -> list[int] | Result:
        self._check_screening(totals[0])
        columns = [[term.value(self.study, row) or 0 for row in rows] for term in self._terms]
        outcome = self.formula.variables[0]
        outcomes = [(outcome.value(self.study, row) or 0) / outcome.scale(self.study) for row in rows]
        if len(totals) == 1:
            return [*self._cross_products(columns, outcomes), *missing_vector(missing)]
        start_statistics = self._start(totals[1])
        coefficients_or_result = self._iterate(start_statistics, totals[2:])
        if isinstance(coefficients_or_result, Result):
            return coefficients_or_result
        if len(totals) >= ROUNDS_MAX - 1:
            raise StopAggregation("no_convergence")
        centred_columns = [
            [term_value - mean for term_value in column]
            for column, mean in zip(columns, start_statistics.means, strict=True)
        ]
        design_columns = [[1.0] * len(rows), *centred_columns]
        design_rows = list(zip(*design_columns, strict=True))
        is_first = len(totals) == 2
        has_high_leverage = is_first and any(
            numerics.inverse_form(start_statistics.factor, design_row) > LEVERAGE_MAX
            for design_row in design_rows
        )
        likelihoods = [
            _likelihood(self._family, dot(design_row, coefficients_or_result), observed)
            for design_row, observed in zip(design_rows, outcomes, strict=True)
        ]
        deviances, residuals, weights = (
            [likelihood[index] for likelihood in likelihoods] for index in range(3)
        )
        weighted_columns = [list(map(mul, weights, column, strict=True)) for column in design_columns]
        hessian = [
            dot(weighted_column, column)
            for index, weighted_column in enumerate(weighted_columns)
            for column in design_columns[: index + 1]
        ]
        sums = [fsum(deviances), *(dot(residuals, column) for column in design_columns), *hessian]
        return [int(has_high_leverage), *(round(total * UNIT) for total in sums)]

    def _check_screening(self, counts: Sequence[int]) -> None:
        smallest, variable_count = self.study.smallest, len(self.formula.variables)
        for position, varying_count in enumerate(counts[:variable_count]):
            if varying_count < smallest:
                raise StopAggregation("small_group" if varying_count else "constant", position)
        remaining_counts = iter(counts[variable_count:])
        for first_position, second_position in combinations(self._binary_filters, 2):
            cells = list(islice(remaining_counts, 4))
            if first_position == 0 and self._family == "logistic" and 0 in cells:
                raise StopAggregation("separation", second_position)
            if any(0 < cell < smallest for cell in cells):
                raise StopAggregation("small_group", first_position, second_position)

    def _cross_products(self, columns: list[list[int]], outcomes: list[float]) -> list[int]:
        design_columns = [[1] * len(outcomes), *columns]
        responses = [round(_starting_response(self._family, outcome) * UNIT) for outcome in outcomes]
        products = [
            sum(map(mul, column, other_column, strict=True))
            for index, column in enumerate(design_columns)
            for other_column in design_columns[: index + 1]
        ]
        return [*(sum(map(mul, responses, column, strict=True)) for column in design_columns), *products]

    def _start(self, summed_vector: Sequence[int]) -> _StartingStatistics:
        responses, products = summed_vector[: self._size], _triangle(summed_vector[self._size :], self._size)
        sums = [row[0] for row in products]
        patient_count = sums[0]
        if patient_count < PATIENTS_PER_COEFFICIENT_MIN * self._size:
            raise StopAggregation("too_few_patients")
        # Centring in integers loses no precision, even if a mean is large in relation to the spread.
        centred_products: Matrix = [[float(patient_count)]]
        right_side = [responses[0] / UNIT]
        for row_index in range(1, self._size):
            centred_products.append(
                [
                    (patient_count * cross_product - sums[row_index] * sums[column_index]) / patient_count
                    for column_index, cross_product in enumerate(products[row_index])
                ]
            )
            right_side.append(
                (patient_count * responses[row_index] - sums[row_index] * responses[0])
                / (patient_count * UNIT)
            )
        try:
            factor = numerics.cholesky(centred_products)
        except SingularMatrix as error:
            raise StopAggregation("collinear", *self._position(error.position)) from None
        spreads = [
            1.0
            if not row_index or self._terms[row_index - 1].is_indicator
            else sqrt(row[row_index] / patient_count)
            for row_index, row in enumerate(centred_products)
        ]
        means, missing = (
            [column_sum / patient_count for column_sum in sums[1:]],
            summed_vector[self._size * (self._size + 3) // 2 :],
        )
        return _StartingStatistics(
            patient_count, means, spreads, factor, numerics.solve(factor, right_side), missing
        )

    def _iterate(
        self, start_statistics: _StartingStatistics, totals: Sequence[Sequence[int]]
    ) -> list[float] | Result:
        """Replay the Newton steps so far, and return the next coefficients to evaluate or else the result."""
        coefficients = best_coefficients = start_statistics.coefficients
        lowest_deviance = float("inf")
        for high_leverage_sites, *fixed_point_sums in totals:
            if high_leverage_sites:
                raise StopAggregation("small_group")
            deviance, *sums = (fixed_point_sum / UNIT for fixed_point_sum in fixed_point_sums)
            if deviance > lowest_deviance + _DEVIANCE_TOLERANCE * (1 + abs(lowest_deviance)):
                coefficients = [
                    (coefficient + best_coefficient) / 2
                    for coefficient, best_coefficient in zip(coefficients, best_coefficients, strict=True)
                ]
                continue
            if self._family == "logistic" and deviance < _SEPARATED_DEVIANCE:
                raise StopAggregation("separation")
            try:
                factor = numerics.cholesky(_triangle(sums[self._size :], self._size))
            except SingularMatrix:
                raise StopAggregation("separation") from None
            step = numerics.solve(factor, sums)
            best_coefficients, lowest_deviance = coefficients, deviance
            coefficients = [
                coefficient + change for coefficient, change in zip(best_coefficients, step, strict=True)
            ]
            changes = [
                abs(scaled_step) for scaled_step in map(mul, step, start_statistics.spreads, strict=True)
            ]
            if self._family == "linear" or max(changes) < STEP_TOLERANCE:
                return self._result(start_statistics, coefficients, factor, max(deviance, 0.0))
            if max(changes) > _DIVERGING_STEP and dot(step, sums) < _FLAT_DECREMENT:
                largest_change_index = max(range(1, self._size), key=changes.__getitem__, default=0)
                raise StopAggregation("separation", *self._position(largest_change_index))
        return coefficients

    def _result(
        self,
        start_statistics: _StartingStatistics,
        coefficients: list[float],
        factor: Matrix,
        deviance: float,
    ) -> Result:
        """Build the final result, converting the coefficients from centred, scaled data back to the columns' units."""
        dispersion = deviance / (start_statistics.persons - self._size) if self._family == "linear" else 1.0
        contrasts = [[1.0, *(-mean for mean in start_statistics.means)]]
        for term_index, term in enumerate(self._terms, 1):
            contrasts.append(
                [float(term.scale(self.study) * (index == term_index)) for index in range(self._size)]
            )
        return Result(
            missing=missing_totals(start_statistics.missing, self.study.smallest),
            persons=start_statistics.persons,
            estimates=[dot(contrast, coefficients) for contrast in contrasts],
            standard_errors=[
                sqrt(dispersion * numerics.inverse_form(factor, contrast)) for contrast in contrasts
            ],
            deviance=deviance,
        )

    def _position(self, coefficient_index: int) -> list[int]:
        """Return the position of a coefficient's variable in the formula. The intercept has none."""
        return [self.formula.variables.index(self._terms[coefficient_index - 1])] if coefficient_index else []


def _triangle[N: (int, float)](numbers: Sequence[N], size: int) -> list[list[N]]:
    remaining_numbers = iter(numbers)
    return [list(islice(remaining_numbers, length)) for length in range(1, size + 1)]


def _starting_response(family: Family, outcome: float) -> float:
    """Return an approximation of the outcome's link function that is always finite, for the starting estimate."""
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
