"""Parse a regression model over a study's columns.

    {"model": "logistic", "outcome": "num > 0", "terms": ["age", "sex", "diagnoses = J45"]}

A number is one term. A category becomes one indicator for each of its values but the first, which is the reference.
Only the outcome may compare a number with a threshold, because two terms with nearly the same threshold would describe
the few patients between them.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.questions.errors import BAD_MODEL
from consilium.applications.questions.model.design import CHARS_MAX, Column, Design, Filter, word
from consilium.applications.questions.model.secure.values import Values, holds, listed_terms, value_at
from consilium.formats import money, text_files

TERMS_MAX: Final = 30
"""The maximum number of coefficients besides the intercept."""
INTERCEPT: Final = "intercept"

Family = Literal["linear", "logistic", "poisson"]
_Text = Annotated[str, msgspec.Meta(max_length=2 * CHARS_MAX)]
_COMPARISON: Final = re.compile(r"([^<>=]+)(<=|>=|==|<|>|=)(.+)")


class ModelDefinition(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A model as the requester writes and publishes it."""

    model: Family
    outcome: _Text
    terms: Annotated[list[_Text], msgspec.Meta(max_length=TERMS_MAX)]
    title: _Text = ""


@dataclass(frozen=True, slots=True)
class Variable:
    """A number column, or the indicator of a condition. A reference category has no coefficient."""

    label: str
    condition: Filter
    is_indicator: bool
    is_reference: bool = False

    def value(self, study: Design, values: Values) -> int | None:
        """Return a patient's value as a scaled integer, or None if it is missing."""
        if self.is_indicator:
            is_met = holds(study, self.condition, values)
            return None if is_met is None else int(is_met)
        number = value_at(study, self.condition.column, values)
        return number if isinstance(number, int) else None

    def scale(self, study: Design) -> int:
        """Return the power of ten by which `value` multiplies a number in order to store it as an integer. It is 1 for
        an indicator.
        """
        return 1 if self.is_indicator else int(10 ** study.columns[self.condition.column].digits)


@dataclass(frozen=True, slots=True)
class Formula:
    """A parsed model. `variables` begins with the outcome, and a stop reason refers to indexes in it."""

    definition: ModelDefinition
    variables: tuple[Variable, ...]

    @property
    def terms(self) -> list[Variable]:
        """The variables that have a coefficient."""
        return [variable for variable in self.variables[1:] if not variable.is_reference]


def read(raw: bytes, study: Design) -> Formula:
    """Parse a model file. Raises `questions.bad_model`, or `questions.bad_questions` for an unknown column."""
    try:
        definition = msgspec.convert(text_files.read_json(raw, "the model"), ModelDefinition)
    except (ValueError, msgspec.ValidationError) as error:
        raise BAD_MODEL(str(error)) from None
    outcome = _outcome(definition, study)
    variables = [variable for term_text in definition.terms for variable in _term(term_text, study)]
    for position, variable in enumerate(variables):
        if any(variable.condition == earlier_variable.condition for earlier_variable in variables[:position]):
            raise BAD_MODEL(f"the term {variable.label} is named twice")
        is_multi_valued = study.columns[variable.condition.column].kind == "words"
        if variable.condition == outcome.condition or (
            variable.condition.column == outcome.condition.column and not is_multi_valued
        ):
            raise BAD_MODEL(f"{variable.label} is the outcome, so it cannot also be a term")
    formula = Formula(definition, (outcome, *variables))
    if len(formula.terms) > TERMS_MAX:
        raise BAD_MODEL(f"the model has {len(formula.terms)} coefficients; the limit is {TERMS_MAX}")
    return formula


def read_file(raw: bytes, study: Design) -> Formula:
    """Parse a new model file as `read` does, but refuse a threshold with two readings, such as `1.500`."""
    formula = read(raw, study)
    column_index, _, operand = _split(formula.definition.outcome, study)
    column = study.columns[column_index]
    if column.kind == "number" and column.digits < 3 and (reason := money.ambiguity(operand, column.digits)):
        raise BAD_MODEL(f"the outcome's threshold: {reason}")
    return formula


def _outcome(definition: ModelDefinition, study: Design) -> Variable:
    column_index, operator, operand = _split(definition.outcome, study)
    column = study.columns[column_index]
    if definition.model != "logistic":
        if operator or column.kind != "number":
            raise BAD_MODEL(f"the outcome of a {definition.model} model must be a number column")
        if definition.model == "poisson" and (column.digits or column.low < 0):
            raise BAD_MODEL(f"a Poisson model needs a count, but {column.name} can be negative or fractional")
        return Variable(column.name, Filter(column_index), False)
    if column.kind != "number" and operator:
        return _indicator(study, column_index, operator, operand)
    if column.kind == "number" and operator in ("<", "<=", ">", ">="):
        return _threshold(column, column_index, operator, operand)
    if column.kind == "number" and not operator and (column.low, column.high, column.digits) == (0, 1, 0):
        return Variable(column.name, Filter(column_index, low=1), True)
    example = f"{column.name} > 0" if column.kind == "number" else f"{column.name} = VALUE"
    raise BAD_MODEL(f"the outcome of a logistic model must be a condition, such as `{example}`")


def _term(term_text: str, study: Design) -> list[Variable]:
    column_index, operator, operand = _split(term_text, study)
    column = study.columns[column_index]
    if column.kind == "number":
        if operator:
            raise BAD_MODEL(f"the term {term_text!r} has a condition: name only the column {column.name}")
        return [Variable(column.name, Filter(column_index), False)]
    if operator:
        return [_indicator(study, column_index, operator, operand)]
    if column.kind == "words" or len(column.values) < 2:
        raise BAD_MODEL(f"the term {column.name} needs a value, as in `{column.name} = VALUE`")
    return [
        Variable(f"{column.name} = {value}", Filter(column_index, (value,)), True, value == column.values[0])
        for value in column.values
    ]


def _split(expression: str, study: Design) -> tuple[int, str, str]:
    """Return the column, operator and operand of an expression. The last two are empty for a column alone."""
    match = _COMPARISON.fullmatch(word(expression))
    if match is None or any(column.name == word(expression) for column in study.columns):
        return study.place(expression), "", ""
    return study.place(match[1]), match[2], match[3].strip()


def _indicator(study: Design, column_index: int, operator: str, category: str) -> Variable:
    column = study.columns[column_index]
    allowed_values = listed_terms(study, column_index) if column.kind == "words" else column.values
    if operator not in ("=", "==") or category not in allowed_values:
        allowed_text = ", ".join(allowed_values)[:CHARS_MAX] or "none"
        raise BAD_MODEL(
            f"{column.name} can only equal one of the `values` that the study lists: {allowed_text}"
        )
    return Variable(f"{column.name} = {category}", Filter(column_index, (category,)), True)


def _threshold(column: Column, column_index: int, operator: str, operand: str) -> Variable:
    try:
        number = column.number(operand)
    except ValueError as error:
        raise BAD_MODEL(f"the outcome's threshold: {error}") from None
    if float(column.written(number)) != float(operand.replace(",", ".")):
        raise BAD_MODEL(f"the threshold {operand} has more decimal places than the column {column.name}")
    edge = number + (operator in (">", "<="))
    condition = Filter(column_index, low=edge) if operator[0] == ">" else Filter(column_index, high=edge)
    return Variable(f"{column.name} {operator} {column.written(number)}", condition, True)
