"""Convert between quantities in the prescription's unit and the parts that the ledger counts.

A fill takes the difference between the cumulative parts before and after it. Rounding errors therefore do not
accumulate, and the last tablet takes the last part.

An exact fraction such as 13/60 would reveal that 60 tablets were prescribed. Within a portion, the client therefore
reports up to one unit less to the ledger than was dispensed, by an offset that only the slip's readers know.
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
"""The maximum number of decimal places in a quantity."""

_BLUR_TAG: Final = Tag("consilium/prescription/less/1")


def is_amount(amount: Decimal) -> bool:
    """Return whether a quantity is positive and within the limits of size and precision."""
    exponent = amount.as_tuple().exponent
    return isinstance(exponent, int) and exponent >= -PLACES_MAX and 0 < amount <= AMOUNT_MAX


def require_amount(amount: Decimal) -> Decimal:
    """Return the quantity if it is valid. Raises Refused `prescription.no_amount`."""
    if not is_amount(amount):
        raise NO_AMOUNT(f"{amount!s:.40}: it must be more than 0, with at most {PLACES_MAX} decimal places")
    return amount


def parts_of(dispensed_quantity: Decimal | Fraction, total: Decimal) -> int:
    """Convert a cumulative dispensed quantity to parts, rounding down."""
    return int(WHOLE * Fraction(dispensed_quantity) // Fraction(total))


def blurred_parts(dispensed_quantity: Decimal | Fraction, limits: Limits, document_key: bytes) -> int:
    """Return the number of parts that the ledger records for a cumulative quantity, lowered by a secret offset to hide
    the pack size.

    `document_key` is the slip's document key. The result is exact at the boundaries of portions.
    """
    portion, exact_quantity = Fraction(limits.portion), Fraction(dispensed_quantity)
    if exact_quantity >= limits.total:
        return parts_of(exact_quantity, limits.total)
    used_of_portion = exact_quantity % portion
    blur_fraction = Fraction(int.from_bytes(_BLUR_TAG.digest(document_key)[:8], "big"), 2**64)
    return parts_of(
        exact_quantity - blur_fraction * min(used_of_portion, portion - used_of_portion, Fraction(1)),
        limits.total,
    )


def quantity_of(parts: int, total: Decimal) -> Fraction:
    """Convert parts to a quantity."""
    return Fraction(total) * parts / WHOLE


def max_parts_of(portion: Decimal, total: Decimal) -> int:
    """Return the most that one fill of `portion` can deduct on the ledger, in parts of `WHOLE`. It is rounded up, so it
    holds however much was dispensed before.
    """
    return min(-int(-WHOLE * Fraction(portion) // Fraction(total)), WHOLE)


def format_quantity(amount: Decimal | Fraction) -> str:
    """Format a quantity without trailing zeros, such as `20` or `2.5`."""
    value = (
        amount if isinstance(amount, Decimal) else round(Decimal(amount.numerator) / amount.denominator, 3)
    )
    text = f"{value:f}"
    return text.rstrip("0").rstrip(".") if "." in text else text
