"""What a patient shows of a card leads a clinic to its own claims, and to nobody else's."""

from __future__ import annotations

from datetime import date

import pytest
from hypothesis import given, strategies as st

from consilium.applications.claims.model import cards
from consilium.applications.claims.model.cards import Card, PresentedCard
from consilium.client.wallet import Wallet
from consilium.formats import secret_codes
from consilium.ledger.errors import Refused

PAYER = bytes(16)
HILL, HARBOUR = (Wallet.create(name, "institution") for name in ("hill", "harbour"))


def test_payer_and_clinic_find_the_same_claims() -> None:
    card = cards.new(PAYER)
    assert card.shown.to(HILL, card.point) == card.at(HILL.point)
    assert card.at(HILL.point).claim(0) != card.at(HARBOUR.point).claim(0)


def test_a_clinic_cannot_derive_one_cards_claim_secret_from_another_card() -> None:
    """Not even a payer who puts another's point into its own coverage."""
    mine, others = cards.new(PAYER), cards.new(PAYER)
    assert mine.shown.to(HILL, others.point).own != others.at(HILL.point).own


def test_the_provider_code_differs_from_the_patients_private_code() -> None:
    card = cards.new(PAYER)
    own, shown = cards.read(card.code), cards.read(card.shown.code)
    assert (own, shown) == (card.secret, card.look)
    assert (cards.is_private_code(own), cards.is_private_code(shown)) == (True, False)
    assert Card(PAYER, shown).slip_key(PAYER, date(2026, 3, 2), 0) != card.slip_key(
        PAYER, date(2026, 3, 2), 0
    )
    assert "secret" not in repr(card)


@given(st.binary(min_size=16, max_size=16))
def test_the_provider_code_round_trips_and_is_never_a_private_code(secret: bytes) -> None:
    card = Card(PAYER, bytes([secret[0] | 0x80, *secret[1:]]))
    assert not cards.is_private_code(card.look)
    assert PresentedCard(PAYER, cards.read(card.shown.code)) == card.shown


def test_a_prescription_or_voucher_code_is_rejected_as_a_card_code() -> None:
    for kind in (secret_codes.SLIP, secret_codes.VOUCHER):
        with pytest.raises(Refused, match="something else"):
            cards.read(secret_codes.write(kind, bytes(16)))
