"""Compact, independently verifiable evidence that a validator signed two conflicting votes.

An honest validator signs at most one content for each (kind, height, view), even across crashes, so two signatures
prove a fault to any party that knows the validator set of that height. Votes embedded in certificates and
justifications count too. See docs/internals/consensus.md, "Evidence".
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, Final

import msgspec

from consilium.consensus.messages import (
    Commit,
    Decided,
    Message,
    Prepare,
    PreparedCertificate,
    PrePrepare,
    Signed,
    ViewChange,
    claim_hash,
    prepare_digest,
    prepared_at,
    view_change_digest,
)
from consilium.ledger import codec, crypto
from consilium.ledger.block import CommitCertificate, seal_digest
from consilium.ledger.crypto import Digest, Verify
from consilium.ledger.errors import Refused

EVIDENCE_BYTES_MAX: Final = 512


class VoteKind(IntEnum):
    """The type of a vote. A pre-prepare counts as a prepare."""

    PREPARE = 0
    COMMIT = 1
    VIEW_CHANGE = 2


class Evidence(codec.Wire, frozen=True):
    """`validator` signed two contents for one (kind, height, view). The smaller content comes first."""

    kind: Annotated[int, msgspec.Meta(ge=0, le=2)]
    height: codec.Uint
    view: codec.Uint
    validator: codec.Bytes32
    first: codec.Bytes32
    first_signature: codec.Bytes64
    second: codec.Bytes32
    second_signature: codec.Bytes64


@dataclass(frozen=True, slots=True)
class Quote:
    """A vote embedded in another validator's message.

    `validator` is an index into the validator set of the message's height, and `content` is the signed value that
    the `content` function returns.
    """

    kind: VoteKind
    view: int
    validator: int
    content: Digest
    signature: bytes


def quotes(message: Message) -> Iterator[Quote]:
    """Yield the votes embedded in a message. `verify_message` has already checked their signatures."""
    match message:
        case PrePrepare(_, view, _, _, justification) if justification is not None:
            for claim in justification.claims:
                said = claim_hash(claim.prepared)
                yield Quote(VoteKind.VIEW_CHANGE, view, claim.validator, said, claim.signature)
            if justification.certificate is not None:
                yield from _prepares(justification.certificate)
        case ViewChange() if message.prepared is not None:
            yield from _prepares(message.prepared.certificate)
        case Decided():
            yield from quoted_seals(message.certificate)


def quoted_seals(certificate: CommitCertificate) -> Iterator[Quote]:
    """Yield the commit votes in a commit certificate."""
    block_hash = Digest(certificate.block_hash)
    for seal in certificate.seals:
        yield Quote(VoteKind.COMMIT, certificate.view, seal.validator, block_hash, seal.signature)


def _prepares(certificate: PreparedCertificate) -> Iterator[Quote]:
    block_hash = Digest(certificate.block_hash)
    for one in certificate.signatures:
        yield Quote(VoteKind.PREPARE, certificate.view, one.validator, block_hash, one.signature)


def vote_kind(message: Signed) -> VoteKind:
    """Return the type of vote that the message casts."""
    match message:
        case PrePrepare() | Prepare():
            return VoteKind.PREPARE
        case Commit():
            return VoteKind.COMMIT
        case ViewChange():
            return VoteKind.VIEW_CHANGE


def content(message: Signed) -> Digest:
    """The 32 bytes that must not differ between two messages of one kind, height, view and sender."""
    if isinstance(message, ViewChange):
        return claim_hash(prepared_at(message.prepared))
    return Digest(message.block_hash)


def vote_digest(kind: VoteKind, chain_id: bytes, height: int, view: int, signed: bytes) -> Digest:
    """Return the digest that a vote of this kind and content signs."""
    match kind:
        case VoteKind.PREPARE:
            return prepare_digest(chain_id, height, view, signed)
        case VoteKind.COMMIT:
            return seal_digest(chain_id, height, view, signed)
        case VoteKind.VIEW_CHANGE:
            return view_change_digest(chain_id, height, view, signed)


def make_evidence(one: Signed, other: Signed) -> Evidence:
    """Build evidence from two conflicting verified messages. Raises ValueError if they do not conflict."""
    kind = vote_kind(one)
    if (kind, one.height, one.view, one.sender) != (
        vote_kind(other),
        other.height,
        other.view,
        other.sender,
    ) or content(one) == content(other):
        raise ValueError("the two messages do not contradict each other")
    return _evidence(one, content(other), other.signature)


def against_quote(said: Signed | None, quote: Quote) -> Evidence | None:
    """Return evidence if an embedded vote conflicts with the same validator's direct vote of that kind, height and
    view.
    """
    if said is None or content(said) == quote.content:
        return None
    return _evidence(said, quote.content, quote.signature)


def _evidence(one: Signed, other: Digest, signature: bytes) -> Evidence:
    first, second = sorted(((content(one), one.signature), (other, signature)))
    return Evidence(vote_kind(one), one.height, one.view, one.sender, *first, *second)


def verify_evidence(evidence: Evidence, chain_id: bytes, verify: Verify = crypto.verify) -> None:
    """Verify evidence using only the chain id. Raises Refused `evidence.invalid`.

    The caller must check that `validator` was in the validator set at `height`.
    """
    if evidence.first >= evidence.second:
        raise Refused("evidence.invalid", "the two contents are equal, or not in order")
    for signed, signature in (
        (evidence.first, evidence.first_signature),
        (evidence.second, evidence.second_signature),
    ):
        digest = vote_digest(VoteKind(evidence.kind), chain_id, evidence.height, evidence.view, signed)
        if not verify(evidence.validator, digest, signature):
            raise Refused("evidence.invalid", "a signature does not verify")
