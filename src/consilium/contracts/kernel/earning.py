"""Anonymous rewards: the single-use attestations (facts) through which a person earns money without an account.

A visit, vaccination or series of measurements has its own key. The application that observed it creates a fact
about that key, and the key's holder can redeem it once:

    ATTENDED.make(context, about_key(visit.key), until_ms, SAID_ALREADY)     the visit
    carried.require(body.act, "rewards.earn", bare, body.key, context, …)    the programme that rewards it
    ATTENDED.use_up(context, body.maker, about_key(body.key), NOT_SEEN)

An institution can restrict a programme's money to such payouts. The application with the reward rule creates a fact
about a `grant` in the programme's name, and the payments application converts it into a voucher.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger import codec
from consilium.ledger.crypto import Tag

_KEY: Final = Tag("consilium/earning/key/1")
_PROGRAMME: Final = Tag("consilium/programme/1")
_GRANT: Final = Tag("consilium/earning/grant/1")


def about_key(key: bytes) -> bytes:
    """Return the 16-byte subject of the single-use attestation that lets the holder of a signing key redeem
    a reward.
    """
    return bytes(_KEY.digest(key)[:ID_BYTES])


def programme_of(owner: bytes, name: str) -> bytes:
    """Derive a programme's 16-byte id from its owner and name, so that no other institution can claim it, even in
    advance.
    """
    return bytes(_PROGRAMME.digest(owner, name.encode())[:ID_BYTES])


def grant(programme: bytes, currency: bytes, voucher: bytes, key: bytes, amount: int) -> bytes:
    """Return the 16-byte subject of the single-use attestation that authorises converting `amount` of a reward
    programme's money into a voucher for `key`.
    """
    return bytes(_GRANT.digest(codec.encode((programme, currency, voucher, key, amount)))[:ID_BYTES])
