"""Sums survive being written and read, and what can be read in two ways is refused."""

from __future__ import annotations

from decimal import Decimal

import pytest
from hypothesis import given, strategies as st

from consilium.formats import money
from consilium.ledger.codec import UINT_MAX
from consilium.ledger.errors import Refused

UNITS = st.integers(-UINT_MAX, UINT_MAX)
DIGITS = st.integers(0, 4)


@given(UNITS, DIGITS)
def test_a_formatted_amount_round_trips(units: int, digits: int) -> None:
    text = money.written(units, digits)
    assert money.minor_units(text, digits) == units
    assert money.minor_units(Decimal(text), digits) == units
    assert money.with_currency(f"{text} USD") == (text, "USD")


@given(st.integers(1_000, 10**15), st.sampled_from([",.", ".,", " .", " ,", "'.", "\u202f,"]))
def test_common_thousands_separators_are_accepted(units: int, signs: str) -> None:
    thousands, point = signs
    text = f"{units // 100:,}".replace(",", thousands) + f"{point}{units % 100:02}"
    assert money.minor_units(text, 2) == units


@pytest.mark.parametrize(
    ("text", "digits", "units"),
    [
        ("120", 2, 12_000),
        ("120.5", 2, 12_050),
        ("120,5", 2, 12_050),
        ("120.5000", 2, 12_050),
        ("1200.500", 2, 120_050),
        ("0.500", 2, 50),
        ("1.500", 3, 1_500),
        (Decimal("1.500"), 2, 150),
        (" +7 ", 0, 7),
        ("-0.01", 2, -1),
        ("1,234,567", 2, 123_456_700),
        ("1.234.567", 0, 1_234_567),
        ("0,125", 3, 125),
        ("12345,678", 3, 12_345_678),
        (Decimal("1.2E+3"), 2, 120_000),
        (120, 2, 12_000),
    ],
)
def test_an_amount_is_converted_to_minor_units(text: str | int | Decimal, digits: int, units: int) -> None:
    assert money.minor_units(text, digits) == units


def test_a_point_in_a_machine_written_amount_is_always_decimal() -> None:
    assert money.minor_units("1.500", 2, by_program=True) == 150
    with pytest.raises(Refused, match=r"1,500"):
        money.minor_units("1,500", 2, by_program=True)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("1,234", "money.bad_sum"),
        ("1.234", "money.bad_sum"),
        ("1.500", "money.bad_sum"),
        ("-120.500", "money.bad_sum"),
        ("1,23,456.00", "money.bad_sum"),
        ("12.50.1", "money.bad_sum"),
        ("12,50,1", "money.bad_sum"),
        (".50", "money.bad_sum"),
        ("1e3", "money.bad_sum"),
        ("٣", "money.bad_sum"),
        ("", "money.bad_sum"),
        ("=1+1", "money.bad_sum"),
        ("9" * 100, "money.bad_sum"),
        (Decimal("NaN"), "money.bad_sum"),
        (Decimal("1E-999999999"), "money.bad_sum"),
        ("120.5050", "money.too_precise"),
        (Decimal("1.234"), "money.too_precise"),
        (str(UINT_MAX), "money.too_large"),
        pytest.param(10**10_000, "money.too_large", id="ten thousand digits"),
        (Decimal("1E+999999999"), "money.too_large"),
    ],
)
def test_an_invalid_amount_is_rejected(text: str | int | Decimal, code: str) -> None:
    with pytest.raises(Refused) as refused:
        money.minor_units(text, 2)
    assert refused.value.code == code


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("1,234.50 USD", ("1,234.50", "USD")),
        ("eur 20", ("20", "EUR")),
        ("20CHF", ("20", "CHF")),
        ("-5", ("-5", None)),
        ("1 234,50\u00a0EUR", ("1 234,50", "EUR")),
    ],
)
def test_the_currency_may_precede_or_follow_the_amount(text: str, parts: tuple[str, str | None]) -> None:
    assert money.with_currency(text) == parts


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("$120", "money.bad_currency"),
        ("20 €", "money.bad_currency"),
        ("USD 20 EUR", "money.bad_sum"),
        ("USD", "money.bad_sum"),
        ("20 dollars", "money.bad_sum"),
        ("", "money.bad_sum"),
        ("1" * 5_000, "money.bad_sum"),
    ],
)
def test_text_with_an_invalid_amount_or_currency_is_rejected(text: str, code: str) -> None:
    with pytest.raises(Refused) as refused:
        money.with_currency(text)
    assert refused.value.code == code


def test_a_currency_code_must_have_three_letters() -> None:
    assert (money.currency_code(" usd "), money.digits_of("USD"), money.digits_of("JPY")) == ("USD", 2, 0)
    for text in ("US", "USDT", "U5D", "€"):
        with pytest.raises(Refused, match=r"money\.bad_currency"):
            money.currency_code(text)
