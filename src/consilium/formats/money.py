"""Parse and format amounts of money as integer minor units: 120.50 US dollars are 12,050 cents.

Amounts are never rounded. A currency with two decimal places accepts `120`, `120.5` and `120.5000`, but not
`120.5050`. Separators must be unambiguous: `1,234.50` and `1.234,50` are equal, while `1,234` and `1.234` are
rejected. In machine-written numbers and the output of `written`, a point is always the decimal separator: `1.234`
Kuwaiti dinars are 1,234 fils.

Source of the decimal places: ISO 4217, list one.
"""

from __future__ import annotations

import re
import unicodedata
from decimal import Decimal
from typing import Final

from consilium.ledger.codec import UINT_MAX
from consilium.ledger.errors import Refused

DIGITS: Final = {
    **dict.fromkeys(
        ("BIF", "CLP", "DJF", "GNF", "ISK", "JPY", "KMF", "KRW", "PYG", "RWF", "UGX", "UYI", "VND", "VUV"), 0
    ),
    **dict.fromkeys(("XAF", "XOF", "XPF"), 0),
    **dict.fromkeys(("BHD", "IQD", "JOD", "KWD", "LYD", "OMR", "TND"), 3),
    **dict.fromkeys(("CLF", "UYW"), 4),
}
"""Decimal places of the currencies that do not have two."""
DIGITS_USUAL: Final = 2
WITH_THOUSANDTHS: Final = 3
"""In a currency with three decimal places, a point before three digits is always the decimal separator."""
WRITTEN_CHARS_MAX: Final = 64

_CODE: Final = re.compile(r"[A-Za-z]{3}")
_WITH_CODE: Final = re.compile(r"(?:([A-Za-z]{3})\s*)?([^A-Za-z]*?)(?:\s*([A-Za-z]{3}))?")
_WRITTEN: Final = re.compile(
    r"([+-]?)([0-9]+|[0-9]{1,3}(?:[ '\u2019\u00a0\u202f][0-9]{3})+)(?:([.,])([0-9]+))?"
)
_GROUPED: Final = re.compile(
    r"[+-]?[0-9]{1,3}(?:,[0-9]{3}){2,}(?:\.[0-9]+)?|[+-]?[0-9]{1,3}(?:,[0-9]{3})+\.[0-9]+"
)
"""Matches 1,234,567 or 1,234.50, in which a comma can only be a thousands separator."""
_SHORT: Final = re.compile(r"[1-9][0-9]{0,2}")
"""Matches the digits that can precede a thousands separator."""
_SWAPPED: Final = str.maketrans(",.", ".,")


def digits_of(code: str) -> int:
    """Return the number of decimal places of a currency."""
    return DIGITS.get(code, DIGITS_USUAL)


def currency_code(text: str) -> str:
    """Return a three-letter currency code in upper case. Raises Refused `money.bad_currency`."""
    if not _CODE.fullmatch(text.strip()):
        raise Refused("money.bad_currency", f"{text[:20]!r}")
    return text.strip().upper()


def with_currency(text: str) -> tuple[str, str | None]:
    """Split input such as `1,234.50 USD`, `EUR 20` or `20` into the amount and the optional currency code.

    Raises:
        Refused: `money.bad_currency` or `money.bad_sum`.
    """
    text = text.strip()
    sign = next((one for one in text[:WRITTEN_CHARS_MAX] if unicodedata.category(one) == "Sc"), None)
    if sign is not None:
        raise Refused(
            "money.bad_currency",
            f"{text[:20]!r}: the symbol {sign} does not identify a currency; use a three-letter code",
        )
    parts = _WITH_CODE.fullmatch(text) if len(text) <= WRITTEN_CHARS_MAX else None
    if parts is None or not parts[2] or (parts[1] and parts[3]):
        raise Refused("money.bad_sum", repr(text[:WRITTEN_CHARS_MAX]))
    code = parts[1] or parts[3]
    return parts[2].strip(), None if code is None else code.upper()


def minor_units(written: str | int | Decimal, digits: int, *, by_program: bool = False) -> int:
    """Convert an amount, which may be negative, to minor units.

    Args:
        written: The amount.
        digits: The currency's number of decimal places.
        by_program: Set for machine-written text, such as a FHIR decimal, in which a point is always decimal.

    Raises:
        Refused: `money.bad_sum`, `money.too_precise` or `money.too_large`.
    """
    has_point = by_program or not isinstance(written, str) or digits == WITH_THOUSANDTHS
    text = _bounded(written).strip()
    if len(text) > WRITTEN_CHARS_MAX:
        raise Refused("money.bad_sum", f"{text[:20]!r}… has {len(text)} characters")
    if _GROUPED.fullmatch(text):
        text = text.replace(",", "")
    elif _GROUPED.fullmatch(text.translate(_SWAPPED)):
        text = text.replace(".", "").replace(",", ".")
    parts = _WRITTEN.fullmatch(text)
    if parts is None:
        raise Refused("money.bad_sum", repr(text))
    sign, whole, point, fraction = parts.groups("")
    if not (point == "." and has_point) and len(fraction) == 3 and _SHORT.fullmatch(whole):
        raise Refused("money.bad_sum", f"{text!r} may be {whole}{fraction} or {whole}.{fraction}")
    if fraction[digits:].strip("0"):
        raise Refused("money.too_precise", f"{text!r}: the currency has only {digits} decimal places")
    units = int(re.sub(r"\D", "", whole) + fraction[:digits].ljust(digits, "0"))
    if units > UINT_MAX:
        raise Refused("money.too_large", text)
    return -units if sign == "-" else units


def written(units: int, digits: int) -> str:
    """Format minor units with all decimal places and no currency code: `120.50`, `-3.00`."""
    whole, rest = divmod(abs(units), 10**digits)
    text = f"{whole}.{rest:0{digits}}" if digits else str(whole)
    return f"-{text}" if units < 0 else text


def _bounded(written: str | int | Decimal) -> str:
    """Return the amount as plain digits.

    Huge exponents such as `1e999999999` are rejected before they are expanded.
    """
    if isinstance(written, int) and abs(written) > UINT_MAX:
        raise Refused("money.too_large", f"a number of {written.bit_length()} bits")
    if not isinstance(written, Decimal) or not written.is_finite():
        return str(written)
    exponent = written.as_tuple().exponent
    if written.adjusted() > WRITTEN_CHARS_MAX and written:
        raise Refused("money.too_large", str(written)[:WRITTEN_CHARS_MAX])
    if not isinstance(exponent, int) or abs(exponent) > WRITTEN_CHARS_MAX:
        raise Refused("money.bad_sum", str(written)[:WRITTEN_CHARS_MAX])
    return format(written, "f")
