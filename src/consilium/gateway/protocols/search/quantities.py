"""Number and quantity search, which respects the written precision.

`5.40` matches 5.395 to 5.405, but is exactly 5.4 with a prefix such as `lt`. A measured `<5` covers all lower
values. Units are compared as codes and never converted.

Source: FHIR R4 search.html#number, search.html#quantity.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal, InvalidOperation
from typing import Any, Final, NamedTuple

from consilium.gateway.protocols.search.predicates import (
    ValuePredicate,
    bad_value,
    remove_escapes,
    split,
    split_prefix,
)

CURRENCIES: Final = "urn:iso:std:iso:4217"
NUMBER_CHARS_MAX: Final = 40
EXPONENT_MAX: Final = 1_000
_INFINITE: Final = Decimal("Infinity")
_BELOW: Final = ("<", "<=")


class Amount(NamedTuple):
    """An inclusive range, with `low` equal to `high` for a plain value. `unit` is the display text of `code`."""

    low: Decimal
    high: Decimal
    system: str = ""
    code: str = ""
    unit: str = ""


def read(element: Any, data_type: str) -> Iterator[Amount]:
    """Yield an element's amount, or nothing if it has no value."""
    if data_type == "Range":
        yield from _range_amount(element)
    elif data_type == "Money":
        if "value" in element:
            number = _decimal(element["value"])
            yield Amount(number, number, CURRENCIES, element.get("currency", ""))
    elif not isinstance(element, Mapping):
        number = _decimal(element)
        yield Amount(number, number)
    elif "value" in element:
        number = _decimal(element["value"])
        comparator = element.get("comparator")
        yield Amount(
            -_INFINITE if comparator in _BELOW else number,
            _INFINITE if comparator and comparator not in _BELOW else number,
            *_unit(element),
        )


def _range_amount(range_element: Mapping[str, Any]) -> Iterator[Amount]:
    low, high = range_element.get("low", {}), range_element.get("high", {})
    if "value" in low or "value" in high:
        yield Amount(
            _decimal(low["value"]) if "value" in low else -_INFINITE,
            _decimal(high["value"]) if "value" in high else _INFINITE,
            *_unit(low or high),
        )


def _unit(quantity: Mapping[str, Any]) -> tuple[str, str, str]:
    return quantity.get("system", ""), quantity.get("code", ""), quantity.get("unit", "")


def _decimal(value: Any) -> Decimal:
    number = value if isinstance(value, Decimal) else Decimal(str(value))
    if not number.is_finite():
        raise ValueError(value)
    return number


def parse_number_predicate(text: str) -> ValuePredicate:
    """Parse a number search value with its prefix. Raises Refused `search.bad_value`."""
    return ValuePredicate(_amount_test(text, text))


def parse_quantity_predicate(text: str) -> ValuePredicate:
    """Parse `5.4`, `5.4|system|code` or `5.4||unit`, with a prefix. Raises Refused `search.bad_value`."""
    number, *unit = (remove_escapes(part) for part in split(text, "|"))
    if len(unit) not in (0, 2):
        raise bad_value(text, "is not a quantity: write 5.4, 5.4|system|code or 5.4||unit")
    test = _amount_test(number, text)
    system, code = unit or ("", "")
    if not system and not code:
        return ValuePredicate(test)
    if not system:
        return ValuePredicate(lambda amount: code in (amount.code, amount.unit) and test(amount))
    return ValuePredicate(
        lambda amount: amount.system == system and (not code or code == amount.code) and test(amount)
    )


def _amount_test(prefixed_number: str, text: str) -> Callable[[Amount], bool]:
    prefix, digits = split_prefix(prefixed_number)
    try:
        number = Decimal(digits) if len(digits) <= NUMBER_CHARS_MAX else Decimal("NaN")
    except InvalidOperation:
        number = Decimal("NaN")
    if not number.is_finite() or abs(number.adjusted()) > EXPONENT_MAX:
        raise bad_value(text, "does not contain a valid number")
    exponent = number.as_tuple().exponent
    tolerance = Decimal(5).scaleb(int(exponent) - 1)
    if prefix == "ap":
        tolerance = max(tolerance, abs(number) / 10)
    return _TESTS[prefix](number, tolerance)


_TESTS: Final[Mapping[str, Callable[[Decimal, Decimal], Callable[[Amount], bool]]]] = {
    "eq": lambda number, tolerance: (
        lambda amount: number - tolerance <= amount.low and (amount.high < number + tolerance)
    ),
    "ne": lambda number, tolerance: (
        lambda amount: not (number - tolerance <= amount.low and amount.high < number + tolerance)
    ),
    "gt": lambda number, tolerance: lambda amount: amount.high > number,
    "lt": lambda number, tolerance: lambda amount: amount.low < number,
    "ge": lambda number, tolerance: lambda amount: amount.high >= number,
    "le": lambda number, tolerance: lambda amount: amount.low <= number,
    "sa": lambda number, tolerance: lambda amount: amount.low > number,
    "eb": lambda number, tolerance: lambda amount: amount.high < number,
    "ap": lambda number, tolerance: (
        lambda amount: amount.low <= number + tolerance and number - tolerance <= amount.high
    ),
}
