"""Single-use attestations (facts) that prove a payment to another application.

An application that expects payment does not know how money moves. It consumes a fact that the payment created in
the same or an earlier transaction:

    PAID.use_up(context, payer, payment(currency, provider, amount, name), NOT_PAID)

The payer chooses a random `name` for each payment. A fact can be used once, so one payment cannot pay for two
things.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.kernel.facts import FactKind
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger import codec
from consilium.ledger.crypto import Tag

PAID: Final = FactKind("accounts.paid")
"""The single-use attestation (fact) that a `payment` was made. The party that authorised the transfer creates it."""

_PAYMENT: Final = Tag("consilium/payment/1")


def payment(currency: bytes, to: bytes, amount: int, name: bytes) -> bytes:
    """Return the 16-byte subject of the single-use attestation that proves a payment of `amount` minor units to `to`.
    `name` is the payment's 16-byte id.
    """
    return bytes(_PAYMENT.digest(codec.encode((currency, to, amount, name)))[:ID_BYTES])


PLEDGED: Final = FactKind("accounts.pledged")
"""The single-use attestation that money is held in escrow on the terms that `pledge` hashes.

Its issuer is the party that reserves the money or, for a voucher, the recipient. It is issued only if the recipient
alone can create the attestation that releases the money.
"""

_PLEDGE: Final = Tag("consilium/pledge/1")


def pledge(currency: bytes, to: bytes, amount: int, fact: str, subject: bytes, until_ms: int) -> bytes:
    """Return the 16-byte subject of the single-use attestation that `amount` minor units are in escrow for `to` until
    `until_ms`.

    The money is released once the recipient creates an attestation of kind `fact` about `subject`.
    """
    return bytes(_PLEDGE.digest(codec.encode((currency, to, amount, fact, subject, until_ms)))[:ID_BYTES])


INSTALMENT_SUFFIX: Final = ".instalment"
"""An escrow pays out in instalments if the name of the attestation kind that releases it has this suffix. Other escrows
pay out in full.
"""

_DRAWDOWN: Final = Tag("consilium/drawdown/1")


def drawdown(subject: bytes, left: int) -> bytes:
    """Return the subject of the single-use attestation that lets the recipient withdraw from the escrow for `subject`
    until `left` minor units remain.
    """
    return bytes(_DRAWDOWN.digest(codec.encode((subject, left)))[:ID_BYTES])
