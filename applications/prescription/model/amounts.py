"""Amounts in the prescription's unit, and their parts of the whole, in which the chain counts.

A filling takes the parts between what was given before and what is given after it. So rounding never adds up: when the
last tablet is given, the last part is.

Thirteen of sixty tablets would say that there are sixty: no other share is the same. So the chain is told a little less
of what was given within a portion, by up to one tablet: how much less only the slip's readers know.
"""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction
from typing import Final

from consilium.applications.prescription.contract import WHOLE
from consilium.applications.prescription.errors import NO_AMOUNT
from consilium.applications.prescription.model.document import Limits
from consilium.ledger.api import Tag

AMOUNT_MAX: Final = Decimal(10) ** 12
PLACES_MAX: Final = 6
"""Behind the point."""

_LESS: Final = Tag("consilium/prescription/less/1")


def is_amount(amount: Decimal) -> bool:
    """Whether so much can be given."""
    exponent = amount.as_tuple().exponent
    return isinstance(exponent, int) and exponent >= -PLACES_MAX and 0 < amount <= AMOUNT_MAX


def require_amount(amount: Decimal) -> Decimal:
    """An amount that can be given. Raises Refused `prescription.no_amount`."""
    if not is_amount(amount):
        raise NO_AMOUNT(f"{amount!s:.40}: more than 0, with {PLACES_MAX} places behind the point at most")
    return amount


def parts_of(given: Decimal | Fraction, total: Decimal) -> int:
    """How many parts are gone once so much was given."""
    return int(WHOLE * Fraction(given) // Fraction(total))


def told_of(given: Decimal | Fraction, limits: Limits, key: bytes) -> int:
    """How many parts are gone on the chain once so much was given. `key` is the slip's document key. Portions end where
    they do."""
    portion, exact = Fraction(limits.portion), Fraction(given)
    if exact >= limits.total:
        return parts_of(exact, limits.total)
    within = exact % portion
    less = Fraction(int.from_bytes(_LESS.digest(key)[:8], "big"), 2**64)
    return parts_of(exact - less * min(within, portion - within, Fraction(1)), limits.total)


def given_of(parts: int, total: Decimal) -> Fraction:
    """How much so many parts are."""
    return Fraction(total) * parts / WHOLE


def most_of(portion: Decimal, total: Decimal) -> int:
    """The parts that a portion takes at most, wherever it begins."""
    return min(-int(-WHOLE * Fraction(portion) // Fraction(total)), WHOLE)


def written(amount: Decimal | Fraction) -> str:
    """As people write it: `20`, `2.5`."""
    value = (
        amount if isinstance(amount, Decimal) else round(Decimal(amount.numerator) / amount.denominator, 3)
    )
    text = f"{value:f}"
    return text.rstrip("0").rstrip(".") if "." in text else text
