"""A risk model's study and formula, as a statistician types them, are understood or refused."""

import pytest

from consilium.applications.questions.model import design_checks
from consilium.applications.questions.model.secure import formula
from consilium.applications.questions.tests.consortium import raw
from consilium.ledger.api import Refused

RANGE = {"from": 0, "to": 5000}
COLUMNS = {"age": RANGE, "cost": RANGE | {"digits": 2}, "sex": {"values": ["female", "male"]}}


def read(columns=None, **changes):
    study = design_checks.read_file(raw({"columns": COLUMNS | (columns or {})}))
    return formula.read_file(
        raw({"model": "logistic", "outcome": "cost > 10", "terms": ["age"]} | changes), study
    )


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"columns": {"age": RANGE | {"unit": "months"}}}, "age in years"),
        ({"columns": {"sex": {"values": ["F", "M"], "source": "sex"}}}, "female or male"),
        ({"columns": {"a1c": RANGE | {"unit": "%", "source": "Observation HbA1c"}}}, "4548-4"),
        ({"outcome": "cost > 1,000"}, "1,000"),
        ({"outcome": "cost > 1.500"}, "may be 1500"),
        ({"outcome": "cost > 10 and age > 65"}, "threshold"),
        ({"outcome": "cost => 10"}, "must be a condition"),
        ({"terms": ["age + sex"]}, "column"),
        ({"terms": ["log(age)"]}, "column"),
        ({"terms": ["age >= 65"]}, "has a condition"),
        ({"terms": ["sex != male"]}, "column"),
    ],
)
def test_a_value_that_would_be_misread_is_refused(changes, reason):
    with pytest.raises(Refused, match=reason):
        read(**changes)


def test_case_spaces_and_a_decimal_comma_are_understood():
    variables = read(outcome="Cost>=7,5", terms=["Sex == Male"]).variables
    assert [variable.label for variable in variables] == ["cost >= 7.50", "sex = male"]
