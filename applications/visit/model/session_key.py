"""The desk: a key that speaks for a clinician in the hours of one offer, and for nothing else.

It follows from the clinician's own key and the offer: so nothing has to be kept, and the clinician's card, phone or
wallet finds it again on any computer. The institution never has it, and cannot say in its place that somebody came.
"""

from __future__ import annotations

from typing import Final

from consilium.client import Wallet
from consilium.ledger.api import SigningKey, Tag

_ASKED: Final = Tag("consilium/visit/desk/1")
_SEED: Final = Tag("consilium/visit/desk-seed/1")


def desk_of(practitioner: Wallet, chain_id: bytes, offer: bytes) -> SigningKey:
    """The desk's key. Ed25519 signs the same bytes in the same way each time: the signature is the secret."""
    return SigningKey(_SEED.digest(practitioner.signing.sign(_ASKED.digest(chain_id, offer))))
