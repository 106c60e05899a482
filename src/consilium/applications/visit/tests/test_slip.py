"""A slip is read however people paste it, and nothing else is taken for one."""

from __future__ import annotations

import pytest

from consilium.applications.visit import hooks
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.model.booking_token import BookingToken

SLIP = BookingToken(bytes(range(16)))


@pytest.mark.parametrize(
    "text",
    [
        SLIP.code,
        f"  {SLIP.code.lower().replace('-', ' ')}\r\n",
        SLIP.code.replace("-", "\N{EN DASH}"),
        SLIP.code.replace("-", ""),
        SLIP.link(),
        SLIP.link("https://portal.example"),
    ],
)
def test_a_pasted_booking_code_is_parsed_in_each_of_its_forms(text: str) -> None:
    assert booking_token.read(text) == SLIP
    key = hooks.earning_key(text)
    assert key is not None
    assert key.public == SLIP.signing.public


@pytest.mark.parametrize("text", ["visit.html", "visits/today", "https://visit.example/#KEPT-1234"])
def test_other_text_containing_visit_is_not_mistaken_for_a_booking_code(text: str) -> None:
    assert hooks.earning_key(text) is None


def test_the_booking_link_points_to_the_portals_visit_page() -> None:
    assert SLIP.link("https://portal.example/") == f"https://portal.example/#/visit/{SLIP.code}"


def test_a_booking_tokens_repr_hides_its_secret() -> None:
    assert repr(SLIP) == "Slip(…)"
