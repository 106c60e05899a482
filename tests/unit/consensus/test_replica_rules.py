"""The replica's small rules, each at its edge: how long, how many, how soon."""

from __future__ import annotations

import pytest

from consilium.consensus.context import make_block
from consilium.consensus.io import (
    Advanced,
    BatchesHeld,
    Broadcast,
    BuildProposal,
    CatchUp,
    Censored,
    Decide,
    Effect,
    HoldBatches,
    Now,
    PeerHeight,
    Persist,
    ProposalBuilt,
    Report,
    SendDecided,
    SetTimer,
    Started,
    TimerFired,
    TimerKind,
    VoteFloor,
    WorkPending,
)
from consilium.consensus.limits import CENSORED_HEIGHTS, CENSORED_MAX
from consilium.consensus.messages import (
    Decided,
    Message,
    ViewChange,
    sign_commit,
    sign_pre_prepare,
    sign_prepare,
    sign_view_change,
)
from consilium.consensus.promise import no_promise, promise_commit, promise_prepare, promise_view_change
from consilium.consensus.replica import Replica
from consilium.consensus.round import Phase
from tests.unit.consensus.parts import (
    BLOCK,
    CHAIN,
    CONTEXT,
    KEYS,
    OTHER,
    TIME_MS,
    VALIDATORS,
    commit_certificate,
    context_of,
    justification,
    prepared,
)
from tests.unit.consensus.replica_rules_fixtures import CONFIG, NOW, H as H, received

DECISION = Decided(BLOCK, commit_certificate(BLOCK, 0, [1, 2, 3]))


def replica(who: int = 1) -> Replica:
    started = Replica(KEYS[who], CONTEXT, None, CONFIG)
    started.step(Started(), NOW)
    return started


def changes(effects: list[Effect]) -> list[int]:
    """The views that a view change was said for."""
    spoken = [effect.message for effect in effects if isinstance(effect, Broadcast)]
    return [message.view for message in spoken if isinstance(message, ViewChange)]


def after(delay_ms: int) -> Now:
    return Now(NOW.monotonic_ms + delay_ms, NOW.wall_ms)


def batch(number: int) -> bytes:
    return number.to_bytes(32, "big")


def test_a_censored_batch_triggers_view_changes_for_a_limited_number_of_heights() -> None:
    backup = replica()
    demanded = changes(backup.step(Censored(batch(1)), NOW))
    for later in range(1, 2 * CENSORED_HEIGHTS):
        demanded += changes(backup.step(Advanced(context_of(height=H + later), False), NOW))
    assert demanded == [1] * CENSORED_HEIGHTS


def test_the_number_of_tracked_censored_batches_is_bounded() -> None:
    backup = replica()
    for number in range(3 * CENSORED_MAX):
        backup.step(Censored(batch(number)), NOW)
    assert list(backup._censored) == [batch(number) for number in range(CENSORED_MAX)]


def test_a_censored_batch_does_not_make_the_primary_request_a_view_change() -> None:
    assert changes(replica(0).step(Censored(batch(1)), NOW)) == []


def test_late_votes_for_the_previous_height_are_answered_only_after_a_delay() -> None:
    """They were on their way when it was decided; who is still there a little later did not hear of it."""
    backup = replica()
    backup.step(Advanced(context_of(height=H + 1), False), NOW)
    vote = received(sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash))
    soon = CONFIG.resend_first_ms // 2
    assert backup.step(vote, Now(1_000 + soon - 1, NOW.wall_ms)) == []
    assert SendDecided(KEYS[2].public, H) in backup.step(vote, Now(1_000 + soon, NOW.wall_ms))


def test_a_peer_two_heights_behind_is_answered_immediately() -> None:
    backup = replica()
    backup.step(Advanced(context_of(height=H + 2), False), NOW)
    vote = received(sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash))
    assert SendDecided(KEYS[2].public, H) in backup.step(vote, NOW)


def test_only_a_peer_more_than_one_height_ahead_triggers_an_immediate_catch_up() -> None:
    """Whoever is one height behind gets the decision told; the host fetches only what is further away."""
    backup, peer = replica(), KEYS[2].public
    assert not any(isinstance(one, CatchUp) for one in backup.step(PeerHeight(peer, H + 1), NOW))
    assert CatchUp(H, peer) in backup.step(PeerHeight(peer, H + 2), NOW)


def test_the_resend_timer_catches_up_from_a_peer_one_height_ahead() -> None:
    backup, peer = replica(), KEYS[2].public
    backup.step(PeerHeight(peer, H + 1), NOW)
    later = Now(NOW.monotonic_ms + CONFIG.resend_first_ms, NOW.wall_ms)
    assert CatchUp(H, peer) in backup.step(TimerFired(TimerKind.RESEND), later)


def test_each_decided_height_shortens_the_view_timeout_by_one_step() -> None:
    """So it falls back as quickly as blocks are decided, and not at once in a network that has become slow."""
    backup = replica()
    for who in (2, 3):
        effects = backup.step(received(sign_view_change(KEYS[who], CHAIN, H, 3, None)), NOW)
    assert changes(effects) == [3]
    timeouts = []
    for later in range(1, 6):
        effects = backup.step(Advanced(context_of(height=H + later), True), NOW)
        timeouts += [
            effect.at_ms - NOW.monotonic_ms
            for effect in effects
            if isinstance(effect, SetTimer) and effect.kind is TimerKind.VIEW
        ]
    assert timeouts == [1_350, 900, 600, 600, 600]


def test_a_decided_block_with_its_batches_is_announced_in_the_same_step() -> None:
    """Nothing else may come for a while: the host must not wait for the next message to learn of it."""
    backup = replica()
    backup.step(received(sign_pre_prepare(KEYS[0], CHAIN, 0, BLOCK, None)), NOW)
    backup.step(BatchesHeld(BLOCK.hash), NOW)
    for who in (0, 2, 3):
        effects = backup.step(received(sign_commit(KEYS[who], CHAIN, H, 0, BLOCK.hash)), NOW)
    assert any(isinstance(effect, Decide) for effect in effects)


def test_a_justified_proposal_of_a_later_view_is_accepted_in_the_same_step() -> None:
    backup, lock = replica(2), prepared(BLOCK, 0)
    reason = justification(1, {0: lock, 1: None, 3: None}, lock.certificate)
    effects = backup.step(received(sign_pre_prepare(KEYS[1], CHAIN, 1, BLOCK, reason)), NOW)
    assert (backup.view, backup.phase) == (1, Phase.HOLDING)
    assert any(isinstance(effect, HoldBatches) for effect in effects)


def test_a_peer_at_the_same_height_causes_no_effects() -> None:
    backup = replica()
    assert backup.step(PeerHeight(KEYS[2].public, H), NOW) == []


def test_an_abstaining_replica_tries_to_catch_up_from_a_voting_peer() -> None:
    silent = Replica(KEYS[1], CONTEXT, None, CONFIG, abstain_below=H + 5)
    silent.step(Started(), NOW)
    silent.step(received(sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash)), NOW)
    later = Now(NOW.monotonic_ms + CONFIG.resend_first_ms, NOW.wall_ms)
    assert CatchUp(H, KEYS[2].public) in silent.step(TimerFired(TimerKind.RESEND), later)


def test_logged_votes_are_resent_when_the_replica_reaches_their_height() -> None:
    """The chain lost its tail, the promise did not: the others may still wait for this vote."""
    following = context_of(height=H + 1)
    block = make_block(following, [batch(1)], TIME_MS + 5, VALIDATORS.keys[0])
    backup = Replica(KEYS[1], CONTEXT, promise_prepare(no_promise(H + 1), 0, block), CONFIG)
    backup.step(Started(), NOW)
    spoken = [
        one.message for one in backup.step(Advanced(following, False), NOW) if isinstance(one, Broadcast)
    ]
    assert spoken == [sign_prepare(KEYS[1], CHAIN, H + 1, 0, block.hash)]


def test_the_primary_of_view_1_waits_for_a_quorum_of_view_changes_to_that_view() -> None:
    """Two want view 1 and one view 2: a quorum wants 1 or more, and there is no justification of view 1 yet."""
    primary = replica(1)
    effects = primary.step(WorkPending(True), NOW)
    effects += primary.step(TimerFired(TimerKind.VIEW), Now(1_600, NOW.wall_ms))
    for key, view in ((KEYS[2], 1), (KEYS[3], 2)):
        effects += primary.step(received(sign_view_change(key, CHAIN, H, view, None)), NOW)
    assert (primary.phase, primary.view) == (Phase.AWAITING, 1)
    assert not any(isinstance(effect, BuildProposal) for effect in effects)
    effects = primary.step(received(sign_view_change(KEYS[0], CHAIN, H, 1, None)), NOW)
    assert BuildProposal(H, 1) in effects


def test_an_abstaining_replica_forgets_the_last_voter_when_the_height_advances() -> None:
    silent = Replica(KEYS[1], CONTEXT, None, CONFIG, abstain_below=H + 9)
    silent.step(Started(), NOW)
    effects = silent.step(received(sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash)), NOW)
    effects += silent.step(VoteFloor(H + 9), NOW)
    assert any(isinstance(effect, SetTimer) and effect.kind is TimerKind.RESEND for effect in effects)
    effects = silent.step(Advanced(context_of(height=H + 1), False), NOW)
    assert not any(isinstance(effect, SetTimer) and effect.kind is TimerKind.RESEND for effect in effects)


def test_a_commit_vote_raises_the_height_that_freshness_responses_report() -> None:
    backup = replica()
    backup.step(received(sign_pre_prepare(KEYS[0], CHAIN, 0, BLOCK, None)), NOW)
    backup.step(BatchesHeld(BLOCK.hash), NOW)
    assert (backup.phase, backup.sealed_height) == (Phase.PREPARING, H - 1)
    backup.step(received(sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash)), NOW)
    assert (backup.phase, backup.sealed_height) == (Phase.COMMITTING, H)


def test_a_commit_vote_above_a_truncated_chain_still_seals_its_height() -> None:
    block = make_block(context_of(height=H + 2), [batch(1)], TIME_MS + 5, VALIDATORS.keys[0])
    voted = promise_prepare(no_promise(H + 2), 0, block)
    committed = promise_commit(voted, prepared(block, 0).certificate)
    assert Replica(KEYS[1], CONTEXT, voted, CONFIG).sealed_height == H - 1
    assert Replica(KEYS[1], CONTEXT, committed, CONFIG).sealed_height == H + 2
    assert Replica(KEYS[1], context_of(height=H + 5), committed, CONFIG).sealed_height == H + 4


def test_a_replica_votes_only_with_its_own_key_and_not_while_it_is_paused() -> None:
    backup = replica()
    assert backup.votes_with(KEYS[1].public)
    assert not backup.votes_with(KEYS[2].public)
    backup.is_paused = True
    assert not backup.can_vote
    assert not backup.votes_with(KEYS[1].public)


def test_a_replica_that_is_suspended_while_its_view_timer_runs_requests_no_view_change() -> None:
    backup = replica()
    backup.step(WorkPending(True), NOW)
    backup.suspend()
    assert changes(backup.step(TimerFired(TimerKind.VIEW), after(CONFIG.view_timeout_ms))) == []


def test_a_replica_that_has_just_started_does_not_answer_late_votes() -> None:
    assert replica().step(PeerHeight(KEYS[2].public, H - 1), NOW) == []


def test_a_censored_batch_does_not_end_a_later_view() -> None:
    backup = replica(2)
    assert changes(backup.step(Censored(batch(1)), NOW)) == [1]
    for who in (1, 3):
        assert changes(backup.step(received(sign_view_change(KEYS[who], CHAIN, H, 1, None)), NOW)) == []
    assert (backup.view, backup.phase) == (1, Phase.AWAITING)


def test_a_justified_proposal_completes_a_view_change_whose_other_messages_were_lost() -> None:
    backup, lock = (
        Replica(KEYS[2], CONTEXT, promise_view_change(no_promise(H), 1), CONFIG),
        prepared(BLOCK, 0),
    )
    backup.step(Started(), NOW)
    assert backup.phase is Phase.CHANGING
    reason = justification(1, {0: lock, 1: None, 3: None}, lock.certificate)
    backup.step(received(sign_pre_prepare(KEYS[1], CHAIN, 1, BLOCK, reason)), NOW)
    assert (backup.view, backup.phase) == (1, Phase.HOLDING)


def test_the_primary_has_one_request_to_build_a_proposal_at_a_time() -> None:
    primary = replica(0)
    assert BuildProposal(H, 0) in primary.step(WorkPending(True), NOW)
    assert primary.step(WorkPending(True), NOW) == []


def test_a_proposal_that_is_built_after_the_decision_is_discarded() -> None:
    primary = replica(0)
    assert BuildProposal(H, 0) in primary.step(WorkPending(True), NOW)
    primary.step(received(DECISION), NOW)
    assert primary.step(ProposalBuilt(H, 0, (batch(1),)), NOW) == []
    assert primary.phase is Phase.DECIDING


def test_a_built_proposal_gives_way_to_a_prepared_block_that_arrived_during_a_pause() -> None:
    primary = replica(1)
    primary.step(WorkPending(True), NOW)
    for who in (2, 3):
        effects = primary.step(received(sign_view_change(KEYS[who], CHAIN, H, 1, None)), NOW)
    assert BuildProposal(H, 1) in effects
    primary.is_paused = True
    primary.step(received(sign_view_change(KEYS[0], CHAIN, H, 1, prepared(BLOCK, 0, [0, 2, 3]))), NOW)
    primary.is_paused = False
    effects = primary.step(ProposalBuilt(H, 1, (batch(1),)), NOW)
    effects += primary.step(BatchesHeld(BLOCK.hash), NOW)
    assert [effect.message.block for effect in effects if isinstance(effect, Broadcast)] == [BLOCK]


def test_a_repeated_decision_does_not_request_its_batches_again() -> None:
    backup = replica()
    assert any(isinstance(effect, HoldBatches) for effect in backup.step(received(DECISION), NOW))
    assert backup.step(received(DECISION), NOW) == []


@pytest.mark.parametrize(
    "message", [sign_pre_prepare(KEYS[0], CHAIN, 0, BLOCK, None), DECISION], ids=["proposed", "decided"]
)
def test_the_resend_timer_requests_missing_batches_again(message: Message) -> None:
    backup = replica()
    (request,) = [effect for effect in backup.step(received(message), NOW) if isinstance(effect, HoldBatches)]
    assert request in backup.step(TimerFired(TimerKind.RESEND), after(CONFIG.resend_first_ms))


def test_a_replica_reports_an_equivocation_that_its_own_view_change_reveals_before_sending_it() -> None:
    """Its vote log holds the primary's prepare for one block, and the primary now sends a prepare for another."""
    committed = promise_commit(promise_prepare(no_promise(H), 0, BLOCK), prepared(BLOCK, 0).certificate)
    backup = Replica(KEYS[2], CONTEXT, committed, CONFIG)
    backup.step(Started(), NOW)
    backup.step(received(sign_prepare(KEYS[0], CHAIN, H, 0, OTHER.hash)), NOW)
    effects = backup.step(TimerFired(TimerKind.VIEW), after(CONFIG.view_timeout_ms))
    assert [type(effect) for effect in effects[:3]] == [Persist, Report, Broadcast]
