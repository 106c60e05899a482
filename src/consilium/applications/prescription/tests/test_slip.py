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
def test_a_slip_code_round_trips(secret: bytes, whole: bool) -> None:
    made = slip.Slip(secret) if whole else slip.Slip(secret).view
    assert re.fullmatch(f"[{LETTERS}]{{4}}(-[{LETTERS}]{{4}}){{6}}", made.code)
    read = slip.read(made.code)
    assert read == made
    assert isinstance(read, slip.Slip) == whole


def test_codes_and_keys_derived_from_a_slip_match_known_values() -> None:
    assert KNOWN.code == "0004-1061-050R-3GG2-8A1C-60T3-GF99"
    assert KNOWN.view.code == "DXK8-73HG-WSAW-RG7R-GJAR-E2AQ-S1QG"
    assert KNOWN.place(0).hex() == "0237db814d469ad831588eb6f13f61e2"
    assert KNOWN.signing.public.hex().startswith("5ea8dc652c13ebec")
    assert KNOWN.document_key.hex().startswith("a532d98b3f284a62")


@pytest.mark.parametrize("typed", [KNOWN.link(), KNOWN.link("https://portal.example.org/medicines?lang=de")])
def test_a_slip_is_parsed_from_a_link(typed: str) -> None:
    assert slip.read(typed) == KNOWN


def test_a_voucher_code_is_rejected_as_a_slip() -> None:
    with pytest.raises(Refused, match="the code is not for a prescription"):
        slip.read(secret_codes.write(secret_codes.VOUCHER, KNOWN.secret))


def test_a_view_can_locate_and_decrypt_a_slip_but_cannot_sign() -> None:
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
