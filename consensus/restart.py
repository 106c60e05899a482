"""Decide the height from which a restarted validator may safely vote.

The vote log records earlier votes, but its disk may have been wiped or restored from an older copy, which the node
cannot detect locally. At *every* start, the validator therefore abstains until a quorum (including its own chain)
has reported the newest certified block and the validator's own latest known votes. Both are signed, so neither can
be forged.

Let `top` be the highest reported height. A voter at height h had committed h - 1, the signers of h - 1 had
committed h - 2, and two quorums share an honest validator. So no vote was cast above `top` + 2. (A node that lost
data under-reports its height and is not counted.) A validator whose vote log is lost or stale abstains up to that
height. One with an intact log resumes where it stopped, so a network that stopped as a whole restarts immediately.
The argument needs the validators of `top` + 2, so after a loss an answer counts only once the node has that peer's tip.

Missing evidence never means a new network: only a validator whose log starts with NEW_LOG can found one.
docs/internals/consensus.md, "Restart" and "Recovery", describe what happens if more than f validators lose their logs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Annotated, Final

import msgspec

from consilium.consensus.evidence import VoteKind, content, vote_digest, vote_kind
from consilium.consensus.generations import generation_of
from consilium.consensus.messages import PreparedCertificate, Signed, claim_hash, prepared_at
from consilium.consensus.promise import NEW_LOG, STALE_LOG, Promise, Votes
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

REPORTED_VOTES_MAX: Final = 16
"""The number of the requester's latest votes in a response. One is enough to prove that its log is stale."""
SEARCHED_HEIGHTS: Final = 8
"""The number of recent certificates that are searched for the requester's commit signatures."""
SILENT_HEIGHTS: Final = 2
"""The maximum number of heights above the newest certified block at which any vote can exist."""
NEVER: Final = codec.UINT_MAX
"""A height that no chain reaches. It keeps a restarted replica from voting until its peers have reported their status.
"""
REQUEST_BYTES_MAX: Final = 32
STATUS_BYTES_MAX: Final = HEADER_BYTES_MAX + CERTIFICATE_BYTES_MAX + REPORTED_VOTES_MAX * 160 + 64


class CompactVote(codec.Wire, frozen=True):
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
    said: Annotated[list[CompactVote], msgspec.Meta(max_length=REPORTED_VOTES_MAX)]


# Collecting the requester's votes


def compact_vote(message: Signed) -> CompactVote:
    """Return the compact form of a signed vote."""
    return CompactVote(vote_kind(message), message.height, message.view, content(message), message.signature)


def commit_votes_in(certificate: CommitCertificate, validator_index: int | None) -> list[CompactVote]:
    """Extract the requester's commit vote from a certificate. `validator_index` is its index in that height's validator
    set.
    """
    return [
        CompactVote(
            VoteKind.COMMIT, certificate.height, certificate.view, certificate.block_hash, seal.signature
        )
        for seal in certificate.seals
        if seal.validator == validator_index
    ]


def prepare_votes_in(
    certificate: PreparedCertificate, height: int, validator_index: int | None
) -> list[CompactVote]:
    """Extract the requester's prepare vote from a prepared certificate, which survives a restart of its holder."""
    return [
        CompactVote(VoteKind.PREPARE, height, certificate.view, certificate.block_hash, signature.signature)
        for signature in certificate.signatures
        if signature.validator == validator_index
    ]


def latest_votes(votes: Iterable[CompactVote]) -> list[CompactVote]:
    """Return the latest REPORTED_VOTES_MAX distinct votes, newest first."""
    distinct_votes = dict.fromkeys(votes)
    newest_first = sorted(
        distinct_votes, key=lambda vote: (*_position(vote), vote.kind, vote.content), reverse=True
    )
    return newest_first[:REPORTED_VOTES_MAX]


def _position(vote: CompactVote | Votes) -> tuple[int, int, int]:
    """Return a vote's sort key: its generation, height and view. A validator casts its votes in this order."""
    return generation_of(vote.view), vote.height, vote.view


# Evaluating the responses


@dataclass(frozen=True, slots=True)
class VerifiedStatus:
    """A validator's verified restart status: its tip height, the requester's votes that it knows, and whether its own
    log is intact.
    """

    tip: int
    votes: tuple[CompactVote, ...] = ()
    has_vote_log: bool = True

    def merged_with(self, earlier_status: VerifiedStatus | None) -> VerifiedStatus:
        """Return this status merged with the votes that the same validator reported earlier."""
        if earlier_status is None:
            return self
        return replace(self, votes=tuple(latest_votes([*self.votes, *earlier_status.votes])))

    def counted_up_to(self, height: int) -> VerifiedStatus:
        """Return this status, excluded from the quorum if its tip is above `height`. It can still raise the floor."""
        return replace(self, has_vote_log=self.has_vote_log and self.tip <= height)


def verify_status(
    status: Status,
    requester: bytes,
    chain_id: bytes,
    validator_sets: Sequence[ValidatorSet],
    verify: Verify = crypto.verify,
) -> VerifiedStatus | None:
    """Verify a status response. `validator_sets` holds the validator set that signed the requester's tip and the next
    two sets.

    Return None if another set signed the peer's tip; the requester must then catch up and retry, but the response's
    votes are verified even then. An older block from one of these sets is accepted at any height. Raises PeerFault
    for a response that no honest peer would send.
    """
    header, certificate = status.header, status.certificate
    if header.chain_id != chain_id:
        raise PeerFault("the status belongs to another chain")
    for vote in status.said:
        digest = vote_digest(VoteKind(vote.kind), chain_id, vote.height, vote.view, vote.content)
        if not verify(requester, digest, vote.signature):
            raise PeerFault("the status contains a vote that the requester never made")
    if (certificate is None) != (header.height == 0):
        raise PeerFault("the status has a tip that is not certified")
    if certificate is not None:
        signing_set = next(
            (validators for validators in validator_sets if validators.hash == header.validators_hash), None
        )
        if signing_set is None:
            return None
        try:
            check_certified(header, certificate, signing_set, verify)
        except Refused as refusal:
            raise PeerFault(f"invalid status: {refusal}") from None
    return VerifiedStatus(header.height, tuple(status.said), status.remembers)


def covers(vote_log: Promise | None, vote: CompactVote) -> bool:
    """Return whether the vote log contains this vote or has advanced past its height and view."""
    if vote_log is None:
        return False
    logged_votes = vote_log.votes
    if _position(vote) < _position(logged_votes):
        return True
    if _position(vote) > _position(logged_votes):
        return False
    match VoteKind(vote.kind):
        case VoteKind.PREPARE:
            return logged_votes.prepare == vote.content
        case VoteKind.COMMIT:
            return logged_votes.commit == vote.content
        case VoteKind.VIEW_CHANGE:
            # After a commit vote, the log no longer records what was prepared when the view changed.
            logged_claim = claim_hash(prepared_at(vote_log.prepared))
            return logged_votes.changed and (logged_votes.commit is not None or logged_claim == vote.content)


class VoteLogState(Enum):
    """The condition of the vote log after a restart."""

    INTACT = "intact"
    """No peer knows a vote that the log does not cover."""
    STALE = "stale"
    """The log is an older copy that lacks some votes."""
    LOST = "lost"
    """There is no log, or it is new although the network has already started."""
    FOUNDING = "founding"
    """The log is new, and no peer knows a block or a vote from this validator."""


LOSSES: Final = (VoteLogState.STALE, VoteLogState.LOST)


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of the restart check. The replica may vote from height `floor`.

    `top` is the highest certified height that any peer reported.
    """

    memory: VoteLogState
    floor: int
    top: int


def assess_log(vote_log: Promise | None, statuses: Collection[VerifiedStatus]) -> VoteLogState:
    """Return the condition of the vote log according to these statuses. Further statuses can only make it worse."""
    if vote_log is None:
        return VoteLogState.LOST
    if vote_log == NEW_LOG:
        has_started = any(status.tip or status.votes for status in statuses)
        return VoteLogState.LOST if has_started else VoteLogState.FOUNDING
    is_complete = all(covers(vote_log, vote) for status in statuses for vote in status.votes)
    return VoteLogState.INTACT if is_complete and vote_log != STALE_LOG else VoteLogState.STALE


def could_decide_without(witnesses: Collection[bytes], validators: ValidatorSet) -> bool:
    """Return whether the validators could have decided a block that none of the witnesses voted for."""
    return sum(key not in witnesses for key in validators.keys) >= validators.quorum


def judge(
    vote_log: Promise | None,
    statuses: Mapping[bytes, VerifiedStatus],
    validator_sets: Sequence[ValidatorSet],
    requester: bytes | None = None,
) -> Verdict | None:
    """Compute the lowest height at which a restarted validator may vote (its floor), or return None until enough
    validators of each set have responded.

    `statuses` is keyed by validator key and includes the own status of `requester`. `validator_sets` holds the sets of
    the current and next height. Responses from non-validators and from validators that lost their logs can only raise
    the floor.

    After a loss, every possible quorum must also contain a *peer* that has responded. One of three validators therefore
    needs both others, and a sole validator gets no verdict until its chain names more validators.
    """
    log_state = assess_log(vote_log, statuses.values())
    counted_keys = [key for key, status in statuses.items() if status.has_vote_log]
    witnesses = [key for key in counted_keys if key != requester]
    for validators in validator_sets:
        if sum(1 for key in validators.keys if key in counted_keys) < validators.quorum:
            return None
        if log_state in LOSSES and could_decide_without(witnesses, validators):
            return None
    highest_tip = max((status.tip for status in statuses.values()), default=0)
    log_height = 0 if vote_log is None else vote_log.height
    if log_state not in LOSSES:
        # Never vote again on a certified height. A truncated chain first catches up with its own vote log.
        return Verdict(log_state, max(highest_tip + 1, log_height), highest_tip)
    vote_heights = [vote.height for status in statuses.values() for vote in status.votes]
    return Verdict(log_state, max(highest_tip + SILENT_HEIGHTS, log_height, *vote_heights) + 1, highest_tip)
