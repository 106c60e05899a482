"""What a pharmacist types at a counter, as the prescription counts it."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal

import pytest

from consilium.applications.prescription.formats import typed_orders
from consilium.applications.prescription.workflows import dispensing
from consilium.ledger.errors import Refused


@pytest.mark.parametrize(
    ("text", "amount", "unit"),
    [
        ("20 Kapseln", "20", "capsule"),
        ("1 Packung", "1", "package"),
        ("0,1 l", "100", "mL"),
        ("2.5ml", "2.5", "mL"),
        ("20", "20", ""),
        ("3 sachets", "3", "sachets"),
    ],
)
def test_a_typed_quantity_is_normalised_to_prescription_units(text: str, amount: str, unit: str) -> None:
    given = typed_orders.dispense(None, typed_orders.amount(text), datetime(2026, 3, 2, tzinfo=UTC))
    assert (given.amount, given.unit) == (Decimal(amount), unit)


def test_typed_dispenses_for_the_same_event_get_the_same_id() -> None:
    twenty, now = typed_orders.amount("20"), datetime(2026, 3, 2, tzinfo=UTC)
    ids = [
        typed_orders.dispense(None, twenty, now, event).id for event in ("linden/1", "linden/1", "harbour/1")
    ]
    assert ids[0] == ids[1] != ids[2]
    assert typed_orders.dispense(None, twenty, now).id != typed_orders.dispense(None, twenty, now).id


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("20.12.2026 09:30", "the date, time and time zone, such as 2026-12-24T09:30+01:00"),
        ("2023-12-20", "the date, time and time zone"),
        ("2023-12-20T09:30", "a time needs its zone"),
        ("2170-12-20T09:30Z", "is in the future"),
    ],
)
def test_an_invalid_or_future_supply_time_is_rejected(text: str, says: str) -> None:
    with pytest.raises(Refused, match="bad_value") as refusal:
        dispensing.parse_past_time(text)
    assert says in refusal.value.detail


def test_date_and_time_can_be_separated_by_a_space_or_a_t() -> None:
    assert dispensing.parse_past_time("2023-12-20 09:30+01:00") == dispensing.parse_past_time(
        "2023-12-20T08:30Z"
    )
