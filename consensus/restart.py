"""Decide the height from which a restarted validator may safely vote.

The vote log records earlier votes, but its disk may have been wiped or restored from an older copy, which the node
cannot detect locally. At *every* start, the validator therefore abstains until a quorum (including its own chain)
has reported the newest certified block and the validator's own latest known votes. Both are signed, so neither can
be forged.

Let `top` be the highest reported height. A voter at height h had committed h - 1, the signers of h - 1 had
committed h - 2, and two quorums share an honest validator. So no vote was cast above `top` + 2. (A node that lost
data under-reports its height and is not counted.) A validator whose vote log is lost or stale abstains up to that
height. One with an intact log resumes where it stopped, so a network that stopped as a whole restarts immediately.

docs/internals/consensus.md, "Restart", gives the argument and the guarantees if more than f validators lose their
logs.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Annotated, Final

import msgspec

from consilium.consensus.evidence import VoteKind, content, vote_digest, vote_kind
from consilium.consensus.generations import generation_of
from consilium.consensus.messages import PreparedCertificate, Signed, claim_hash, prepared_at
from consilium.consensus.promise import Promise, Votes
from consilium.ledger import codec, crypto
from consilium.ledger.block import (
    CERTIFICATE_BYTES_MAX,
    HEADER_BYTES_MAX,
    CommitCertificate,
    Header,
    check_certified,
)
from consilium.ledger.crypto import Verify
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.validators import ValidatorSet

SAID_MAX: Final = 16
"""The number of the requester's latest votes in a response. One is enough to prove that its log is stale."""
SHOWN_HEIGHTS: Final = 8
"""The number of recent certificates that are searched for the requester's commit signatures."""
SILENT_HEIGHTS: Final = 2
"""The maximum number of heights above the newest certified block at which any vote can exist."""
NEVER: Final = codec.UINT_MAX
"""The voting floor of a replica that has not yet completed the restart check."""
REQUEST_BYTES_MAX: Final = 32
STATUS_BYTES_MAX: Final = HEADER_BYTES_MAX + CERTIFICATE_BYTES_MAX + SAID_MAX * 160 + 64


class Said(codec.Wire, frozen=True):
    """A compact form of one of the requester's signed votes. `content` is the value of `evidence.content`."""

    kind: Annotated[int, msgspec.Meta(ge=0, le=2)]
    height: codec.Uint
    view: codec.Uint
    content: codec.Bytes32
    signature: codec.Bytes64


class StatusRequest(codec.Wire, frozen=True):
    """A request for a peer's chain tip and the requester's votes that it knows. The response echoes `nonce`."""

    nonce: codec.Bytes16


class Status(codec.Wire, frozen=True):
    """The response to a StatusRequest.

    `certificate` is None only for the genesis header. `remembers` means that the sender has a vote log and its
    chain has reached that log's height; otherwise its tip may be too low.
    """

    nonce: codec.Bytes16
    header: Header
    certificate: CommitCertificate | None
    remembers: bool
    said: Annotated[list[Said], msgspec.Meta(max_length=SAID_MAX)]


# Collecting the requester's votes


def said_in(message: Signed) -> Said:
    """Return the compact form of a signed vote."""
    return Said(vote_kind(message), message.height, message.view, content(message), message.signature)


def said_in_seals(certificate: CommitCertificate, place: int | None) -> list[Said]:
    """Extract the requester's commit vote from a certificate. `place` is its index in that height's validator set."""
    return [
        Said(VoteKind.COMMIT, certificate.height, certificate.view, certificate.block_hash, seal.signature)
        for seal in certificate.seals
        if seal.validator == place
    ]


def said_in_prepared(certificate: PreparedCertificate, height: int, place: int | None) -> list[Said]:
    """Extract the requester's prepare vote from a prepared certificate, which survives a restart of its holder."""
    return [
        Said(VoteKind.PREPARE, height, certificate.view, certificate.block_hash, signature.signature)
        for signature in certificate.signatures
        if signature.validator == place
    ]


def latest(said: Iterable[Said]) -> list[Said]:
    """The latest SAID_MAX different votes, the latest first."""
    different = dict.fromkeys(said)
    ordered = sorted(different, key=lambda one: (*_position(one), one.kind, one.content), reverse=True)
    return ordered[:SAID_MAX]


def _position(vote: Said | Votes) -> tuple[int, int, int]:
    """Return the generation, height and view, which is the order in which a validator votes."""
    return generation_of(vote.view), vote.height, vote.view


# Evaluating the responses


@dataclass(frozen=True, slots=True)
class Answer:
    """A validator's verified restart status: its tip height, the requester's votes that it knows, and whether its own
    log is intact.
    """

    tip: int
    said: tuple[Said, ...] = ()
    remembers: bool = True

    def after(self, earlier: Answer | None) -> Answer:
        """Return this status merged with the votes that the same validator reported earlier."""
        if earlier is None:
            return self
        return Answer(self.tip, tuple(latest([*self.said, *earlier.said])), self.remembers)


def verify_status(
    status: Status,
    asker: bytes,
    chain_id: bytes,
    sets: Sequence[ValidatorSet],
    verify: Verify = crypto.verify,
) -> Answer | None:
    """Verify a status response. `sets` holds the validator set that signed the requester's tip and the next two sets.

    Return None if another set signed the peer's tip; the requester must then catch up and retry. An older block
    from one of these sets is accepted at any height. Raises PeerFault for a response that no honest peer would
    send.
    """
    header, certificate = status.header, status.certificate
    if header.chain_id != chain_id:
        raise PeerFault("the status belongs to another chain")
    for one in status.said:
        digest = vote_digest(VoteKind(one.kind), chain_id, one.height, one.view, one.content)
        if not verify(asker, digest, one.signature):
            raise PeerFault("the status contains a vote that the requester never made")
    if (certificate is None) != (header.height == 0):
        raise PeerFault("the status has a tip that is not certified")
    if certificate is not None:
        known = next((one for one in sets if one.hash == header.validators_hash), None)
        if known is None:
            return None
        try:
            check_certified(header, certificate, known, verify)
        except Refused as refusal:
            raise PeerFault(f"invalid status: {refusal}") from None
    return Answer(header.height, tuple(status.said), status.remembers)


def covers(promise: Promise | None, said: Said) -> bool:
    """Return whether the vote log contains this vote or has advanced past its height and view."""
    if promise is None:
        return False
    votes = promise.votes
    if _position(said) < _position(votes):
        return True
    if _position(said) > _position(votes):
        return False
    match VoteKind(said.kind):
        case VoteKind.PREPARE:
            return votes.prepare == said.content
        case VoteKind.COMMIT:
            return votes.commit == said.content
        case VoteKind.VIEW_CHANGE:
            # After a commit vote, the log no longer records what was prepared when the view changed.
            claimed = claim_hash(prepared_at(promise.prepared))
            return votes.changed and (votes.commit is not None or claimed == said.content)


class Memory(Enum):
    """The condition of the vote log after a restart."""

    INTACT = "intact"
    """No peer knows a vote that the log does not cover."""
    STALE = "stale"
    """The log is an older copy that lacks some votes."""
    LOST = "lost"
    """There is no log, and the network has already started."""
    FOUNDING = "founding"
    """There is no log, and no peer knows a block or a vote from this validator, so the network is new."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The replica may vote from height `floor` on. `top` is the newest certified height that was shown."""

    memory: Memory
    floor: int
    top: int


def judge(
    promise: Promise | None, answers: Mapping[bytes, Answer], sets: Sequence[ValidatorSet]
) -> Verdict | None:
    """Compute the voting floor, or return None until a quorum of each validator set has responded.

    `answers` is keyed by validator key and includes the requester's own status. `sets` holds the sets of the
    current and next height. Responses from non-validators and from validators that lost their logs can only raise
    the floor. The latter count towards the quorum only in a new network.
    """
    top = max((answer.tip for answer in answers.values()), default=0)
    said = [one for answer in answers.values() for one in answer.said]
    founding = promise is None and top == 0 and not said
    counted = [key for key, answer in answers.items() if answer.remembers or founding]
    for validators in sets:
        if sum(1 for key in validators.keys if key in counted) < validators.quorum:
            return None
    if founding:
        return Verdict(Memory.FOUNDING, 1, top)
    if promise is not None and all(covers(promise, one) for one in said):
        # Never vote again on a certified height. A truncated chain first catches up with its own vote log.
        return Verdict(Memory.INTACT, max(top + 1, promise.height), top)
    silent = [top + SILENT_HEIGHTS, *(one.height for one in said)]
    if promise is None:
        return Verdict(Memory.LOST, max(silent) + 1, top)
    return Verdict(Memory.STALE, max(*silent, promise.height) + 1, top)
