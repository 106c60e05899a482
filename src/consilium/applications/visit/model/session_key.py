"""The clinician's session key, which signs for them in the visits of one offer only.

It is derived from the clinician's own key and the offer, so it need not be stored and can be recovered on any
device. The institution never has it, and so cannot claim attendance on the clinician's behalf.
"""

from __future__ import annotations

from typing import Final

from consilium.client import Wallet
from consilium.ledger.api import SigningKey, Tag

_CHALLENGE: Final = Tag("consilium/visit/desk/1")
_SEED: Final = Tag("consilium/visit/desk-seed/1")


def derive_session_key(practitioner: Wallet, chain_id: bytes, offer_id: bytes) -> SigningKey:
    """Derive the session key for an offer. Ed25519 signatures are deterministic, so a signature serves as the seed."""
    return SigningKey(_SEED.digest(practitioner.signing.sign(_CHALLENGE.digest(chain_id, offer_id))))
