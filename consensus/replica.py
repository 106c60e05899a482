"""The PBFT replica. `step(input, now)` returns the effects that the host must perform in order.

Inputs only update state. `_transition`, which contains every legal transition, then runs until none is enabled, so
the arrival order cannot cause a missed transition. Every vote is created by `promise.py` and sent only after its
`Persist`.

docs/internals/consensus.md describes the protocol. Source: Castro & Liskov 1999, §4.2 (normal case), §4.4 (view
changes), §4.5.2 (timers).
"""

from __future__ import annotations

from consilium.consensus import voting
from consilium.consensus.context import HeightContext, make_block, proposal_time
from consilium.consensus.evidence import embedded_commits, embedded_votes
from consilium.consensus.generations import attempt, certified_in, generation_of
from consilium.consensus.io import (
    Advanced,
    BatchesHeld,
    Broadcast,
    BuildProposal,
    Censored,
    Decide,
    Effect,
    Input,
    MessageReceived,
    Now,
    PeerHeight,
    Persist,
    ProposalBuilt,
    Started,
    TimerFired,
    TimerKind,
    VoteFloor,
    WorkPending,
)
from consilium.consensus.limits import CENSORED_HEIGHTS, CENSORED_MAX, ReplicaConfig
from consilium.consensus.messages import (
    Decided,
    Message,
    PreparedCertificate,
    PrePrepare,
    Signed,
    VerifiedMessage,
    ViewChange,
)
from consilium.consensus.other_heights import OtherHeights
from consilium.consensus.promise import (
    Promise,
    promise_commit,
    promise_prepare,
    promise_view_change,
)
from consilium.consensus.receiving import (
    compare_quotes,
    evaluate_proposal,
    record_decision,
    record_message,
    request_batches,
    request_decided_batches,
    signers_of,
)
from consilium.consensus.round import Phase, Proposal, open_round
from consilium.consensus.timers import ReplicaStatus, Timers
from consilium.consensus.view_change import Mandate, mandate
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import InvariantBroken


class Replica:
    """The consensus state machine of a validator, or of an observer if `key` is None or not a validator key.

    `promise` is the last persisted vote log entry, or None. Below `abstain_below` (see restart.py) or the height of
    that entry, the replica follows decisions but does not vote.
    """

    def __init__(
        self,
        key: SigningKey | None,
        context: HeightContext,
        promise: Promise | None,
        config: ReplicaConfig,
        abstain_below: int = 0,
    ) -> None:
        self._key = key
        self._config = config
        self._persisted_promise = promise
        self._abstain_below = max(abstain_below, promise.height if promise is not None else 0)
        self._other_heights = OtherHeights()
        self._timers = Timers()
        self._censored: dict[bytes, int] = {}
        self._work_pending = False
        self._suspended = False
        self.is_paused = False
        """The host sets this to keep the replica from voting for a while. The replica still follows the chain."""
        self._effects: list[Effect] = []
        self._round = open_round(context, promise, self._own_key, 0, 0)

    # State that the host can read

    @property
    def height(self) -> int:
        """The height that is being decided."""
        return self._round.context.height

    @property
    def view(self) -> int:
        """The current view, or the target of a pending view change."""
        return self._round.view

    @property
    def phase(self) -> Phase:
        """The protocol phase within the current view."""
        return self._round.phase

    @property
    def can_vote(self) -> bool:
        """Whether this replica is a validator at this height and is allowed to vote."""
        context = self._round.context
        return (
            self._key is not None
            and self._key.public in context.validators
            and self.height >= self._abstain_below
            and not self._suspended
            and not self.is_paused
            and context.admits(self.height, context.generation)
            and (self._persisted_promise is None or self._persisted_promise.generation <= context.generation)
        )

    def votes_with(self, public_key: bytes) -> bool:
        """Return whether this replica can vote, and does so with this key."""
        return self.can_vote and public_key == self._own_key

    @property
    def sealed_height(self) -> int:
        """The height above which this replica has sent no commit vote, according to its vote log."""
        if self._round.promise.votes.prepared is not None:
            return self.height
        vote_log = self._persisted_promise
        if vote_log is None or vote_log.votes.prepared is None:
            return self.height - 1
        is_ahead = (vote_log.height, vote_log.generation) > (self.height, self._round.context.generation)
        return vote_log.height if is_ahead else self.height - 1

    @property
    def primary(self) -> bytes:
        """The primary of the current view."""
        return self._round.context.primary(self._round.view)

    def votes_from(self, key: bytes) -> list[Signed]:
        """Return the known votes of a validator for this height and the next."""
        return [*self._round.tallies.votes_of(key), *self._other_heights.buffered_from(key)]

    # Inputs -------------------------------------------------------------------------------------------------------

    def suspend(self) -> None:
        """Permanently stop this replica from voting.

        This takes effect immediately, so the caller can rely on `sealed_height` afterwards.
        """
        self._suspended = True

    def step(self, event: Input, now: Now) -> list[Effect]:
        """Process one input and return the effects that the host must perform, in order. Raises only
        InvariantBroken.
        """
        match event:
            case Started():
                self._round.opened_ms = now.monotonic_ms
                self._resend()
            case MessageReceived(verified):
                self._receive(verified, now)
            case PeerHeight(peer, height):
                self._handle_peer_height(peer, height, now)
            case ProposalBuilt(height, view, batches):
                self._handle_built_proposal(height, view, list(batches), now)
            case BatchesHeld(block_hash):
                self._round.available_blocks[block_hash] = None
            case WorkPending(pending):
                self._work_pending = pending
            case Advanced(context, work_pending, certificate):
                if certificate is not None and certificate.height == self.height:
                    self._effects += compare_quotes(self._round, embedded_commits(certificate))
                self._advance(context, work_pending, now)
            case TimerFired(kind):
                self._handle_timer(kind, now)
            case Censored(batch):
                if len(self._censored) < CENSORED_MAX:
                    self._censored[batch] = self.height + CENSORED_HEIGHTS
            case VoteFloor(height):
                self._abstain_below = max(
                    height, self._persisted_promise.height if self._persisted_promise is not None else 0
                )
                self._resend()
        while self._transition(now):
            pass
        self._update_timers(now)
        effects, self._effects = self._effects, []
        return effects

    def _receive(self, verified: VerifiedMessage, now: Now) -> None:
        message, round_state = verified.message, self._round
        if message.height == self.height:
            if verified.validators_hash == round_state.context.validators.hash:
                self._process_message(message)
                if round_state.decided is not None and isinstance(message, ViewChange):
                    self._effects += self._other_heights.send_decision(
                        message.sender, round_state.decided, now
                    )
        elif not isinstance(message, Decided):
            if message.height == self.height + 1:
                self._other_heights.buffer(message.sender, verified)
            self._handle_peer_height(message.sender, message.height, now)

    def _process_message(self, message: Message) -> None:
        """Update the round from a verified message of this height."""
        round_state = self._round
        if not isinstance(message, Decided):
            if generation_of(message.view) == round_state.context.generation:
                self._effects += record_message(round_state, message, self._own_key)
        elif round_state.decided is None and round_state.context.admits(
            message.height, certified_in(message.certificate)
        ):
            self._effects += compare_quotes(round_state, embedded_votes(message))
            self._record_decision(message)

    def _handle_peer_height(self, peer: bytes, height: int, now: Now) -> None:
        if height < self.height:
            # Votes for a height that was just decided are merely late. Their senders are not lagging.
            just_opened = now.monotonic_ms < self._round.opened_ms + self._config.resend_first_ms // 2
            if height < self.height - 1 or not just_opened:
                self._effects += self._other_heights.help_lagging_peer(peer, height, now)
        elif height > self.height:
            self._other_heights.record_ahead(peer, height)
            self._effects += self._other_heights.catch_up(self.height, self.height + 1, now)

    def _handle_built_proposal(self, height: int, view: int, batches: list[bytes], now: Now) -> None:
        round_state = self._round
        if not round_state.is_building or (height, view) != (self.height, round_state.view):
            return
        round_state.is_building = False
        new_view = self._mandate()
        if round_state.phase is not Phase.AWAITING or (new_view is not None and new_view.block is not None):
            return
        time_ms = proposal_time(round_state.context, now.wall_ms)
        if not batches and not round_state.context.may_be_empty(time_ms):
            self._work_pending = (
                False  # The host had nothing to propose. It sends WorkPending when that changes.
            )
            return
        block = make_block(round_state.context, batches, time_ms, self.primary)
        round_state.available_blocks[block.hash] = None
        self._await_batches(Proposal(block, True, new_view.justification if new_view is not None else None))

    def _handle_timer(self, kind: TimerKind, now: Now) -> None:
        has_expired, timer_effects = self._timers.fired(kind, now.monotonic_ms)
        self._effects += timer_effects
        if not has_expired:
            return
        if kind is TimerKind.VIEW:
            self._change_view(self._round.view + 1)
        elif kind is TimerKind.RESEND:
            self._round.has_resent = True
            self._resend()
            self._effects += self._other_heights.catch_up(self.height, self.height, now)

    def _advance(self, context: HeightContext, work_pending: bool, now: Now) -> None:
        if context.height <= self.height:
            return
        self._effects += self._timers.restart()
        self._work_pending = work_pending
        self._censored = {
            batch: expiry_height
            for batch, expiry_height in self._censored.items()
            if expiry_height > context.height
        }
        failures = max(0, self._round.failures - 1)
        self._round = open_round(context, self._persisted_promise, self._own_key, failures, now.monotonic_ms)
        self._resend()
        for message in self._other_heights.advance(context.height, context.validators.hash):
            self._process_message(message)

    # Transitions --------------------------------------------------------------------------------------------------

    def _transition(self, now: Now) -> bool:
        """Apply the first enabled transition, or return False if there is none (docs/internals/consensus.md)."""
        round_state, tallies = self._round, self._round.tallies
        if round_state.decided is not None:
            return self._announce_decision(round_state.decided)
        if round_state.commit_certificate is not None:
            block = round_state.find_block(round_state.commit_certificate.block_hash)
            if block is not None:
                self._record_decision(Decided(block, round_state.commit_certificate))
                return True
        later_pre_prepare = self._later_pre_prepare()
        if later_pre_prepare is not None:
            round_state.enter(later_pre_prepare.view, Phase.AWAITING)
            return True
        if not self.can_vote:
            return False
        requested_view = tallies.requested_view(round_state.context.validators.weak_quorum)
        if requested_view > round_state.view:
            self._change_view(requested_view)
            return True
        match round_state.phase:
            case Phase.CHANGING if (
                tallies.requested_view(round_state.context.validators.quorum) >= round_state.view
                or tallies.pre_prepare(round_state.view, self.primary) is not None
            ):
                round_state.phase = Phase.AWAITING
            case Phase.AWAITING if self._is_primary:
                return self._propose(now)
            case Phase.AWAITING if self._censored and attempt(round_state.view) == 0:
                self._change_view(round_state.view + 1)
            case Phase.AWAITING:
                return self._accept(now)
            case Phase.HOLDING if round_state.proposal is not None and round_state.holds(
                round_state.proposal.block
            ):
                self._vote(round_state.proposal)
            case Phase.PREPARING if (
                round_state.block_hash is not None
                and (prepared := tallies.prepared_certificate(round_state.view, round_state.block_hash))
                is not None
            ):
                self._commit(prepared)
            case _:
                return False
        return True

    def _later_pre_prepare(self) -> PrePrepare | None:
        """Return the highest pre-prepare of a later view. Its justification proves that a quorum moved to that view."""
        later_pre_prepares = [
            pre_prepare
            for pre_prepare in self._round.tallies.pre_prepares.all_votes()
            if pre_prepare.view > self._round.view
        ]
        return max(later_pre_prepares, key=lambda pre_prepare: pre_prepare.view, default=None)

    def _propose(self, now: Now) -> bool:
        """As primary, re-propose the required block, or ask the host for batches if a block is due."""
        round_state = self._round
        new_view = self._mandate()
        if attempt(round_state.view) > 0 and new_view is None:
            return False
        if new_view is not None and new_view.block is not None:
            holders = signers_of(round_state, new_view.justification.certificate)
            self._await_batches(Proposal(new_view.block, True, new_view.justification, holders))
            return True
        is_block_due = self._work_pending or round_state.context.may_be_empty(
            proposal_time(round_state.context, now.wall_ms)
        )
        if is_block_due and not round_state.is_building:
            round_state.is_building = True
            self._effects.append(BuildProposal(self.height, round_state.view))
        return False

    def _accept(self, now: Now) -> bool:
        """As a backup, accept this view's proposal if the replica may vote for it now."""
        proposal, reports = evaluate_proposal(self._round, now, self._config)
        self._effects += reports
        if proposal is not None:
            self._await_batches(proposal)
        return proposal is not None

    def _await_batches(self, proposal: Proposal) -> None:
        round_state = self._round
        round_state.proposal = proposal
        round_state.phase = Phase.HOLDING
        if not round_state.holds(proposal.block):
            self._effects.append(
                request_batches(round_state, proposal.block, proposal.holders, self._own_key)
            )

    def _record_decision(self, decision: Decided) -> None:
        round_state = self._round
        record_decision(round_state, decision)
        if not round_state.holds(decision.block):
            self._effects.append(request_decided_batches(round_state, decision, self._own_key))

    def _announce_decision(self, decision: Decided) -> bool:
        round_state = self._round
        if round_state.is_announced or not round_state.holds(decision.block):
            return False
        round_state.is_announced = True
        for batch_digest in decision.block.batches:
            self._censored.pop(batch_digest, None)
        self._effects.append(Decide(decision.block, decision.certificate))
        return True

    # Voting -------------------------------------------------------------------------------------------------------

    def _vote(self, proposal: Proposal) -> None:
        """Persist the proposal and its batches, then send a prepare. The primary sends a pre-prepare instead."""
        round_state = self._round
        self._persist(promise_prepare(round_state.promise, round_state.view, proposal.block))
        round_state.phase = Phase.PREPARING
        self._broadcast(voting.prepare(round_state, self._signing_key))

    def _commit(self, certificate: PreparedCertificate) -> None:
        """Persist the prepared certificate, then send a commit vote."""
        round_state = self._round
        self._persist(promise_commit(round_state.promise, certificate))
        round_state.phase = Phase.COMMITTING
        self._broadcast(voting.commit(round_state, self._signing_key))

    def _change_view(self, view: int) -> None:
        """Leave every view below `view`, and broadcast a view change with the highest prepared block."""
        round_state = self._round
        if (
            not self.can_vote
            or round_state.decided is not None
            or generation_of(view) != round_state.context.generation
        ):
            return
        self._persist(promise_view_change(round_state.promise, view))
        round_state.enter(view, Phase.CHANGING)
        self._broadcast(voting.view_change(round_state, self._signing_key))

    def _persist(self, vote_log: Promise) -> None:
        self._round.promise = vote_log
        self._effects.append(Persist(vote_log))

    def _broadcast(self, message: Signed) -> None:
        self._process_message(message)
        self._effects.append(Broadcast(message))

    def _resend(self) -> None:
        """Resend this view's votes and re-request missing batches, so that a lost message cannot stall the height."""
        round_state = self._round
        if round_state.decided is not None:
            if not round_state.is_announced:
                self._effects.append(request_decided_batches(round_state, round_state.decided, self._own_key))
            return
        own_votes = voting.logged_votes(round_state, self._signing_key) if self.can_vote else []
        for message in own_votes:
            self._broadcast(message)
        if not own_votes and round_state.last_voter is not None:
            # Other replicas are voting but this one cannot, so the height may already be decided.
            self._other_heights.record_ahead(round_state.last_voter, self.height + 1)
        if round_state.phase is Phase.HOLDING and round_state.proposal is not None:
            self._effects.append(
                request_batches(
                    round_state, round_state.proposal.block, round_state.proposal.holders, self._own_key
                )
            )

    def _update_timers(self, now: Now) -> None:
        status = ReplicaStatus(
            self.can_vote, self._is_primary, self._work_pending, self._other_heights.any_ahead()
        )
        self._effects += self._timers.update(self._round, status, now, self._config)

    # Helpers

    @property
    def _own_key(self) -> bytes | None:
        return None if self._key is None else self._key.public

    @property
    def _is_primary(self) -> bool:
        return self.primary == self._own_key

    @property
    def _signing_key(self) -> SigningKey:
        if self._key is None:
            raise InvariantBroken("an observer was asked to vote")
        return self._key

    def _mandate(self) -> Mandate | None:
        round_state = self._round
        if attempt(round_state.view) == 0:
            return None
        return mandate(
            round_state.tallies.view_changes.in_view(round_state.view), round_state.context.validators.quorum
        )
