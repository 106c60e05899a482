"""Encode 16-byte secrets as codes that people can type, read aloud or scan: 28 characters in groups of four.

Codes use Crockford's base 32: case, spaces and hyphens are ignored, O reads as 0, and I and L as 1. Two check
characters detect any two errors and locate a single one. Each code includes its type, so a voucher cannot be
presented as a prescription.

    text = secret_codes.write(secret_codes.VOUCHER, secret)
    kind, secret = secret_codes.read(text, BAD_CODE)

Source: Crockford, Base 32 (crockford.com/base32.html). The check is a Reed-Solomon code over GF(32).
"""

from __future__ import annotations

import re
from typing import Final

from consilium.ledger.errors import Refusal

SECRET_BYTES: Final = 16
CODE_CHARS: Final = 28
GROUP_CHARS: Final = 4
CODE_TEXT_CHARS_MAX: Final = 2_000
"""The maximum length of typed or scanned input, including any URL and spaces."""

SLIP, SLIP_VIEW, VOUCHER, COVERAGE = range(4)
"""The code types: prescription, view-only prescription, voucher and coverage. The format has no room for more."""

_STANDS: Final = re.compile(
    rf"(?<![0-9A-Za-z])(?=((?:[0-9A-Za-z]{{{GROUP_CHARS}}}[\s\u2010-\u2015-]{{0,3}}){{{CODE_CHARS // GROUP_CHARS}}})"
    r"(?![0-9A-Za-z]))"
)
_LETTERS: Final = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
_FORGIVEN: Final = str.maketrans("OIL", "011")
_IGNORED: Final = re.compile(r"[\s\-\u2010-\u2015\u2212._]+")
_CHECK_LETTERS: Final = 2


def write(kind: int, secret: bytes) -> str:
    """Format a type and secret as a code."""
    value = kind << (8 * SECRET_BYTES) | int.from_bytes(secret, "big")
    digits = [value >> 5 * place & 31 for place in reversed(range(CODE_CHARS - _CHECK_LETTERS))]
    letters = "".join(_LETTERS[one] for one in (*digits, *_check(digits)))
    return "-".join(letters[start : start + GROUP_CHARS] for start in range(0, CODE_CHARS, GROUP_CHARS))


def read(text: str, refusal: Refusal) -> tuple[int, bytes]:
    """Parse a typed code or a scanned URL into its type and secret. Invalid input raises the `refusal` error."""
    if len(text) > CODE_TEXT_CHARS_MAX:
        raise refusal(f"{len(text)} characters")
    letters = _IGNORED.sub("", re.split(r"[#/=:]", text.strip())[-1]).upper().translate(_FORGIVEN)
    strange = next((one for one in letters if one not in _LETTERS), None)
    if strange is not None:
        raise refusal(f"a code cannot contain the character {strange!r}")
    if len(letters) != CODE_CHARS:
        raise refusal(f"a code has {CODE_CHARS} letters and digits; this one has {len(letters)}")
    digits = [_LETTERS.index(one) for one in letters]
    wrong = _wrong_place(digits)
    if wrong is not None:
        group = wrong // GROUP_CHARS
        shown = letters[group * GROUP_CHARS : (group + 1) * GROUP_CHARS]
        raise refusal(
            f"a letter is wrong, perhaps in group {group + 1} ({shown})"
            if 0 <= wrong < CODE_CHARS
            else "several letters are wrong"
        )
    value = 0
    for digit in digits[:-_CHECK_LETTERS]:
        value = value << 5 | digit
    secret = value & (1 << 8 * SECRET_BYTES) - 1
    return value >> 8 * SECRET_BYTES, secret.to_bytes(SECRET_BYTES, "big")


def read_slip(word: str, text: str, refusal: Refusal) -> bytes:
    """Return the secret of a slip code with an optional prefix such as `VISIT-`. Invalid input raises `refusal`."""
    said = re.split(r"[#/=]", text[: CODE_TEXT_CHARS_MAX + 1].strip())[-1].strip()
    kind, secret = read(re.sub(rf"^{word}[\s\-\u2010-\u2015._:]*", "", said, flags=re.IGNORECASE), refusal)
    if kind != SLIP:
        raise refusal("this is a different type of code, such as a voucher")
    return secret


def in_text(text: str) -> list[str]:
    """Return the candidate codes in a text, most likely first. Validate each with `read`."""
    return sorted({found[1] for found in _STANDS.finditer(text)}, key=lambda one: -one.count("-"))


# --- check characters ---
# Each character is an element of GF(32), in which addition is `^`. A code is valid if the polynomial of
# its characters is zero at two fixed points.


def _powers() -> list[int]:
    """Return the powers of 2 from 0 to 30, modulo x^5 + x^2 + 1."""
    found = [1]
    while len(found) < 31:
        double = found[-1] << 1
        found.append(double ^ 0b100101 if double & 32 else double)
    return found


_POWERS: Final = _powers()


def _times(one: int, other: int) -> int:
    return _POWERS[(_POWERS.index(one) + _POWERS.index(other)) % 31] if one and other else 0


def _value(digits: list[int], point: int) -> int:
    total = 0
    for digit in digits:
        total = _times(total, point) ^ digit
    return total


def _check(digits: list[int]) -> tuple[int, int]:
    """Return the two check characters that make the polynomial zero at 2 and at 4."""
    at_two, at_four = (_value([*digits, 0, 0], point) for point in (2, 4))
    # high * 2 + low = at_two and high * 4 + low = at_four; 2 + 4 is 6
    high = _times(at_two ^ at_four, _POWERS[-_POWERS.index(6) % 31])
    return high, _times(high, 2) ^ at_two


def _wrong_place(digits: list[int]) -> int | None:
    """Return None for a valid code, the index of a single wrong character, or an invalid index for several errors."""
    at_two, at_four = _value(digits, 2), _value(digits, 4)
    if not at_two and not at_four:
        return None
    if not at_two or not at_four:
        return -1
    return len(digits) - 1 - (_POWERS.index(at_four) - _POWERS.index(at_two)) % 31
