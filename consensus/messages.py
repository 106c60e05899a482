"""Consensus messages, their signed digests, and their verification.

There are five messages: PrePrepare, Prepare, Commit, ViewChange and Decided. There is no NewView, because a
pre-prepare above view 0 carries its justification, as in QBFT. All votes and view changes sign a digest of the same
shape (tag, chain id, height, view, 32 bytes), which keeps equivocation evidence small. A pre-prepare is its
sender's prepare.

A view change signs only the view and hash of the block that its sender prepared. The prepared certificate travels
outside the signature. A justification therefore carries a quorum of signed claims and a single certificate, for the
highest claim, and stays small with 60 validators. A view change whose claim lacks its certificate is dropped
individually, so it is not counted and cannot hide another (docs/internals/consensus.md, "View change").

Sources: Castro & Liskov 1999, §4.2 to §4.4; Moniz 2020 (QBFT, arXiv 2002.03613), justification of proposals.
"""

from __future__ import annotations

import itertools
from typing import Annotated, Final, TypeAlias

import msgspec

from consilium.consensus.generations import attempt, generation_of
from consilium.ledger import codec, crypto
from consilium.ledger.block import (
    Block,
    CommitCertificate,
    Seal,
    check_block_form,
    check_certified,
    seal_digest,
)
from consilium.ledger.crypto import Digest, SigningKey, Tag, Verify
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.validators import VALIDATORS_MAX, ValidatorSet

MESSAGE_BYTES_MAX: Final = 24 * 1024
"""The largest message is a justified pre-prepare with 60 validators. It fits in one frame."""

_PREPARE_TAG: Final = Tag("consilium/prepare/1")
_VIEW_CHANGE_TAG: Final = Tag("consilium/view-change/1")
_CLAIM_TAG: Final = Tag("consilium/claim/1")


class PreparedCertificate(codec.Wire, frozen=True):
    """Exactly a quorum of prepare signatures for one view, sorted by validator.

    The primary contributes the signature of its pre-prepare.
    """

    view: codec.Uint
    block_hash: codec.Bytes32
    signatures: Annotated[list[Seal], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]


class Prepared(codec.Wire, frozen=True):
    """A prepared block with its certificate. The primary of a later view must propose this block again."""

    certificate: PreparedCertificate
    block: Block


class PreparedAt(codec.Wire, frozen=True):
    """The claim to have prepared a block in a view, without proof."""

    view: codec.Uint
    block_hash: codec.Bytes32


class Claim(codec.Wire, frozen=True):
    """The signed fields of one validator's view change message."""

    validator: Annotated[int, msgspec.Meta(ge=0, lt=VALIDATORS_MAX)]
    prepared: PreparedAt | None
    signature: codec.Bytes64


class Justification(codec.Wire, frozen=True):
    """The proof that permits a proposal after a view change.

    It holds exactly a quorum of view change claims, sorted by validator, and the certificate of the highest prepared
    block among them, if there is one.
    """

    claims: Annotated[list[Claim], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]
    certificate: PreparedCertificate | None


class PrePrepare(codec.Wire, frozen=True, tag=1):
    """The primary's proposal of `block` for (height, view). It signs the prepare digest, so it also counts as a
    prepare vote.

    `justification` is None if and only if the view is the first of its generation.
    """

    height: codec.Uint
    view: codec.Uint
    sender: codec.Bytes32
    block: Block
    justification: Justification | None
    signature: codec.Bytes64

    @property
    def block_hash(self) -> Digest:
        return self.block.hash


class Prepare(codec.Wire, frozen=True, tag=2):
    """A vote stating that `sender` accepted this view's proposal and has durably stored it with its batches."""

    height: codec.Uint
    view: codec.Uint
    sender: codec.Bytes32
    block_hash: codec.Bytes32
    signature: codec.Bytes64


class Commit(codec.Wire, frozen=True, tag=3):
    """A vote stating that `sender` saw a quorum prepare the block in this view.

    `signature` goes into the commit certificate.
    """

    height: codec.Uint
    view: codec.Uint
    sender: codec.Bytes32
    block_hash: codec.Bytes32
    signature: codec.Bytes64


class ViewChange(codec.Wire, frozen=True, tag=4):
    """A message stating that `sender` has left all views below `view`.

    It carries the highest block that the sender had prepared, with its certificate.
    """

    height: codec.Uint
    view: codec.Uint
    sender: codec.Bytes32
    prepared: Prepared | None
    signature: codec.Bytes64


class Decided(codec.Wire, frozen=True, tag=5):
    """A decided block with its certificate, for a replica that is a few heights behind. The sender does not sign it."""

    block: Block
    certificate: CommitCertificate

    @property
    def height(self) -> int:
        return self.block.height


Signed: TypeAlias = PrePrepare | Prepare | Commit | ViewChange
"""A message signed by one validator for one height and view."""
Message: TypeAlias = PrePrepare | Prepare | Commit | ViewChange | Decided


class _Envelope(codec.Wire, frozen=True):
    message: Message


def encode_message(message: Message) -> bytes:
    """Return the message's canonical encoding, which has at most MESSAGE_BYTES_MAX bytes."""
    return codec.encode(_Envelope(message))


def decode_message(raw: bytes) -> Message:
    """Decode any message. Raises Refused `codec.*`. Nothing is verified yet."""
    return codec.decode(raw, _Envelope, MESSAGE_BYTES_MAX).message


# Signed digests


def prepare_digest(chain_id: bytes, height: int, view: int, block_hash: bytes) -> Digest:
    """Return the digest that a pre-prepare or prepare signs."""
    return _PREPARE_TAG.digest(chain_id, height.to_bytes(8, "big"), view.to_bytes(8, "big"), block_hash)


def claim_hash(prepared: PreparedAt | None) -> Digest:
    """Return the 32-byte hash of a view change's claim about its prepared block."""
    if prepared is None:
        return _CLAIM_TAG.digest(b"\x00")
    return _CLAIM_TAG.digest(b"\x01", prepared.view.to_bytes(8, "big"), prepared.block_hash)


def view_change_digest(chain_id: bytes, height: int, view: int, prepared_claim_hash: bytes) -> Digest:
    """Return the digest that a view change to `view` signs. `prepared_claim_hash` is the result of `claim_hash`."""
    return _VIEW_CHANGE_TAG.digest(
        chain_id, height.to_bytes(8, "big"), view.to_bytes(8, "big"), prepared_claim_hash
    )


def prepared_at(prepared: Prepared | None) -> PreparedAt | None:
    """Return the view and hash of a prepared block, without its certificate."""
    if prepared is None:
        return None
    return PreparedAt(prepared.certificate.view, prepared.certificate.block_hash)


def sign_pre_prepare(
    key: SigningKey, chain_id: bytes, view: int, block: Block, justification: Justification | None
) -> PrePrepare:
    """Sign a pre-prepare for `block` in `view`."""
    signature = key.sign(prepare_digest(chain_id, block.height, view, block.hash))
    return PrePrepare(block.height, view, key.public, block, justification, signature)


def sign_prepare(key: SigningKey, chain_id: bytes, height: int, view: int, block_hash: bytes) -> Prepare:
    """Sign a prepare vote."""
    signature = key.sign(prepare_digest(chain_id, height, view, block_hash))
    return Prepare(height, view, key.public, block_hash, signature)


def sign_commit(key: SigningKey, chain_id: bytes, height: int, view: int, block_hash: bytes) -> Commit:
    """Sign a commit vote. Its signature is used in the commit certificate (ledger/block.py)."""
    signature = key.sign(seal_digest(chain_id, height, view, block_hash))
    return Commit(height, view, key.public, block_hash, signature)


def sign_view_change(
    key: SigningKey, chain_id: bytes, height: int, view: int, prepared: Prepared | None
) -> ViewChange:
    """Sign a view change to `view`."""
    signature = key.sign(view_change_digest(chain_id, height, view, claim_hash(prepared_at(prepared))))
    return ViewChange(height, view, key.public, prepared, signature)


# Verification -----------------------------------------------------------------------------------------------------


class VerifiedMessage:
    """A message whose signatures have all been verified, including those embedded in it.

    `validators_hash` identifies the validator set that they were checked against. Only `verify_message` creates
    instances.
    """

    __slots__ = ("message", "validators_hash")

    def __init__(self, message: Message, validators_hash: Digest, *, _proof: object) -> None:
        if _proof is not _PROOF:
            raise TypeError("a VerifiedMessage is made by verify_message only")
        self.message: Message = message
        self.validators_hash: Digest = validators_hash

    def __repr__(self) -> str:
        return f"VerifiedMessage({type(self.message).__name__})"


_PROOF: Final = object()


def verify_message(
    message: Message, chain_id: bytes, validators: ValidatorSet, verify: Verify = crypto.verify
) -> VerifiedMessage:
    """Run every check that needs only the validator set of the message's height.

    A vote costs one signature check and a pre-prepare up to two quorums of them, so call this from a thread. Raises
    PeerFault, which blames the delivering peer rather than the validator that the message names.
    """
    try:
        match message:
            case Decided(block, certificate):
                check_block_form(block)
                if block.header.chain_id != chain_id:
                    raise PeerFault("the decided block belongs to another chain")
                check_certified(block.header, certificate, validators, verify)
            case PrePrepare():
                _verify_pre_prepare(message, chain_id, validators, verify)
            case Prepare(height, view, sender, block_hash, signature):
                _verify_vote(
                    sender, prepare_digest(chain_id, height, view, block_hash), signature, validators, verify
                )
            case Commit(height, view, sender, block_hash, signature):
                _verify_vote(
                    sender, seal_digest(chain_id, height, view, block_hash), signature, validators, verify
                )
            case ViewChange():
                _verify_view_change(message, chain_id, validators, verify)
    except Refused as refusal:
        raise PeerFault(f"{type(message).__name__}: {refusal}") from None
    return VerifiedMessage(message, validators.hash, _proof=_PROOF)


def _verify_vote(
    sender: bytes, digest: Digest, signature: bytes, validators: ValidatorSet, verify: Verify
) -> None:
    if sender not in validators:
        raise PeerFault("the vote's sender is not a validator")
    if not verify(sender, digest, signature):
        raise PeerFault("the vote's signature does not verify")


def _verify_pre_prepare(
    message: PrePrepare, chain_id: bytes, validators: ValidatorSet, verify: Verify
) -> None:
    check_block_form(message.block)
    if message.block.height != message.height or message.block.header.chain_id != chain_id:
        raise PeerFault("the pre-prepare's block has another height or chain")
    if (message.justification is None) != (attempt(message.view) == 0):
        raise PeerFault("a pre-prepare must have a justification if and only if its view is above 0")
    digest = prepare_digest(chain_id, message.height, message.view, message.block_hash)
    _verify_vote(message.sender, digest, message.signature, validators, verify)
    if message.justification is not None:
        verify_justification(
            message.justification, chain_id, message.height, message.view, validators, verify
        )
        required_certificate = message.justification.certificate
        if required_certificate is not None and required_certificate.block_hash != message.block_hash:
            raise PeerFault("the pre-prepare does not propose the block that its justification requires")


def _verify_view_change(
    message: ViewChange, chain_id: bytes, validators: ValidatorSet, verify: Verify
) -> None:
    if attempt(message.view) == 0:
        raise PeerFault("a view change to view 0 is not valid")
    claim = prepared_at(message.prepared)
    digest = view_change_digest(chain_id, message.height, message.view, claim_hash(claim))
    _verify_vote(message.sender, digest, message.signature, validators, verify)
    if message.prepared is None:
        return
    block, certificate = message.prepared.block, message.prepared.certificate
    check_block_form(block)
    if block.height != message.height or block.header.chain_id != chain_id:
        raise PeerFault("the view change's block has another height or chain")
    if block.hash != certificate.block_hash or certificate.view >= message.view:
        raise PeerFault("the view change's certificate is for another block, or not for an earlier view")
    if generation_of(certificate.view) != generation_of(message.view):
        raise PeerFault("the view change's certificate belongs to an earlier generation")
    verify_prepared_certificate(certificate, chain_id, message.height, validators, verify)


def verify_prepared_certificate(
    certificate: PreparedCertificate, chain_id: bytes, height: int, validators: ValidatorSet, verify: Verify
) -> None:
    """Check that the certificate has exactly a quorum of valid, sorted prepare signatures. Raises PeerFault."""
    _check_indexes([signature.validator for signature in certificate.signatures], validators)
    digest = prepare_digest(chain_id, height, certificate.view, certificate.block_hash)
    for signature in certificate.signatures:
        if not verify(validators.keys[signature.validator], digest, signature.signature):
            raise PeerFault("a signature in the prepared certificate does not verify")


def verify_justification(
    justification: Justification,
    chain_id: bytes,
    height: int,
    view: int,
    validators: ValidatorSet,
    verify: Verify,
) -> None:
    """Check that a justification has a quorum of claims for this view and a certificate for the highest one.

    All claims of the highest view must name the certificate's block. Lower claims need no proof, because they have
    no effect (docs/internals/consensus.md, "View change"). Raises PeerFault.
    """
    _check_indexes([claim.validator for claim in justification.claims], validators)
    highest_prepared: PreparedAt | None = None
    for claim in justification.claims:
        if claim.prepared is not None:
            if claim.prepared.view >= view:
                raise PeerFault("a claim's prepared view is not earlier than the new view")
            if generation_of(claim.prepared.view) != generation_of(view):
                raise PeerFault("a claim's prepared view belongs to an earlier generation")
            if highest_prepared is None or claim.prepared.view > highest_prepared.view:
                highest_prepared = claim.prepared
    certificate = justification.certificate
    if highest_prepared is None:
        if certificate is not None:
            raise PeerFault("the justification has a certificate that no claim names")
    elif certificate is None or certificate.view != highest_prepared.view:
        raise PeerFault("the justification lacks the certificate of its highest claim")
    else:
        for claim in justification.claims:
            prepared = claim.prepared
            if (
                prepared is not None
                and prepared.view == highest_prepared.view
                and prepared.block_hash != certificate.block_hash
            ):
                raise PeerFault("the highest claims name different blocks")
    for claim in justification.claims:
        digest = view_change_digest(chain_id, height, view, claim_hash(claim.prepared))
        if not verify(validators.keys[claim.validator], digest, claim.signature):
            raise PeerFault("a claim's signature does not verify")
    if certificate is not None:
        verify_prepared_certificate(certificate, chain_id, height, validators, verify)


def _check_indexes(indexes: list[int], validators: ValidatorSet) -> None:
    if len(indexes) != validators.quorum:
        raise PeerFault(f"found {len(indexes)} signatures, but exactly {validators.quorum} are required")
    if any(next_index <= previous_index for previous_index, next_index in itertools.pairwise(indexes)):
        raise PeerFault("the signatures are not sorted by validator, or a validator signed twice")
    if indexes[-1] >= validators.n:
        raise PeerFault(f"validator index {indexes[-1]} is out of range for {validators.n} validators")
