"""Serial numbers as devices send them, and as people type them."""

from __future__ import annotations

import pytest

from consilium.applications.devices.model.serial_numbers import is_same, matches_suffix


@pytest.mark.parametrize(
    "typed",
    ["SN-0812", "sn 0812", " sn0812", "SN\N{EN DASH}08 12", "\N{FULLWIDTH LATIN CAPITAL LETTER S}N-0812"],
)
def test_different_spellings_of_a_serial_number_match(typed: str) -> None:
    for name in ("SN-0812", "urn:acme|sn 0812"):
        assert is_same(name, typed)


def test_different_serial_numbers_do_not_match() -> None:
    for name, typed in (("112", "12"), ("1-12", "11-2"), ("1-12", "112"), ("SN-0812", "0812")):
        assert not is_same(name, typed)


def test_whole_words_at_the_end_of_an_identifier_match() -> None:
    for typed in ("0812", "sn-0812", "Cuff SN 0812"):
        assert matches_suffix("acme-cuff-SN-0812", typed)
    for typed in ("812", "2", "%", ""):
        assert not matches_suffix("acme-cuff-SN-0812", typed)
