"""Quantities with units and comparators, and their three-valued comparison."""

from __future__ import annotations

import operator
from collections.abc import Callable
from decimal import Decimal, InvalidOperation
from typing import Any, Final, NamedTuple

from consilium.formats.fhir import values
from consilium.formats.terminology.codes import UCUM, system_name
from consilium.formats.terminology.truth import Truth
from consilium.formats.terminology.units import convert, ucum

OPERATORS: Final[dict[str, Callable[[Decimal, Decimal], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    "=": operator.eq,
    "!=": operator.ne,
    ">=": operator.ge,
    ">": operator.gt,
}
_COMPARATORS: Final = ("", "<", "<=", ">=", ">")
_NO_UNIT: Final = frozenset({"", "1", "{score}"})
_EXPONENT_MAX: Final = 100


class Quantity(NamedTuple):
    """A value and its unit. With a comparator, such as `<`, `value` is only a bound."""

    value: Decimal
    unit: str = ""
    comparator: str = ""

    @classmethod
    def of(cls, element: Any) -> Quantity | None:
        """Read a FHIR Quantity. Return None if it has no finite value, or has an unknown comparator."""
        if not isinstance(element, dict):
            return None
        try:
            value = Decimal(str(element.get("value")))
        except InvalidOperation:
            return None
        comparator = element.get("comparator", "")
        if not value.is_finite() or abs(value.adjusted()) > _EXPONENT_MAX or comparator not in _COMPARATORS:
            return None
        system, code, unit = (values.text(element.get(name)) for name in ("system", "code", "unit"))
        is_ucum = system_name(system) in (UCUM, "")
        return cls(value, ucum((code or unit) if is_ucum else (unit or code)), comparator)

    def to(self, unit: str, analyte: str | None = None) -> Quantity | None:
        """Convert to another unit, or return None as `convert` does."""
        value = convert(self.value, self.unit, unit, analyte)
        return None if value is None else Quantity(value, ucum(unit), self.comparator)

    def compare(
        self, relation: str, limit: Decimal | float, unit: str = "", analyte: str | None = None
    ) -> Truth:
        """Return whether the real value satisfies `relation`, a key of OPERATORS, with a limit.

        The result is unknown if the units cannot be converted, or if the comparator allows both answers. A limit
        without a unit can be compared only with a score or a quantity without a unit.
        """
        converted_quantity = self.to(unit, analyte) if {unit, self.unit} - _NO_UNIT else self
        if converted_quantity is None:
            return Truth.UNKNOWN
        comparison, bound = OPERATORS[relation], Decimal(str(limit))
        if not converted_quantity.comparator:
            return Truth.of(comparison(converted_quantity.value, bound))
        # The answer can change only at the value and at the limit, so these points represent all possible values.
        low, high = sorted((converted_quantity.value, bound))
        points = (low - abs(low) - 1, low, (low + high) / 2, high, high + abs(high) + 1)
        answers = {
            comparison(point, bound)
            for point in points
            if OPERATORS[converted_quantity.comparator](point, converted_quantity.value)
        }
        return Truth.of(answers.pop()) if len(answers) == 1 else Truth.UNKNOWN
