"""Sums of money as people and files write them, in whole minor units: 120.50 US dollars are 12,050 cents.

A sum is exact, or refused: nobody rounds what somebody else is to pay. `120`, `120.5` and `120.5000` are fine for a
currency with two digits, `120.5050` is not. Points and commas are read where they can mean one thing alone: `1,234.50`
and `1.234,50` are the same, and both `1,234` and `1.234` are refused. But numbers of files, and sums as `written` has
them, always have a point before the fraction: `1.234` Kuwaiti dinars are 1,234 fils.

Source of the digits: ISO 4217, list one.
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
"""Of minor units, where they are not two."""
DIGITS_USUAL: Final = 2
WITH_THOUSANDTHS: Final = 3
"""Of such a currency every sum has three digits behind its point."""
WRITTEN_CHARS_MAX: Final = 64

_CODE: Final = re.compile(r"[A-Za-z]{3}")
_WITH_CODE: Final = re.compile(r"(?:([A-Za-z]{3})\s*)?([^A-Za-z]*?)(?:\s*([A-Za-z]{3}))?")
_WRITTEN: Final = re.compile(
    r"([+-]?)([0-9]+|[0-9]{1,3}(?:[ '\u2019\u00a0\u202f][0-9]{3})+)(?:([.,])([0-9]+))?"
)
_GROUPED: Final = re.compile(
    r"[+-]?[0-9]{1,3}(?:,[0-9]{3}){2,}(?:\.[0-9]+)?|[+-]?[0-9]{1,3}(?:,[0-9]{3})+\.[0-9]+"
)
"""1,234,567 or 1,234.50: here a comma can only part thousands."""
_SHORT: Final = re.compile(r"[1-9][0-9]{0,2}")
"""What can stand before thousands."""
_SWAPPED: Final = str.maketrans(",.", ".,")


def digits_of(code: str) -> int:
    """How many digits the minor unit of a currency has."""
    return DIGITS.get(code, DIGITS_USUAL)


def currency_code(text: str) -> str:
    """A code of three letters, however it is written. Raises Refused `money.bad_currency`."""
    if not _CODE.fullmatch(text.strip()):
        raise Refused("money.bad_currency", f"{text[:20]!r}")
    return text.strip().upper()


def with_currency(text: str) -> tuple[str, str | None]:
    """A sum as somebody types it, and the code that stands before or behind it: `1,234.50 USD`, `EUR 20`, `20`.

    Raises Refused `money.bad_currency`, `money.bad_sum`.
    """
    text = text.strip()
    sign = next((one for one in text[:WRITTEN_CHARS_MAX] if unicodedata.category(one) == "Sc"), None)
    if sign is not None:
        raise Refused("money.bad_currency", f"{text[:20]!r}: {sign} alone does not say which")
    parts = _WITH_CODE.fullmatch(text) if len(text) <= WRITTEN_CHARS_MAX else None
    if parts is None or not parts[2] or (parts[1] and parts[3]):
        raise Refused("money.bad_sum", repr(text[:WRITTEN_CHARS_MAX]))
    code = parts[1] or parts[3]
    return parts[2].strip(), None if code is None else code.upper()


def minor_units(written: str | int | Decimal, digits: int, *, by_program: bool = False) -> int:
    """A sum in minor units, which may be negative. Somebody typed a text, unless it is written `by_program`, as FHIR's
    decimals are: then a point always stands before the fraction.

    Raises Refused `money.bad_sum`, `money.too_precise`, `money.too_large`.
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
        raise Refused("money.too_precise", f"{text!r}, and the currency has {digits} digits behind the point")
    units = int(re.sub(r"\D", "", whole) + fraction[:digits].ljust(digits, "0"))
    if units > UINT_MAX:
        raise Refused("money.too_large", text)
    return -units if sign == "-" else units


def written(units: int, digits: int) -> str:
    """Minor units as a number with all digits of the currency, without its code: `120.50`, `-3.00`."""
    whole, rest = divmod(abs(units), 10**digits)
    text = f"{whole}.{rest:0{digits}}" if digits else str(whole)
    return f"-{text}" if units < 0 else text


def _bounded(written: str | int | Decimal) -> str:
    """The sum in digits. A file can say `1e999999999` in twelve characters."""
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
