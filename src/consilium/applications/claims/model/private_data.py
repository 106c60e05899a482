"""The encrypted off-chain documents for coverages, claims, responses, appeals and payments.

A claim's documents are encrypted under a key that the provider, payer and patient derive from the member card. The
claim is prefixed with a header (*hint*), encrypted for the payer only, that identifies the coverage. The nodes keep
these documents after the patient's erasure, so the hint is a reference that is useless without the payer's database.

A payer signs its response so that the provider can present it to the next payer.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Final, cast

import msgspec
from msgspec.structs import replace
from nacl.utils import random

from consilium.applications.claims.contract import ENTRIES_MAX, LINES_MAX, MARKS_MAX, PAYERS_MAX, Evidence
from consilium.applications.claims.errors import TOO_LONG, UNREADABLE
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Names,
    Remittance,
    ResponseDocument,
)
from consilium.applications.claims.model.nullifiers import Proof, mark_of, verify_inputs, verify_proofs
from consilium.applications.claims.model.service_marks import OFFSET_MAX, ServiceMarks
from consilium.applications.claims.model.services import LineDetail
from consilium.client import Wallet, boxes, texts
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Digest, Refused, Tag, codec, verify

REASON_CHARS_MAX: Final = 10_000
EARLIER_CARDS_MAX: Final = 32
HINT_BYTES: Final = 16 + boxes.BOX_OVERHEAD_BYTES
KEY_BOX_BYTES: Final = boxes.CIPHER_KEY_BYTES + boxes.BOX_OVERHEAD_BYTES
LENGTHS: Final = tuple(length - 256 for length in (4 * 1024, 8 * 1024, *texts.LENGTHS[1:]))
"""The padded lengths of encrypted documents, leaving room for their prefix."""

_COVER: Final = Tag("consilium/claims/cover/1")
_BILL: Final = Tag("consilium/claims/bill/1")
_PADDING: Final = Tag("consilium/claims/mark-padding/1")
_REPLY: Final = Tag("consilium/claims/reply/1")
_SIGNED: Final = Tag("consilium/claims/signed-reply/1")
_APPEAL: Final = Tag("consilium/claims/appeal/1")
_PAYMENT: Final = Tag("consilium/claims/payment/1")
_LINE_KEY: Final = Tag("consilium/claims/payment-line-key/1")


class CoverText(codec.Wire, frozen=True):
    """One version of a coverage.

    `person` identifies the patient in nullifiers and is the same for every payer. `point` is the card's public
    point, with which each provider finds its own claims.
    """

    person: codec.Bytes16
    cover: CoverageDocument
    plan: codec.Bytes32 | None
    """The digest of the published benefit plan."""
    point: codec.Bytes32


class EarlierCards(codec.Wire, frozen=True):
    """The secrets of the cards that a member card replaces, newest first."""

    secrets: Annotated[tuple[codec.Bytes16, ...], msgspec.Meta(max_length=EARLIER_CARDS_MAX)]


class SignedReply(codec.Wire, frozen=True):
    """A response to a claim, signed with one of the payer's keys."""

    claim: codec.Bytes16
    reply: ResponseDocument
    key: codec.Bytes32
    signature: codec.Bytes64


class BillText(codec.Wire, frozen=True):
    """A claim with its nullifier proofs, the previous payers' responses and its evidence."""

    bill: ClaimDocument
    proofs: Annotated[tuple[Proof, ...], msgspec.Meta(max_length=MARKS_MAX)]
    earlier: Annotated[tuple[SignedReply, ...], msgspec.Meta(max_length=PAYERS_MAX)] = ()
    evidence: Evidence | None = None

    def marks(self) -> list[bytes]:
        """Return the nullifiers that the ledger stores for the claim."""
        return [mark_of(proof) for proof in self.proofs]

    def is_proven(self, provider_point: bytes, chain_id: bytes, person: bytes) -> bool:
        """Return whether the provider with this public point made the proofs for the claim's lines."""
        return verify_proofs(self.proofs, provider_point, chain_id, person, self.bill)


class DetailedBillText(BillText, frozen=True):
    """A claim document under contract version 2.

    It adds a detail for each line, and an ordinal offset for each shared nullifier (see `service_marks`). Under
    version 3, it has the details but no proofs or offsets.
    """

    details: Annotated[tuple[LineDetail, ...], msgspec.Meta(max_length=LINES_MAX)] = ()
    offsets: Annotated[
        tuple[Annotated[int, msgspec.Meta(ge=0, le=OFFSET_MAX)], ...], msgspec.Meta(max_length=MARKS_MAX)
    ] = ()

    def marks(self) -> list[bytes]:
        """Return the nullifiers, padded to a power of two so that their count does not reveal the length of a hospital
        stay.
        """
        if not (marks := super().marks()):
            return []
        secret = codec.encode(self.proofs)
        padding = range(len(marks), 1 << (len(marks) - 1).bit_length())
        return marks + [_PADDING.digest(secret, codec.encode(index))[:ID_BYTES] for index in padding]

    def is_proven(self, provider_point: bytes, chain_id: bytes, person: bytes) -> bool:
        """Return whether the provider with this public point made the proofs for the claim's services."""
        try:
            inputs = ServiceMarks(self.bill, self.details).inputs(chain_id, person, self.offsets)
        except ValueError:  # The number of details or offsets is wrong.
            return False
        return verify_inputs(self.proofs, provider_point, inputs)


class AppealText(codec.Wire, frozen=True):
    """A provider's grounds for an appeal."""

    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]


class PaymentText(codec.Wire, frozen=True):
    """The remittance for one provider, in the ledger's order of claims.

    It omits other providers' parts of the transfer.
    """

    remittance: Remittance


class LockedPaymentText(codec.Wire, frozen=True):
    """A remittance whose claim references are encrypted. `names` has each line's references, under its coverage's key.

    The nodes keep a remittance after a patient's erasure, which deletes that key from every database.
    """

    remittance: Remittance
    names: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=ENTRIES_MAX)]


class _LineNames(codec.Wire, frozen=True):
    claim: Names
    answer: Names


KINDS: Final[dict[type[codec.Wire], Tag]] = {
    CoverText: _COVER,
    EarlierCards: Tag("consilium/claims/earlier-cards/1"),
    BillText: _BILL,
    DetailedBillText: _BILL,
    SignedReply: _REPLY,
    AppealText: _APPEAL,
    PaymentText: _PAYMENT,
    LockedPaymentText: Tag("consilium/claims/payment/2"),
}


def seal(key: bytes, document: codec.Wire, header: bytes = b"") -> bytes:
    """Encrypt a document and prefix it with `header`, if there is one. Raises Refused `claims.too_long`."""

    try:
        return header + texts.seal(key, document, KINDS[type(document)], LENGTHS)
    except ValueError as error:
        raise TOO_LONG(str(error)) from None


def unseal[W: codec.Wire](key: bytes, ciphertext: bytes, document_type: type[W]) -> W:
    """Decrypt the output of `seal`, from which the caller has removed the header.

    Raises Refused `claims.unreadable`, `codec.newer_version`.
    """
    if document_type is BillText:
        with suppress(ValueError):
            return cast(W, texts.unseal(key, ciphertext, DetailedBillText, _BILL))
    try:
        return texts.unseal(key, ciphertext, document_type, KINDS[document_type])
    except ValueError as error:
        raise UNREADABLE(str(error)) from None


def hint(payer_key: bytes, coverage_reference: bytes) -> bytes:
    """Build a claim's payer-only header: the coverage's reference or provider code, encrypted to the payer's X25519
    key.
    """
    return boxes.seal_to(payer_key, coverage_reference)


def hinted(wallet: Wallet, ciphertext: bytes) -> tuple[bytes, bytes]:
    """Decrypt the claim's payer-only header, and return it with the remaining ciphertext.

    Raises Refused `claims.unreadable`.
    """
    try:
        return boxes.open_sealed(wallet.encryption, ciphertext[:HINT_BYTES]), ciphertext[HINT_BYTES:]
    except Refused as refusal:
        raise UNREADABLE(refusal.words) from None


def seal_for(reader_keys: Sequence[bytes], document: codec.Wire) -> bytes:
    """Encrypt a document for the owners of two X25519 keys. Raises Refused `claims.too_long`."""
    key = random(boxes.CIPHER_KEY_BYTES)
    return seal(key, document, b"".join(boxes.seal_to(reader_key, key) for reader_key in reader_keys))


def unseal_for[W: codec.Wire](wallet: Wallet, ciphertext: bytes, document_type: type[W]) -> W:
    """Decrypt the output of `seal_for` as one of its readers.

    Raises Refused `claims.unreadable`, `codec.newer_version`.
    """
    for start in (0, KEY_BOX_BYTES):
        with suppress(Refused):
            key = boxes.open_sealed(wallet.encryption, ciphertext[start : start + KEY_BOX_BYTES])
            return unseal(key, ciphertext[2 * KEY_BOX_BYTES :], document_type)
    raise UNREADABLE("the document is encrypted for other recipients")


def lock_names(payment: PaymentText, card_codes: Sequence[bytes]) -> LockedPaymentText:
    """Encrypt the claim references in a remittance's lines. `card_codes` has the provider code of each line's
    coverage.
    """
    parts = payment.remittance.parts
    encrypted_names = tuple(
        boxes.lock(_LINE_KEY.digest(card_code), codec.encode(_LineNames(part.claim, part.answer)))
        for part, card_code in zip(parts, card_codes, strict=True)
    )
    anonymous_parts = tuple(replace(part, claim=(), answer=()) for part in parts)
    return LockedPaymentText(replace(payment.remittance, parts=anonymous_parts), encrypted_names)


def unlock_names(locked_payment: LockedPaymentText, card_codes: Sequence[bytes | None]) -> PaymentText:
    """Reverse `lock_names`. A line without a provider code keeps only its amount. Raises `claims.unreadable`."""
    parts = list(locked_payment.remittance.parts)
    for index, (part, encrypted_names, card_code) in enumerate(
        zip(parts, locked_payment.names, card_codes, strict=False)
    ):
        if card_code is not None:
            try:
                names = codec.decode(
                    boxes.unlock(_LINE_KEY.digest(card_code), encrypted_names),
                    _LineNames,
                    len(encrypted_names),
                )
            except Refused as refusal:
                raise UNREADABLE(refusal.words) from None
            parts[index] = replace(part, claim=names.claim, answer=names.answer)
    return PaymentText(replace(locked_payment.remittance, parts=tuple(parts)))


def signed(wallet: Wallet, chain_id: bytes, claim_id: bytes, reply: ResponseDocument) -> SignedReply:
    """Sign a response to a claim, as the payer."""
    digest = _digest(chain_id, claim_id, reply)
    return SignedReply(claim_id, reply, wallet.signing.public, wallet.signing.sign(digest))


def is_signed(signed_reply: SignedReply, chain_id: bytes) -> bool:
    """Return whether the signature is valid. The caller must check on the ledger who owns the key."""
    return verify(
        signed_reply.key, _digest(chain_id, signed_reply.claim, signed_reply.reply), signed_reply.signature
    )


def _digest(chain_id: bytes, claim_id: bytes, reply: ResponseDocument) -> Digest:
    return _SIGNED.digest(codec.encode((chain_id, claim_id, reply)))
