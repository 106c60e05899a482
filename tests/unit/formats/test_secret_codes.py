"""A code survives typing, and says what is wrong with it."""

from __future__ import annotations

import re

import pytest
from hypothesis import assume, given, strategies as st

from consilium.contracts.kernel.operation import Refusal
from consilium.formats import secret_codes
from consilium.ledger.errors import Refused

BAD = Refusal("cli.bad_value", "It is no code.", "Compare it with the paper.")
LETTERS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
SECRETS = st.binary(min_size=16, max_size=16)
KINDS = st.integers(0, 3)
PLACES = st.integers(min_value=0, max_value=secret_codes.CODE_CHARS - 1)
SECRET = bytes(range(16))
KNOWN = secret_codes.write(secret_codes.SLIP, SECRET)


def bare(code: str) -> list[str]:
    return list(code.replace("-", ""))


@given(KINDS, SECRETS)
def test_a_code_round_trips(kind: int, secret: bytes) -> None:
    code = secret_codes.write(kind, secret)
    assert re.fullmatch(f"[{LETTERS}]{{4}}(-[{LETTERS}]{{4}}){{6}}", code)
    assert secret_codes.read(code, BAD) == (kind, secret)


def test_the_printed_code_format_is_stable() -> None:
    assert KNOWN == "0004-1061-050R-3GG2-8A1C-60T3-GF99"


@pytest.mark.parametrize(
    "typed",
    [
        KNOWN.lower(),
        KNOWN.replace("-", " "),
        KNOWN.replace("-", ""),
        KNOWN.replace("-", " \u2013 "),
        KNOWN.replace("0", "O").replace("1", "l"),
        f"\n {KNOWN}.\n",
        f"Slip: {KNOWN}",
        f"consilium:slip/{KNOWN}",
        f"https://portal.example.org/medicines?lang=de#{KNOWN}",
    ],
)
def test_a_code_is_recognised_however_it_is_typed(typed: str) -> None:
    assert secret_codes.read(typed, BAD) == (secret_codes.SLIP, SECRET)


@given(SECRETS, PLACES, st.sampled_from(LETTERS))
def test_one_wrong_character_is_detected_and_its_group_is_reported(
    secret: bytes, place: int, letter: str
) -> None:
    letters = bare(secret_codes.write(secret_codes.VOUCHER, secret))
    assume(letters[place] != letter)
    letters[place] = letter
    with pytest.raises(Refused, match=f"perhaps in group {place // 4 + 1} "):
        secret_codes.read("".join(letters), BAD)


@given(SECRETS, PLACES, PLACES, st.sampled_from(LETTERS), st.sampled_from(LETTERS))
def test_two_wrong_characters_are_detected(
    secret: bytes, one: int, two: int, first: str, second: str
) -> None:
    letters = bare(secret_codes.write(secret_codes.VOUCHER, secret))
    right = list(letters)
    letters[one], letters[two] = first, second
    assume(letters != right)
    with pytest.raises(Refused, match="bad_value"):
        secret_codes.read("".join(letters), BAD)


@given(st.text(max_size=60))
def test_malformed_codes_are_rejected(typed: str) -> None:
    with pytest.raises(Refused, match="bad_value"):
        secret_codes.read(typed, BAD)


@pytest.mark.parametrize(
    ("typed", "says"),
    [
        (KNOWN[:-1], "this one has 27"),
        (KNOWN + "A", "this one has 29"),
        (KNOWN[:-1] + "U", "a code cannot contain the character 'U'"),
        ("A" * 3_000, "3000 characters"),
    ],
)
def test_the_error_explains_why_a_code_is_invalid(typed: str, says: str) -> None:
    with pytest.raises(Refused, match=re.escape(says)):
        secret_codes.read(typed, BAD)


@given(SECRETS, st.text(max_size=40))
def test_a_code_is_found_in_a_text(secret: bytes, around: str) -> None:
    code = secret_codes.write(secret_codes.VOUCHER, secret)
    assert code in [one.strip() for one in secret_codes.in_text(f"{around} {code}\n{around}")]
