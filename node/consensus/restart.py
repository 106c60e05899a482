"""Run the restart check at every start, and answer other validators' checks.

`consensus.restart` defines the rule. This module polls validators, verifies their responses in threads, and gives
the replica its voting floor once a quorum has responded. Until then, the node behaves like an observer. Answering
needs no vote log, so nodes that start together can answer each other.

A validator that lost its vote log reports this on the ledger. That produces the two blocks that it must wait for,
even on an idle chain, and makes such losses visible.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final

import structlog

from consilium.consensus.generations import certified_in, generation_of
from consilium.consensus.promise import NEW_LOG, STALE_LOG, Promise, no_promise
from consilium.consensus.replica import Replica
from consilium.consensus.restart import (
    LOSSES,
    REQUEST_BYTES_MAX,
    SEARCHED_HEIGHTS,
    STATUS_BYTES_MAX,
    CompactVote,
    Status,
    StatusRequest,
    Verdict,
    VerifiedStatus,
    VoteLogState,
    assess_log,
    commit_votes_in,
    compact_vote,
    judge,
    latest_votes,
    prepare_votes_in,
    verify_status,
)
from consilium.contracts.network import ballot
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.inbox import Inbox
from consilium.node.consensus.ports import (
    BlockSynchroniser,
    InstitutionSubmitter,
    MeshSender,
    VoteLogPersister,
)
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.storage.chain import ChainStore

KINDS: Final = (Kind.STATUS_REQUEST, Kind.STATUS)

REQUEST_INTERVAL_S: Final = 0.25
GRACE_S: Final = 0.5
"""Extra time for connected validators to respond after a quorum has, in case only one of them saw a vote.

Safety depends only on the quorum.
"""
RETURN_PAUSE_S: Final = 1.0
NONCE_BYTES: Final = 16
RESPONSE_INTERVAL_S: Final = 0.05
"""The minimum time between two responses to the same peer."""

_log = structlog.get_logger("consilium.restart")


class Restart:
    """Runs the restart check.

    A non-validator only answers other nodes. `submitter`, if the node has a wallet, reports a lost vote log on the
    ledger.
    """

    def __init__(
        self,
        *,
        key: bytes,
        validates: bool,
        vote_log: Promise | None,
        executor: Executor,
        replica: Replica,
        sender: MeshSender,
        inbox: Inbox,
        synchroniser: BlockSynchroniser,
        persister: VoteLogPersister,
        submitter: InstitutionSubmitter | None,
    ) -> None:
        self._key = key
        self._validates = validates
        self._vote_log = vote_log
        self._executor = executor
        self._replica = replica
        self._sender = sender
        self._inbox = inbox
        self._synchroniser = synchroniser
        self._persister = persister
        self._submitter = submitter
        self._nonce = secrets.token_bytes(NONCE_BYTES)
        self._answers: dict[bytes, VerifiedStatus] = {}
        self._response_received = asyncio.Event()
        self._grace_deadline_s: float | None = None
        self._founding_verdict: Verdict | None = None
        self._has_stored_loss = vote_log in (None, STALE_LOG)
        self._has_loss = self._has_stored_loss
        self._answered_at: dict[bytes, float] = {}
        self.verdict: Verdict | None = None
        """The result of the check, or None while it is running."""

    def status(self) -> dict[str, Any]:
        """Return whether this validator votes and the condition of its vote log at startup, for `NodeApi.status`."""
        return {
            "memory": None if self.verdict is None else self.verdict.memory.value,
            "from_height": None if self.verdict is None else self.verdict.floor,
            "silent": self.silent,
        }

    @property
    def silent(self) -> str:
        """The reason why this validator is not voting. It is empty if the node votes or is not a validator."""
        context = self._executor.context
        if not self._validates or self._key not in context.validators:
            return ""
        if self.verdict is None:
            intact_count = sum(peer_status.has_vote_log for peer_status in self._answers.values())
            answers_text = (
                f"{intact_count} of {context.validators.quorum} validators with an intact vote log, including this "
                "one, have answered"
            )
            if not self._has_loss:
                return f"just started: {answers_text}"
            reason = "its vote log was lost or stale: it must catch up and hear the current validators"
            return f"{reason} ({answers_text})" if intact_count < context.validators.quorum else reason
        if context.height < self.verdict.floor:
            return (
                f"its vote log was {self.verdict.memory.value}: it votes from height {self.verdict.floor} on"
            )
        return ""

    @property
    def remembers(self) -> bool:
        """Whether the vote log exists and lacks no known vote, and the chain has reached that log's height."""
        return self._has_reliable_log(self._executor.store.tip.height)

    def floor_for_next_key(self, first_height: int) -> int | None:
        """Return the height from which a replacement key may vote, or None if that key needs a restart check as well.

        A backup can contain a pending key that has voted since, so the new key inherits a loss of the old key's log.
        """
        if self.verdict is not None and self.verdict.memory in LOSSES:
            return max(first_height, self.verdict.floor)
        if self._vote_log is None or (self.verdict is None and self._has_loss):
            return None
        return max(first_height, self._vote_log.height)

    async def run(self) -> None:
        """Run the restart check and get the validator voting again, then idle until cancelled."""
        if self._validates:
            await self._run_check()
        await asyncio.Event().wait()

    async def _run_check(self) -> None:
        while (check_result := await self._compute_verdict()) is None or self._should_wait_longer():
            self._response_received.clear()
            self._request_statuses()
            try:
                async with asyncio.timeout(REQUEST_INTERVAL_S):
                    await self._response_received.wait()
            except TimeoutError:
                pass
        if check_result.memory is not VoteLogState.INTACT:
            await self._store_floor(check_result.floor)
        self.verdict = check_result
        _log.info(
            "restart.memory", memory=check_result.memory.value, floor=check_result.floor, top=check_result.top
        )
        self._inbox.vote_from(check_result.floor)
        if self._submitter is not None and check_result.memory in LOSSES:
            await self._report_lost_vote_log(check_result, self._submitter)

    async def _store_floor(self, floor: int) -> None:
        """Start the vote log at the floor, so that the next start keeps it, whichever peers answer then."""
        empty_vote_log = no_promise(floor, self._executor.context.generation)
        await asyncio.to_thread(self._persister.keep, empty_vote_log, no_known_batch)

    async def _store_loss(self) -> None:
        """Mark the vote log as stale, because the peer that proved it may be away at the next start."""
        await asyncio.to_thread(self._persister.keep, STALE_LOG, no_known_batch)
        self._has_stored_loss = True

    # Sending status requests

    def _request_statuses(self) -> None:
        body = codec.encode(StatusRequest(self._nonce))
        for peer in self._pending_peers(include_uncounted=True):
            self._sender.send(peer, Kind.STATUS_REQUEST, body, Lane.VOTES)

    def _pending_peers(self, *, include_uncounted: bool = False) -> list[bytes]:
        """Return the connected validators that have not responded.

        With `include_uncounted`, include those whose response did not count, because they may have recovered.
        """
        validator_keys = dict.fromkeys(
            key for validators in self._executor.coming_validators() for key in validators.keys
        )
        connected_keys = self._sender.connected()
        pending_peers = []
        for peer in validator_keys:
            peer_status = self._answers.get(peer)
            if peer in connected_keys and (
                peer_status is None or (include_uncounted and not peer_status.has_vote_log)
            ):
                pending_peers.append(peer)
        return pending_peers

    def _should_wait_longer(self) -> bool:
        """Return whether to wait briefly for more responses after reaching a quorum."""
        now_s = asyncio.get_running_loop().time()
        if self._grace_deadline_s is None:
            self._grace_deadline_s = now_s + GRACE_S
        return now_s < self._grace_deadline_s and bool(self._pending_peers())

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message of one of KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind == Kind.STATUS:
            await self._handle_status(peer, body)
        else:
            await self._handle_request(peer, body)

    async def _handle_status(self, peer: bytes, body: bytes) -> None:
        status = codec.decode(body, Status, STATUS_BYTES_MAX)
        if not self._expects(status):
            return
        context = self._executor.context
        verified_status = await asyncio.to_thread(
            verify_status, status, self._key, context.chain_id, self._trusted_validator_sets()
        )
        if not self._expects(status):
            return  # The check has ended meanwhile.
        # This validator's own signatures are evidence even if the peer's tip is unverifiable or was discarded.
        self._add_own_votes(status.said)
        if context.admits(status.header.height, certified_in(status.certificate)):
            self._synchroniser.hint(peer, status.header.height)
            if verified_status is not None:
                self._answers[peer] = replace(verified_status, votes=())
        self._response_received.set()

    def _expects(self, status: Status) -> bool:
        return status.nonce == self._nonce and self.verdict is None

    def _add_own_votes(self, votes: Iterable[CompactVote]) -> None:
        """Update this validator's own status with its tip and these verified votes, and assess its log again."""
        own_status = VerifiedStatus(self._executor.store.tip.height, self._current_votes(votes))
        self._answers[self._key] = own_status.merged_with(self._answers.get(self._key))
        self._has_loss |= assess_log(self._vote_log, self._answers.values()) in LOSSES

    async def _compute_verdict(self) -> Verdict | None:
        status = await asyncio.to_thread(self._build_status, self._nonce, self._key, [])
        # Another thread commits blocks, so read the height before the validator sets, and the store's tip after them.
        known_tip, validator_sets = self._executor.context.height - 1, self._executor.coming_validators()
        # The requester always counts itself, because the safety argument treats it as one of the faulty nodes.
        self._add_own_votes(status.said)
        has_voted, answers = bool(self._answers[self._key].votes), self._answers
        if self._has_loss:
            answers = {key: answer.counted_up_to(known_tip) for key, answer in answers.items()}
            if has_voted and not self._has_stored_loss:
                await self._store_loss()
        check_result = judge(self._vote_log, answers, validator_sets, self._key)
        if has_voted:
            return check_result
        # A quorum that knew no block and no vote from this validator is conclusive. Blocks decided during the grace
        # period say nothing about its vote log.
        if check_result is not None and check_result.memory is VoteLogState.FOUNDING:
            self._founding_verdict = check_result
        return self._founding_verdict or check_result

    def _current_votes(self, votes: Iterable[CompactVote]) -> tuple[CompactVote, ...]:
        """Return the votes without those that were cast before the network's latest recovery from a lost quorum."""
        return tuple(vote for vote in votes if generation_of(vote.view) >= self._executor.context.generation)

    def _trusted_validator_sets(self) -> tuple[ValidatorSet, ...]:
        """Return the validator sets that can certify a peer's tip: the upcoming sets and the one that signed the local
        tip. If the set changes at the next height, no tip is signed by the new set, and the chain may be unable to
        continue without this node.
        """
        store = self._executor.store
        return (
            *self._executor.coming_validators(),
            store.validators(store.header(store.tip.height).validators_hash),
        )

    async def _report_lost_vote_log(self, check_result: Verdict, submitter: InstitutionSubmitter) -> None:
        returned_operation = operation("governance.returned", ballot.Returned(self._key))
        while (context := self._executor.context).height < check_result.floor:
            if context.height > check_result.top and self._key in context.validators:
                code = await submitter.submit(returned_operation)
                _log.info("restart.returned", code=code, floor=check_result.floor)
            await asyncio.sleep(RETURN_PAUSE_S)

    # Answering status requests

    async def _handle_request(self, peer: bytes, body: bytes) -> None:
        """Send a peer this node's tip and the peer's votes that this node has seen.

        Raises Refused if the request is malformed.
        """
        request = codec.decode(body, StatusRequest, REQUEST_BYTES_MAX)
        now_s = asyncio.get_running_loop().time()
        if now_s < self._answered_at.get(peer, -RESPONSE_INTERVAL_S) + RESPONSE_INTERVAL_S:
            return
        self._answered_at[peer] = now_s
        received_votes = [compact_vote(message) for message in self._replica.votes_from(peer)]
        status = await asyncio.to_thread(self._build_status, request.nonce, peer, received_votes)
        self._sender.send(peer, Kind.STATUS, codec.encode(status), Lane.VOTES)

    def _build_status(self, nonce: bytes, validator_key: bytes, received_votes: list[CompactVote]) -> Status:
        """Build a status with the tip and the votes of `validator_key` from received messages, the vote log and recent
        certificates.
        """
        store = self._executor.store
        height = store.tip.height
        votes = list(received_votes)
        if self._vote_log is not None and self._vote_log.votes.prepared is not None:
            validator_index = self._validator_index(store, validator_key, self._vote_log.height)
            votes += prepare_votes_in(self._vote_log.votes.prepared, self._vote_log.height, validator_index)
        for certified_height in range(max(1, height - SEARCHED_HEIGHTS + 1), height + 1):
            try:
                certificate = store.certificate(certified_height)
            except Refused:  # pruned meanwhile
                continue
            if certificate is not None:
                votes += commit_votes_in(
                    certificate, self._validator_index(store, validator_key, certified_height)
                )
        has_vote_log = self._has_reliable_log(height)
        return Status(
            nonce, store.header(height), store.certificate(height), has_vote_log, latest_votes(votes)
        )

    def _has_reliable_log(self, tip_height: int) -> bool:
        """Return whether this node's vote log is reliable and its chain has reached that log's height."""
        if self.verdict is not None and self.verdict.memory is not VoteLogState.INTACT:
            return tip_height + 1 >= self.verdict.floor
        vote_log = self._vote_log
        if vote_log == NEW_LOG and tip_height > 0:
            return False
        return not self._has_loss and vote_log is not None and tip_height + 1 >= vote_log.height

    def _validator_index(self, store: ChainStore, key: bytes, height: int) -> int | None:
        """Return a validator's index at a height, or None if it is not in that height's set or the set is unknown."""
        if height <= store.tip.height:
            return store.validators(store.header(height).validators_hash).index(key)
        validators = self._executor.validators_at(height)
        return None if validators is None else validators.index(key)
