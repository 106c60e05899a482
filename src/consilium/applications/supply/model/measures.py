"""Exact arithmetic for goods that are measured. The ledger counts them in steps, such as 0.001 LTR.

Source: UN/CEFACT Recommendation 20.
"""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction
from typing import Final, NamedTuple

from consilium.applications.supply.contract.packs import PACKS_MAX
from consilium.applications.supply.errors import TOO_PRECISE

USUAL_EXPONENT: Final = -3
EXPONENT_MAX: Final = 18
_METRIC: Final = {
    unit: (base, exponent)
    for base, units in {
        "LTR": {"4G": -6, "MLT": -3, "CMQ": -3, "CLT": -2, "DLT": -1, "DMQ": 0, "HLT": 2, "MTQ": 3},
        "GRM": {"MC": -6, "MGM": -3, "KGM": 3, "TNE": 6},
        "MTR": {"MMT": -3, "CMT": -2},
        "MTK": {"MMK": -6, "CMK": -4},
    }.items()
    for unit, exponent in units.items()
}
"""Each metric unit as a power of ten of a base unit. Other units are not converted."""


class Step(NamedTuple):
    """The smallest quantity that the ledger counts: `10 ** exponent` of `unit`, or one pack if `unit` is empty."""

    unit: str = ""
    exponent: int = 0

    def size_in(self, unit: str) -> Fraction | None:
        """Return the size of a step in a unit, or None if the units cannot be converted."""
        (base, own_exponent), (other_base, other_exponent) = (
            _METRIC.get(unit_code, (unit_code, 0)) for unit_code in (self.unit, unit)
        )
        return Fraction(10) ** (self.exponent + own_exponent - other_exponent) if base == other_base else None

    def steps_in(self, quantity: int | Decimal, unit: str) -> int | None:
        """Return the number of steps in a quantity, or None unless it is a whole number."""
        size = self.size_in(unit)
        steps = None if size is None else Fraction(quantity) / size
        return int(steps) if steps is not None and steps.denominator == 1 else None

    def quantity(self, steps: int) -> int | Decimal:
        """Convert a ledger count to a quantity in `unit`. For example, 1500 steps of 0.001 LTR are 1.5 LTR."""
        return Decimal(f"{Decimal(steps).scaleb(self.exponent).normalize():f}") if self.unit else steps

    def text(self, steps: int) -> str:
        """Format a number of steps, with the unit if there is one."""
        return format_quantity(self.quantity(steps), self.unit)


def format_quantity(quantity: int | Decimal, unit: str) -> str:
    """Format a quantity, such as `15.5 LTR`, or a bare number of packs."""
    return f"{quantity:f} {unit}" if isinstance(quantity, Decimal) else f"{quantity} {unit}".strip()


def step_for(quantity: int | Decimal, unit: str) -> Step:
    """Choose the increment in which the ledger counts a new lot: a thousandth of its unit, unless the quantity is too
    precise or too large for that.

    Raises Refused `supply.too_precise`.
    """
    if not unit:
        return Step()
    for exponent in sorted(
        range(-EXPONENT_MAX, EXPONENT_MAX), key=lambda exponent: abs(exponent - USUAL_EXPONENT)
    ):
        steps = Step(unit, exponent).steps_in(quantity, unit)
        if steps is not None and steps <= PACKS_MAX:
            return Step(unit, exponent)
    raise TOO_PRECISE(f"{format_quantity(quantity, unit)} has more than seven significant digits")
