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

_CODE_IN_TEXT: Final = re.compile(
    rf"(?<![0-9A-Za-z])(?=((?:[0-9A-Za-z]{{{GROUP_CHARS}}}[\s\u2010-\u2015-]{{0,3}}){{{CODE_CHARS // GROUP_CHARS}}})"
    r"(?![0-9A-Za-z]))"
)
_LETTERS: Final = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
_LOOKALIKES: Final = str.maketrans("OIL", "011")
_IGNORED: Final = re.compile(r"[\s\-\u2010-\u2015\u2212._]+")
_CHECK_LETTERS: Final = 2


def write(kind: int, secret: bytes) -> str:
    """Format a type and secret as a code."""
    payload = kind << (8 * SECRET_BYTES) | int.from_bytes(secret, "big")
    digits = [payload >> 5 * position & 31 for position in reversed(range(CODE_CHARS - _CHECK_LETTERS))]
    letters = "".join(_LETTERS[digit] for digit in (*digits, *_check_digits(digits)))
    return "-".join(letters[start : start + GROUP_CHARS] for start in range(0, CODE_CHARS, GROUP_CHARS))


def read(text: str, refusal: Refusal) -> tuple[int, bytes]:
    """Parse a typed code or a scanned URL into its type and secret. Invalid input raises the `refusal` error."""
    if len(text) > CODE_TEXT_CHARS_MAX:
        raise refusal(f"the code is too long: {len(text)} characters")
    letters = _IGNORED.sub("", re.split(r"[#/=:]", text.strip())[-1]).upper().translate(_LOOKALIKES)
    invalid_char = next((char for char in letters if char not in _LETTERS), None)
    if invalid_char is not None:
        raise refusal(f"a code cannot contain the character {invalid_char!r}")
    if len(letters) != CODE_CHARS:
        raise refusal(f"a code has {CODE_CHARS} letters and digits; this one has {len(letters)}")
    digits = [_LETTERS.index(char) for char in letters]
    error_index = _error_index(digits)
    if error_index is not None:
        group = error_index // GROUP_CHARS
        group_text = letters[group * GROUP_CHARS : (group + 1) * GROUP_CHARS]
        raise refusal(
            f"a letter is wrong, perhaps in group {group + 1} ({group_text})"
            if 0 <= error_index < CODE_CHARS
            else "several letters are wrong"
        )
    payload = 0
    for digit in digits[:-_CHECK_LETTERS]:
        payload = payload << 5 | digit
    secret = payload & (1 << 8 * SECRET_BYTES) - 1
    return payload >> 8 * SECRET_BYTES, secret.to_bytes(SECRET_BYTES, "big")


def read_slip(word: str, text: str, refusal: Refusal) -> bytes:
    """Return the secret of a slip code, which is a bearer token such as a prescription code. The code may have a prefix
    such as `VISIT-`. Invalid input raises `refusal`.
    """
    code_text = re.split(r"[#/=]", text[: CODE_TEXT_CHARS_MAX + 1].strip())[-1].strip()
    code_type, secret = read(
        re.sub(rf"^{word}[\s\-\u2010-\u2015._:]*", "", code_text, flags=re.IGNORECASE), refusal
    )
    if code_type != SLIP:
        raise refusal("this is a different type of code, such as a voucher")
    return secret


def in_text(text: str) -> list[str]:
    """Return the candidate codes in a text, most likely first. Validate each with `read`."""
    return sorted({match[1] for match in _CODE_IN_TEXT.finditer(text)}, key=lambda code: -code.count("-"))


def redact(text: str, replacement: str) -> str:
    """Replace each valid code in a text. Words could pass the check, so a code needs a digit or its hyphens."""
    for candidate in in_text(text):
        letters = _IGNORED.sub("", candidate).upper().translate(_LOOKALIKES)
        is_plausible = (
            any(map(str.isdigit, candidate)) or candidate.count("-") >= CODE_CHARS // GROUP_CHARS - 1
        )
        if (
            is_plausible
            and "U" not in letters
            and _error_index([_LETTERS.index(char) for char in letters]) is None
        ):
            text = text.replace(candidate.rstrip(), replacement)
    return text


# --- check characters ---
# Each character is an element of GF(32), in which addition is `^`. A code is valid if the polynomial of
# its characters is zero at two fixed points.


def _powers() -> list[int]:
    """Return the powers of 2 from 0 to 30, modulo x^5 + x^2 + 1."""
    powers = [1]
    while len(powers) < 31:
        doubled_power = powers[-1] << 1
        powers.append(doubled_power ^ 0b100101 if doubled_power & 32 else doubled_power)
    return powers


_POWERS: Final = _powers()


def _multiply(left_factor: int, right_factor: int) -> int:
    return (
        _POWERS[(_POWERS.index(left_factor) + _POWERS.index(right_factor)) % 31]
        if left_factor and right_factor
        else 0
    )


def _evaluate_polynomial(digits: list[int], point: int) -> int:
    total = 0
    for digit in digits:
        total = _multiply(total, point) ^ digit
    return total


def _check_digits(digits: list[int]) -> tuple[int, int]:
    """Return the two check characters that make the polynomial zero at 2 and at 4."""
    at_two, at_four = (_evaluate_polynomial([*digits, 0, 0], point) for point in (2, 4))
    # high * 2 + low = at_two and high * 4 + low = at_four; 2 + 4 is 6
    high = _multiply(at_two ^ at_four, _POWERS[-_POWERS.index(6) % 31])
    return high, _multiply(high, 2) ^ at_two


def _error_index(digits: list[int]) -> int | None:
    """Return None for a valid code, the index of a single wrong character, or an invalid index for several errors."""
    at_two, at_four = _evaluate_polynomial(digits, 2), _evaluate_polynomial(digits, 4)
    if not at_two and not at_four:
        return None
    if not at_two or not at_four:
        return -1
    return len(digits) - 1 - (_POWERS.index(at_four) - _POWERS.index(at_two)) % 31
