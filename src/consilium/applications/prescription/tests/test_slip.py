"""A slip's code survives typing, and what it lets its holder do follows from it alone."""

from __future__ import annotations

import re

import pytest
from hypothesis import given, strategies as st

from consilium.applications.prescription.model import slip
from consilium.formats import secret_codes
from consilium.ledger.errors import Refused

SECRETS = st.binary(min_size=16, max_size=16)
LETTERS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
KNOWN = slip.Slip(bytes(range(16)))


@given(SECRETS, st.booleans())
def test_a_code_is_read_as_it_was_written(secret: bytes, whole: bool) -> None:
    made = slip.Slip(secret) if whole else slip.Slip(secret).view
    assert re.fullmatch(f"[{LETTERS}]{{4}}(-[{LETTERS}]{{4}}){{6}}", made.code)
    read = slip.read(made.code)
    assert read == made
    assert isinstance(read, slip.Slip) == whole


def test_a_slip_stays_the_same_for_whoever_has_it_on_paper() -> None:
    assert KNOWN.code == "0004-1061-050R-3GG2-8A1C-60T3-GF99"
    assert KNOWN.view.code == "DXK8-73HG-WSAW-RG7R-GJAR-E2AQ-S1QG"
    assert KNOWN.place(0).hex() == "0237db814d469ad831588eb6f13f61e2"
    assert KNOWN.signing.public.hex().startswith("5ea8dc652c13ebec")
    assert KNOWN.document_key.hex().startswith("a532d98b3f284a62")


@pytest.mark.parametrize("typed", [KNOWN.link(), KNOWN.link("https://portal.example.org/medicines?lang=de")])
def test_a_link_is_read_too(typed: str) -> None:
    assert slip.read(typed) == KNOWN


def test_a_voucher_is_no_slip() -> None:
    with pytest.raises(Refused, match="the code is not for a prescription"):
        slip.read(secret_codes.write(secret_codes.VOUCHER, KNOWN.secret))


def test_who_has_the_view_finds_and_opens_the_slip_and_cannot_speak_for_it() -> None:
    view = KNOWN.view
    assert [view.name(number) for number in range(3)] == [KNOWN.name(number) for number in range(3)]
    assert view.document_key == KNOWN.document_key
    assert view.view == view != KNOWN
    assert len({view, KNOWN, slip.read(KNOWN.code)}) == 2
    assert KNOWN.secret not in (view.secret, view.document_key)
    assert KNOWN.secret.hex() not in repr(KNOWN)
    with pytest.raises(Refused, match="look_only"):
        slip.require_whole(slip.read(view.code))
    assert slip.require_whole(slip.read(KNOWN.code)) == KNOWN
