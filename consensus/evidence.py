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


def embedded_votes(message: Message) -> Iterator[Quote]:
    """Yield the votes embedded in a message. `verify_message` has already checked their signatures."""
    match message:
        case PrePrepare(_, view, _, _, justification) if justification is not None:
            for claim in justification.claims:
                claim_digest = claim_hash(claim.prepared)
                yield Quote(VoteKind.VIEW_CHANGE, view, claim.validator, claim_digest, claim.signature)
            if justification.certificate is not None:
                yield from _embedded_prepares(justification.certificate)
        case ViewChange() if message.prepared is not None:
            yield from _embedded_prepares(message.prepared.certificate)
        case Decided():
            yield from embedded_commits(message.certificate)


def embedded_commits(certificate: CommitCertificate) -> Iterator[Quote]:
    """Yield the commit votes in a commit certificate."""
    block_hash = Digest(certificate.block_hash)
    for seal in certificate.seals:
        yield Quote(VoteKind.COMMIT, certificate.view, seal.validator, block_hash, seal.signature)


def _embedded_prepares(certificate: PreparedCertificate) -> Iterator[Quote]:
    block_hash = Digest(certificate.block_hash)
    for prepare in certificate.signatures:
        yield Quote(VoteKind.PREPARE, certificate.view, prepare.validator, block_hash, prepare.signature)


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
    """Return the 32-byte value that a vote is for. Two votes with the same kind, height, view and sender conflict if
    their values differ.
    """
    if isinstance(message, ViewChange):
        return claim_hash(prepared_at(message.prepared))
    return Digest(message.block_hash)


def vote_digest(kind: VoteKind, chain_id: bytes, height: int, view: int, vote_content: bytes) -> Digest:
    """Return the digest that a vote of this kind and content signs."""
    match kind:
        case VoteKind.PREPARE:
            return prepare_digest(chain_id, height, view, vote_content)
        case VoteKind.COMMIT:
            return seal_digest(chain_id, height, view, vote_content)
        case VoteKind.VIEW_CHANGE:
            return view_change_digest(chain_id, height, view, vote_content)


def make_evidence(first_vote: Signed, second_vote: Signed) -> Evidence:
    """Build evidence from two conflicting verified messages. Raises ValueError if they do not conflict."""
    kind = vote_kind(first_vote)
    if (kind, first_vote.height, first_vote.view, first_vote.sender) != (
        vote_kind(second_vote),
        second_vote.height,
        second_vote.view,
        second_vote.sender,
    ) or content(first_vote) == content(second_vote):
        raise ValueError("the two messages do not contradict each other")
    return _build_evidence(first_vote, content(second_vote), second_vote.signature)


def evidence_against_quote(direct_vote: Signed | None, embedded_vote: Quote) -> Evidence | None:
    """Return evidence if an embedded vote conflicts with the same validator's direct vote of that kind, height and
    view.
    """
    if direct_vote is None or content(direct_vote) == embedded_vote.content:
        return None
    return _build_evidence(direct_vote, embedded_vote.content, embedded_vote.signature)


def _build_evidence(vote: Signed, other_content: Digest, other_signature: bytes) -> Evidence:
    first, second = sorted(((content(vote), vote.signature), (other_content, other_signature)))
    return Evidence(vote_kind(vote), vote.height, vote.view, vote.sender, *first, *second)


def verify_evidence(evidence: Evidence, chain_id: bytes, verify: Verify = crypto.verify) -> None:
    """Verify evidence using only the chain id. Raises Refused `evidence.invalid`.

    The caller must check that `validator` was in the validator set at `height`.
    """
    if evidence.first >= evidence.second:
        raise Refused("evidence.invalid", "the two signed values are equal or are not sorted")
    for vote_content, signature in (
        (evidence.first, evidence.first_signature),
        (evidence.second, evidence.second_signature),
    ):
        digest = vote_digest(VoteKind(evidence.kind), chain_id, evidence.height, evidence.view, vote_content)
        if not verify(evidence.validator, digest, signature):
            raise Refused("evidence.invalid", "a signature does not verify")
