"""What the chain never sees: the texts behind a coverage, a claim, its answer, an appeal and a payment.

A claim's texts are sealed under a key that provider, payer and patient have by the coverage's card. Before the text of
a claim lies a *hint*, sealed to the payer alone: which of its coverages it is.

A payer signs its answer, so that a provider can show it to the payer after that one.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Final, TypeVar

import msgspec
from nacl.utils import random

from consilium.applications.claims.contract import MARKS_MAX, PAYERS_MAX, Evidence
from consilium.applications.claims.errors import TOO_LONG, UNREADABLE
from consilium.applications.claims.model.documents import Bill, Cover, Remittance, Reply
from consilium.applications.claims.model.nullifiers import Proof
from consilium.client import Wallet, boxes, texts
from consilium.ledger.api import Digest, Refused, Tag, codec, verify

REASON_CHARS_MAX: Final = 10_000
HINT_BYTES: Final = 16 + boxes.BOX_OVERHEAD_BYTES
KEY_BOX_BYTES: Final = boxes.CIPHER_KEY_BYTES + boxes.BOX_OVERHEAD_BYTES
LENGTHS: Final = tuple(length - 256 for length in (4 * 1024, 8 * 1024, *texts.LENGTHS[1:]))
"""Of sealed texts, with room for what lies before them."""

_COVER: Final = Tag("consilium/claims/cover/1")
_BILL: Final = Tag("consilium/claims/bill/1")
_REPLY: Final = Tag("consilium/claims/reply/1")
_SIGNED: Final = Tag("consilium/claims/signed-reply/1")
_APPEAL: Final = Tag("consilium/claims/appeal/1")
_PAYMENT: Final = Tag("consilium/claims/payment/1")

_W = TypeVar("_W", bound=codec.Wire)


class CoverText(codec.Wire, frozen=True):
    """A version of a coverage. `person` stands for the patient in the marks of lines, the same for every payer; `point`
    is the card's, by which each provider finds its own claims."""

    person: codec.Bytes16
    cover: Cover
    plan: codec.Bytes32 | None
    """The published document that says what is paid, by its digest."""
    point: codec.Bytes32


class SignedReply(codec.Wire, frozen=True):
    """An answer to a claim, signed by a key of the payer."""

    claim: codec.Bytes16
    reply: Reply
    key: codec.Bytes32
    signature: codec.Bytes64


class BillText(codec.Wire, frozen=True):
    """A claim, the proofs of its lines' marks, what payers before this one answered, and on what evidence it rests."""

    bill: Bill
    proofs: Annotated[tuple[Proof, ...], msgspec.Meta(max_length=MARKS_MAX)]
    earlier: Annotated[tuple[SignedReply, ...], msgspec.Meta(max_length=PAYERS_MAX)] = ()
    evidence: Evidence | None = None


class AppealText(codec.Wire, frozen=True):
    """Why a provider disagrees."""

    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]


class PaymentText(codec.Wire, frozen=True):
    """The sums of a payment to one provider, in the order in which the ledger names its claims. It says nothing of what
    the same transfer has for other providers."""

    remittance: Remittance


KINDS: Final[dict[type[codec.Wire], Tag]] = {
    CoverText: _COVER,
    BillText: _BILL,
    SignedReply: _REPLY,
    AppealText: _APPEAL,
    PaymentText: _PAYMENT,
}


def seal(key: bytes, text: codec.Wire, hint: bytes = b"") -> bytes:
    """Seal one of these texts. Raises Refused `claims.too_long`."""

    try:
        return hint + texts.seal(key, text, KINDS[type(text)], LENGTHS)
    except ValueError as error:
        raise TOO_LONG(str(error)) from None


def unseal(key: bytes, sealed: bytes, kind: type[_W]) -> _W:
    """What `seal` sealed, without its hint. Raises Refused `claims.unreadable`, `codec.newer_version`."""

    try:
        return texts.unseal(key, sealed, kind, KINDS[kind])
    except ValueError as error:
        raise UNREADABLE(str(error)) from None


def hint(payer_key: bytes, look: bytes) -> bytes:
    """Which of its coverages a claim belongs to, for the payer with this X25519 key alone."""
    return boxes.seal_to(payer_key, look)


def hinted(wallet: Wallet, sealed: bytes) -> tuple[bytes, bytes]:
    """The coverage of a claim, as its payer, and the sealed text without the hint. Raises Refused
    `claims.unreadable`."""
    try:
        return boxes.open_sealed(wallet.encryption, sealed[:HINT_BYTES]), sealed[HINT_BYTES:]
    except Refused as refusal:
        raise UNREADABLE(refusal.words) from None


def seal_for(readers: Sequence[bytes], text: codec.Wire) -> bytes:
    """Seal one of these texts to the owners of two X25519 keys. Raises Refused `claims.too_long`."""
    key = random(boxes.CIPHER_KEY_BYTES)
    return seal(key, text, b"".join(boxes.seal_to(reader, key) for reader in readers))


def unseal_for(wallet: Wallet, sealed: bytes, kind: type[_W]) -> _W:
    """What `seal_for` sealed, as one of its readers. Raises Refused `claims.unreadable`, `codec.newer_version`."""
    for start in (0, KEY_BOX_BYTES):
        with suppress(Refused):
            key = boxes.open_sealed(wallet.encryption, sealed[start : start + KEY_BOX_BYTES])
            return unseal(key, sealed[2 * KEY_BOX_BYTES :], kind)
    raise UNREADABLE("it is sealed to others")


def signed(wallet: Wallet, chain_id: bytes, claim: bytes, reply: Reply) -> SignedReply:
    """An answer, signed by the payer."""
    digest = _digest(chain_id, claim, reply)
    return SignedReply(claim, reply, wallet.signing.public, wallet.signing.sign(digest))


def is_signed(answer: SignedReply, chain_id: bytes) -> bool:
    """Whether the signature is good. Whose key it is, the ledger says."""
    return verify(answer.key, _digest(chain_id, answer.claim, answer.reply), answer.signature)


def _digest(chain_id: bytes, claim: bytes, reply: Reply) -> Digest:
    return _SIGNED.digest(codec.encode((chain_id, claim, reply)))
