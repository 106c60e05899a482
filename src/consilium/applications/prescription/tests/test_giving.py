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
def test_an_amount_is_in_the_unit_of_prescriptions(text: str, amount: str, unit: str) -> None:
    given = typed_orders.dispense(None, typed_orders.amount(text), datetime(2026, 3, 2, tzinfo=UTC))
    assert (given.amount, given.unit) == (Decimal(amount), unit)


def test_who_types_the_same_event_again_means_the_same() -> None:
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
def test_when_it_was_given_is_a_moment_that_is_over(text: str, says: str) -> None:
    with pytest.raises(Refused, match="bad_value") as refusal:
        dispensing.past(text)
    assert says in refusal.value.detail


def test_a_time_is_typed_with_a_blank_or_a_t() -> None:
    assert dispensing.past("2023-12-20 09:30+01:00") == dispensing.past("2023-12-20T08:30Z")
