"""Voting generations, and the rules for recovery certificates."""

import dataclasses

import pytest
from msgspec.structs import replace

from consilium.consensus.generations import (
    GENERATION_MAX,
    GENERATION_VIEWS,
    RecoveryPlan,
    admits,
    first_view,
    lineage,
)
from consilium.consensus.io import (
    BatchesHeld,
    Broadcast,
    Decide,
    Now,
    Started,
    TimerFired,
    TimerKind,
    WorkPending,
)
from consilium.consensus.messages import (
    Decided,
    sign_commit,
    sign_pre_prepare,
    sign_prepare,
    sign_view_change,
)
from consilium.consensus.promise import no_promise, promise_commit, promise_prepare, promise_view_change
from consilium.consensus.recovery import (
    CONFIRMATIONS_MAX,
    NOTICE_BYTES_MAX,
    RECOVERY_BYTES_MAX,
    Confirmation,
    Notice,
    Recovery,
    SignedPlan,
    approve,
    confirm,
    merge,
    verify_recovery,
)
from consilium.consensus.replica import Replica
from consilium.consensus.restart import compact_vote, covers
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet
from tests.unit.consensus.parts import (
    BLOCK,
    CHAIN,
    CONTEXT,
    KEYS,
    STRANGER,
    commit_certificate,
    keys_of,
    prepared,
    prepared_certificate,
)
from tests.unit.consensus.recovery_fixtures import MEMBERS, PLAN, certificate, plan_of
from tests.unit.consensus.replica_rules_fixtures import CONFIG, NOW, H, received

VIEW = first_view(7)


RECOVERED = dataclasses.replace(CONTEXT, generation=7, recoveries=(PLAN,))


def effects_of(replica, *inputs):
    return [effect for one in (Started(), *inputs) for effect in replica.step(one, NOW)]


def votes_of(replica, *inputs):
    return [one.message for one in effects_of(replica, *inputs) if isinstance(one, Broadcast)]


def proposal(view):
    return received(sign_pre_prepare(KEYS[0], CHAIN, view, BLOCK, None)), BatchesHeld(BLOCK.hash)


def test_a_replica_votes_only_in_its_own_generation():
    assert votes_of(Replica(KEYS[1], RECOVERED, None, CONFIG), *proposal(0)) == []
    assert votes_of(Replica(KEYS[1], CONTEXT, None, CONFIG), *proposal(VIEW)) == []
    expected = [sign_prepare(KEYS[1], CHAIN, H, VIEW, BLOCK.hash)]
    assert votes_of(Replica(KEYS[1], RECOVERED, None, CONFIG), *proposal(VIEW)) == expected


@pytest.mark.parametrize(("view", "decides"), [(0, False), (VIEW, True)])
def test_only_commit_votes_and_certificates_of_the_new_generation_decide(view, decides):
    commits = [received(sign_commit(key, CHAIN, H, view, BLOCK.hash)) for key in KEYS[:3]]
    for inputs in (commits, [received(Decided(BLOCK, commit_certificate(BLOCK, view, [0, 1, 2])))]):
        effects = effects_of(Replica(None, RECOVERED, None, CONFIG), *proposal(VIEW), *inputs)
        assert any(isinstance(one, Decide) for one in effects) == decides


def test_a_replica_sends_no_votes_if_its_vote_log_is_from_another_recovery_generation():
    earlier = promise_prepare(no_promise(H), 0, BLOCK)
    assert votes_of(Replica(KEYS[1], RECOVERED, earlier, CONFIG)) == []
    assert not Replica(KEYS[1], CONTEXT, no_promise(H, 7), CONFIG).can_vote


def test_a_replica_does_not_vote_at_or_below_the_recovery_base_or_once_suspended():
    assert not Replica(
        KEYS[1], dataclasses.replace(RECOVERED, recoveries=(plan_of(height=H),)), None, CONFIG
    ).can_vote
    suspended = Replica(KEYS[1], RECOVERED, None, CONFIG)
    suspended.suspend()
    assert votes_of(suspended, *proposal(VIEW)) == []


def test_a_commit_vote_that_a_recovery_discarded_does_not_seal_its_height():
    voted = promise_prepare(no_promise(H), 0, BLOCK)
    committed = promise_commit(voted, prepared_certificate(BLOCK, 0, [0, 1, 2]))
    assert Replica(KEYS[1], CONTEXT, committed, CONFIG).sealed_height == H
    assert Replica(KEYS[1], RECOVERED, committed, CONFIG).sealed_height == H - 1


def test_a_commit_vote_after_a_recovery_that_the_replica_has_forgotten_seals_its_height():
    voted = promise_prepare(no_promise(H, RECOVERED.generation), VIEW, BLOCK)
    committed = promise_commit(voted, prepared_certificate(BLOCK, VIEW, [0, 1, 2]))
    assert Replica(KEYS[1], CONTEXT, committed, CONFIG).sealed_height == H


def test_a_view_change_never_enters_the_next_generation():
    last = GENERATION_VIEWS - 1
    replica = Replica(KEYS[1], CONTEXT, promise_view_change(no_promise(H), last), CONFIG)
    effects_of(
        replica,
        WorkPending(True),
        *(received(sign_view_change(key, CHAIN, H, last, None)) for key in KEYS[2:]),
    )
    replica.step(TimerFired(TimerKind.VIEW), Now(NOW.monotonic_ms + CONFIG.view_timeout_max_ms, NOW.wall_ms))
    assert replica.view == last
    assert first_view(GENERATION_MAX + 1) == 2**53


def test_a_prepared_block_of_an_earlier_generation_cannot_be_claimed():
    with pytest.raises(PeerFault, match="earlier generation"):
        received(sign_view_change(KEYS[1], CHAIN, H, VIEW + 1, prepared(BLOCK, 0)))
    with pytest.raises(PeerFault, match="view 0"):
        received(sign_view_change(KEYS[1], CHAIN, H, VIEW, None))


def test_a_vote_log_of_a_new_generation_covers_votes_of_earlier_generations():
    assert covers(no_promise(H, 7), compact_vote(sign_commit(KEYS[1], CHAIN, H + 50, 3, BLOCK.hash)))
    assert not covers(no_promise(H + 50), compact_vote(sign_commit(KEYS[1], CHAIN, H, VIEW, BLOCK.hash)))


def test_the_latest_plan_prevails_over_those_that_are_not_its_ancestors():
    first, descendant, rival = plan_of(7, 100), plan_of(9, 120, base_generation=7), plan_of(9, 105)
    assert lineage([descendant, first]) == (first, descendant)
    assert lineage([first, rival]) == (rival,)
    allowed = {
        height: [one for one in (0, 7, 9, 11) if admits((first, descendant), height, one)]
        for height in (100, 101, 120, 121)
    }
    assert allowed == {100: [0, 11], 101: [7, 11], 120: [7, 11], 121: [9, 11]}


@pytest.mark.parametrize(("witnesses", "may_have_lost"), [(0, True), (1, True), (2, False), (3, False)])
def test_no_block_is_lost_if_the_witnesses_intersect_every_quorum(witnesses, may_have_lost):
    assert certificate(witnesses).may_have_lost_blocks == may_have_lost
    assert certificate(witnesses).holds_releases(None, MEMBERS) == may_have_lost


def test_a_custodian_serves_records_again_once_it_and_a_quorum_confirm_the_recovery():
    own, other = bytes([3]) * 16, bytes([0]) * 16
    assert certificate(confirming=(0, 1)).holds_releases(other, MEMBERS)
    assert not certificate(confirming=(0, 1, 2)).holds_releases(other, MEMBERS)
    assert certificate(confirming=(0, 1, 2)).holds_releases(own, MEMBERS)
    assert not certificate(confirming=(0, 1, 2)).holds_releases(b"a later member..", MEMBERS)


def test_a_confirmation_counts_only_with_a_key_of_its_institution():
    rotated, institution = next(key for key in keys_of(9) if key.public not in MEMBERS), bytes([0]) * 16
    offered = replace(
        certificate(), confirmations=[confirm(key, institution, PLAN) for key in (KEYS[1], rotated)]
    )
    assert merge(certificate(), offered, MEMBERS).confirmed_by == []
    current = ValidatorSet([Validator(rotated.public, institution), *MEMBERS.validators[1:]])
    assert merge(certificate(), offered, current).confirmed_by == [institution]


def test_confirmations_from_a_quorum_of_either_validator_set_end_the_hold():
    shrunk = ValidatorSet(MEMBERS.validators[3:])
    assert certificate(confirming=(0, 1)).holds_releases(None, shrunk)
    assert not certificate(confirming=(0, 1, 2)).holds_releases(None, shrunk)
    assert not certificate(confirming=(3,)).holds_releases(None, shrunk)


def test_merging_keeps_the_signatures_of_both_certificates():
    stored, offered = certificate(signers=4, confirming=(0,)), certificate(confirming=(1,))
    assert merge(None, offered, MEMBERS) == offered
    assert merge(stored, offered, MEMBERS) == certificate(signers=4, confirming=(0, 1))


def test_a_confirmation_with_the_key_in_the_plan_prevails_over_one_with_a_replacement_key():
    institution = bytes([0]) * 16
    current = ValidatorSet([Validator(STRANGER.public, institution), *MEMBERS.validators[1:]])
    original = certificate(confirming=(0,))
    rotated = replace(original, confirmations=[confirm(STRANGER, institution, PLAN)])
    assert merge(original, rotated, current) == original
    assert merge(rotated, original, current) == original


def test_merging_never_exceeds_the_limit_on_confirmations():
    signature = bytes(64)
    former_members = [Validator(bytes(32), b"former %9d" % number) for number in range(CONFIRMATIONS_MAX)]
    full = replace(
        certificate(), confirmations=[Confirmation(member, signature) for member in former_members]
    )
    assert len(merge(full, certificate(confirming=(0,)), MEMBERS).confirmations) == CONFIRMATIONS_MAX


VALID = certificate(1, confirming=(0,))
FORGED = {
    "too few": certificate(signers=2),
    "repeated": replace(VALID, approvals=[*VALID.approvals[:2], VALID.approvals[0]]),
    "another base": replace(VALID, plan=plan_of(height=H)),
    "another chain": replace(VALID, plan=replace(PLAN, chain_id=bytes(32))),
    "smaller set": replace(VALID, validators=VALID.validators[:3]),
    "false witness": replace(VALID, approvals=[replace(one, witness=True) for one in VALID.approvals]),
    "confirmation": replace(VALID, confirmations=[confirm(KEYS[0], bytes(16), plan_of(8))]),
}


@pytest.mark.parametrize("name", FORGED)
def test_an_altered_certificate_is_rejected(name):
    verify_recovery(VALID, CHAIN)
    with pytest.raises(PeerFault):
        verify_recovery(FORGED[name], CHAIN)


@pytest.mark.parametrize(
    "plan",
    [replace(PLAN, chain_id=bytes(32)), plan_of(7, base_generation=7), plan_of(7, base_generation=8)],
    ids=["another chain", "same generation", "earlier generation"],
)
def test_an_approved_plan_must_start_a_later_generation_of_this_chain(plan):
    approvals = [approve(key, plan, witness=False) for key in KEYS]
    with pytest.raises(PeerFault, match="another chain, or does not start a later generation"):
        verify_recovery(Recovery(plan, VALID.validators, approvals, []), CHAIN)


def test_a_certificate_that_lists_a_validator_twice_is_rejected():
    with pytest.raises(PeerFault, match="invalid validator set"):
        verify_recovery(replace(VALID, validators=VALID.validators * 2), CHAIN)


def test_an_approval_from_a_non_validator_is_rejected_even_beside_a_quorum():
    approvals = [*VALID.approvals, approve(STRANGER, PLAN, witness=True)]
    with pytest.raises(PeerFault, match="outside its validator set"):
        verify_recovery(replace(VALID, approvals=approvals), CHAIN)


def test_the_largest_messages_fit_their_limits():
    plan = RecoveryPlan(CHAIN, GENERATION_MAX, codec.UINT_MAX, CHAIN, codec.UINT_MAX, GENERATION_MAX, CHAIN)
    approval = VALID.approvals[0]
    largest = Recovery(
        plan,
        VALID.validators[:1] * VALIDATORS_MAX,
        [approval] * VALIDATORS_MAX,
        VALID.confirmations * CONFIRMATIONS_MAX,
    )
    assert len(codec.encode(largest)) <= RECOVERY_BYTES_MAX
    assert len(codec.encode(Notice(True, SignedPlan(plan, approval), CHAIN))) <= NOTICE_BYTES_MAX


def test_a_recovery_has_room_for_exactly_two_full_sets_of_confirmations():
    full = replace(VALID, confirmations=VALID.confirmations[:1] * (2 * VALIDATORS_MAX))
    assert codec.decode(codec.encode(full), Recovery, RECOVERY_BYTES_MAX) == full
    too_many = replace(full, confirmations=[*full.confirmations, full.confirmations[0]])
    with pytest.raises(Refused):
        codec.decode(codec.encode(too_many), Recovery, RECOVERY_BYTES_MAX)


@pytest.mark.parametrize("field", ["validators", "approvals"])
def test_a_decoded_recovery_has_at_least_one_validator_and_one_approval(field):
    smallest = replace(VALID, **{field: getattr(VALID, field)[:1]})
    assert codec.decode(codec.encode(smallest), Recovery, RECOVERY_BYTES_MAX) == smallest
    with pytest.raises(Refused):
        codec.decode(codec.encode(replace(VALID, **{field: []})), Recovery, RECOVERY_BYTES_MAX)
