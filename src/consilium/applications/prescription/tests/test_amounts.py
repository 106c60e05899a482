"""Amounts become parts of the whole, and whatever is given in whatever order, the last tablet takes the last part."""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction

import pytest
from hypothesis import given, strategies as st

from consilium.applications.prescription.contract import WHOLE
from consilium.applications.prescription.model import amounts
from consilium.ledger.errors import Refused

AMOUNTS = st.decimals(min_value="0.01", max_value=5_000, places=2)


@given(st.lists(AMOUNTS, min_size=1, max_size=40))
def test_the_ledger_parts_of_all_fills_add_up_to_the_total(fillings: list[Decimal]) -> None:
    total, before, taken = sum(fillings, Decimal(0)), Decimal(0), 0
    for amount in fillings:
        parts = amounts.parts_of(before + amount, total) - amounts.parts_of(before, total)
        assert abs(parts - Fraction(amount) / Fraction(total) * WHOLE) < 1
        before, taken = before + amount, taken + parts
        assert abs(amounts.quantity_of(taken, total) - Fraction(before)) <= Fraction(total) / WHOLE
    assert taken == WHOLE


@given(AMOUNTS, st.integers(min_value=0, max_value=30), st.data())
def test_a_portion_never_exceeds_the_per_fill_part_limit_at_any_offset(
    portion: Decimal, repeats: int, data: st.DataObject
) -> None:
    total = portion * (1 + repeats)
    begins = data.draw(st.decimals(min_value=0, max_value=total - portion, places=2))
    parts = amounts.parts_of(begins + portion, total) - amounts.parts_of(begins, total)
    assert parts <= amounts.max_parts_of(portion, total) <= WHOLE
    if repeats < 16:
        assert amounts.max_parts_of(portion, total) * (1 + repeats) == WHOLE


@pytest.mark.parametrize("amount", ["0", "-1", "NaN", "Infinity", "1E+13", "1E-7", "1E-999999"])
def test_an_invalid_quantity_is_rejected(amount: str) -> None:
    with pytest.raises(Refused, match="no_amount"):
        amounts.require_amount(Decimal(amount))


@pytest.mark.parametrize(
    ("amount", "text"),
    [("20", "20"), ("2.50", "2.5"), ("1E+2", "100"), (Fraction(40), "40"), (Fraction(1, 3), "0.333")],
)
def test_quantities_are_formatted_in_plain_decimal_notation(amount: str | Fraction, text: str) -> None:
    value = Decimal(amount) if isinstance(amount, str) else amount
    assert amounts.format_quantity(value) == text
