"""What people type at a counter."""

from __future__ import annotations

from decimal import Decimal

import pytest

from consilium.applications.prescription.formats import typed_orders
from consilium.ledger.errors import Refused


@pytest.mark.parametrize(
    ("text", "value", "unit"),
    [
        ("20", "20", ""),
        (" 20 capsules ", "20", "capsules"),
        ("2.5 ml", "2.5", "ml"),
        ("2,5ml", "2.5", "ml"),
        ("0.125 mg", "0.125", "mg"),
        ("1000", "1000", ""),
    ],
)
def test_a_typed_quantity_is_parsed_into_value_and_unit(text: str, value: str, unit: str) -> None:
    assert typed_orders.amount(text) == (Decimal(value), unit)


@pytest.mark.parametrize(
    "text", ["", "capsules", "0", "-3", "1.000", "1,000 ml", "20 30", "1e9", "٣", "٣ ml"]
)
def test_an_invalid_or_ambiguous_quantity_is_rejected(text: str) -> None:
    with pytest.raises(Refused) as caught:
        typed_orders.amount(text)
    assert caught.value.code == "cli.bad_value"
