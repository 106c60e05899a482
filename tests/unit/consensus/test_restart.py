"""The restart rule: a lost or stale memory is silent while it could contradict itself; an intact one speaks.

The lives of a validator are walked through exhaustively: every copy of the promise that a disk may have kept, against
every set of later votes that others may have heard.
"""

from __future__ import annotations

import itertools
import random

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.consensus.context import make_block
from consilium.consensus.evidence import VoteKind, vote_digest
from consilium.consensus.io import Broadcast, Now, Started, VoteFloor
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import (
    Signed,
    sign_commit,
    sign_prepare,
    sign_view_change,
)
from consilium.consensus.promise import (
    NEW_LOG,
    STALE_LOG,
    Promise,
    no_promise,
    promise_commit,
    promise_prepare,
    promise_view_change,
)
from consilium.consensus.replica import Replica
from consilium.consensus.restart import (
    NEVER,
    REPORTED_VOTES_MAX,
    STATUS_BYTES_MAX,
    CompactVote,
    Status,
    Verdict,
    VerifiedStatus,
    VoteLogState,
    commit_votes_in,
    compact_vote,
    covers,
    judge,
    latest_votes,
    prepare_votes_in,
    verify_status,
)
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.validators import Validator, ValidatorSet
from tests.unit.consensus.parts import (
    BLOCK,
    CHAIN,
    CONTEXT,
    KEYS,
    OTHER,
    STRANGER,
    VALIDATORS,
    commit_certificate,
    context_of,
    keys_of,
    prepared_certificate,
    set_of,
)

H = BLOCK.height
OWN = KEYS[3]
SETS = (VALIDATORS, VALIDATORS)

Life = list[tuple[Promise, Signed]]
"""What was promised at each vote, and the vote."""


def lives() -> list[Life]:
    """Everything that a validator can say at height H in views 0 to 2, one life for each way through."""
    found: list[Life] = []

    def grow(life: Life, promise: Promise) -> None:
        found.append(life)
        votes = promise.votes
        view = votes.view
        if votes.prepare is None:
            for block in (BLOCK, OTHER):
                if votes.prepared is not None and votes.prepared.block_hash != block.hash:
                    continue
                following = promise_prepare(promise, view, block)
                grow([*life, (following, sign_prepare(OWN, CHAIN, H, view, block.hash))], following)
        elif votes.commit is None:
            block_hash = votes.prepare
            voted = promise.proposal(block_hash)
            assert voted is not None
            following = promise_commit(promise, prepared_certificate(voted, view, [0, 1, 3]))
            grow([*life, (following, sign_commit(OWN, CHAIN, H, view, block_hash))], following)
        if view < 2:
            following = promise_view_change(promise, view + 1)
            said = sign_view_change(OWN, CHAIN, H, view + 1, following.prepared)
            grow([*life, (following, said)], following)

    grow([], no_promise(H))
    return found


LIVES = lives()


def answers(
    *said: CompactVote, top: int = H - 1, of: tuple[int, ...] = (0, 1, 2, 3)
) -> dict[bytes, VerifiedStatus]:
    shown = {KEYS[place].public: VerifiedStatus(top) for place in of}
    if said:
        shown[KEYS[of[0]].public] = VerifiedStatus(top, said)
    return shown


def test_the_generated_voting_histories_are_numerous_and_long() -> None:
    assert len(LIVES) > 60
    assert max(len(life) for life in LIVES) >= 6


def test_an_intact_vote_log_covers_every_vote_that_was_sent() -> None:
    for life in LIVES:
        if not life:
            continue
        promise = life[-1][0]
        said = [compact_vote(vote) for _, vote in life]
        assert all(covers(promise, one) for one in said)
        verdict = judge(promise, answers(*said), SETS)
        assert verdict == Verdict(VoteLogState.INTACT, H, H - 1)


def test_a_vote_log_is_detected_as_outdated_if_a_peer_reports_any_later_vote() -> None:
    for life in LIVES:
        for kept in range(len(life)):
            promise = life[kept - 1][0] if kept else None
            for _, vote in life[kept:]:
                said = compact_vote(vote)
                assert not covers(promise, said)
                verdict = judge(promise, answers(said), SETS)
                assert verdict is not None
                assert verdict.memory is (VoteLogState.STALE if kept else VoteLogState.LOST)
                assert verdict.floor == H + 2  # top + 2 is H + 1


def test_a_vote_log_that_conflicts_with_a_reported_vote_is_stale() -> None:
    promise = promise_prepare(no_promise(H), 0, BLOCK)
    for vote in (
        sign_prepare(OWN, CHAIN, H, 0, OTHER.hash),
        sign_commit(OWN, CHAIN, H, 0, BLOCK.hash),
        sign_view_change(OWN, CHAIN, H, 1, None),
        sign_prepare(OWN, CHAIN, H + 1, 0, OTHER.hash),
    ):
        verdict = judge(promise, answers(compact_vote(vote)), SETS)
        assert verdict is not None
        assert verdict.memory is VoteLogState.STALE
        assert verdict.floor > vote.height


def test_a_reported_view_change_with_a_different_claim_makes_the_log_stale() -> None:
    sealed = promise_commit(
        promise_prepare(no_promise(H), 0, BLOCK), prepared_certificate(BLOCK, 0, [0, 1, 3])
    )
    changed = promise_view_change(sealed, 1)
    assert covers(changed, compact_vote(sign_view_change(OWN, CHAIN, H, 1, changed.prepared)))
    assert not covers(changed, compact_vote(sign_view_change(OWN, CHAIN, H, 1, None)))


def test_a_log_without_a_view_change_does_not_cover_one_to_its_own_view() -> None:
    joined_by_proposal = promise_prepare(no_promise(H), 1, BLOCK)
    assert not covers(joined_by_proposal, compact_vote(sign_view_change(OWN, CHAIN, H, 1, None)))


# --- answers --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("count", range(1, 11))
def test_the_restart_check_needs_a_quorum_including_the_replicas_own_status(count: int) -> None:
    keys = keys_of(count)
    validators = set_of(keys)
    promise = no_promise(5)
    for heard in range(count + 1):
        given_ = {key.public: VerifiedStatus(4) for key in keys[:heard]}
        verdict = judge(promise, given_, (validators, validators))
        assert (verdict is not None) == (heard >= validators.quorum)


def test_non_validators_can_delay_voting_after_a_restart_but_do_not_count_for_the_quorum() -> None:
    promise = no_promise(H)
    strange = {STRANGER.public: VerifiedStatus(H + 5)}
    assert judge(promise, {**answers(of=(0, 1)), **strange}, SETS) is None
    verdict = judge(promise, {**answers(of=(0, 1, 2)), **strange}, SETS)
    assert verdict == Verdict(VoteLogState.INTACT, H + 6, H + 5)


def test_a_quorum_of_both_sets_is_needed_while_the_set_changes() -> None:
    five = keys_of(7)
    before, after = set_of(five[:4]), set_of(five[3:])
    given_ = {key.public: VerifiedStatus(4) for key in five[:3]}
    assert judge(no_promise(5), given_, (before, before)) is not None
    assert judge(no_promise(5), given_, (before, after)) is None
    given_.update({key.public: VerifiedStatus(4) for key in five[3:6]})
    assert judge(no_promise(5), given_, (before, after)) is not None


def test_a_new_log_means_a_new_network_only_if_no_block_or_vote_is_known() -> None:
    assert judge(NEW_LOG, answers(top=0), SETS) == Verdict(VoteLogState.FOUNDING, 1, 0)
    assert judge(NEW_LOG, answers(top=1), SETS) == Verdict(VoteLogState.LOST, 4, 1)
    block = make_block(context_of(height=1), [], 1, VALIDATORS.keys[0])
    heard = compact_vote(sign_prepare(OWN, CHAIN, 1, 0, block.hash))
    assert judge(NEW_LOG, answers(heard, top=0), SETS) == Verdict(VoteLogState.LOST, 3, 0)


def test_a_network_that_stopped_as_a_whole_resumes_immediately() -> None:
    """Nobody remembers what was heard; everybody has its promise, at the tip's height or the next."""
    for height in (9, 10):
        assert judge(no_promise(height), answers(top=9), SETS) == Verdict(VoteLogState.INTACT, 10, 9)


def test_a_lagging_validator_with_an_intact_log_resumes_while_another_is_down() -> None:
    """Heights 9 and 10 were decided without this one; its memory is whole, and is needed now."""
    assert judge(no_promise(8), answers(top=10, of=(0, 1, 3)), SETS) == Verdict(VoteLogState.INTACT, 11, 10)


def test_a_truncated_chain_catches_up_with_its_vote_log_before_voting() -> None:
    assert judge(no_promise(12), answers(top=3), SETS) == Verdict(VoteLogState.INTACT, 12, 3)


def test_the_highest_reported_tip_counts_regardless_of_its_sender() -> None:
    shown = answers(top=5)
    shown[KEYS[1].public] = VerifiedStatus(8)
    assert judge(None, shown, SETS) == Verdict(VoteLogState.LOST, 11, 8)


@settings(max_examples=300, deadline=None)
@given(st.integers(4, 10), st.integers(0, 2**32), st.integers(2, 40))
def test_a_restarted_replica_resumes_above_every_height_at_which_it_may_have_voted(
    n: int, seed: int, height: int
) -> None:
    """A dumb model: whoever voted at `height` had committed height - 1; a quorum sealed that, each honest one of it had
    committed height - 2. Any quorum answers, the asker counted; up to f, the asker among them, say anything."""
    chance = random.Random(seed)
    keys = keys_of(n)
    validators = set_of(keys)
    asker = keys[chance.randrange(n)].public
    faulty = {asker, *(key.public for key in chance.sample(keys, max(0, validators.f - 1)))}
    sealers = chance.sample(keys, validators.quorum)
    tips = {key.public: chance.randrange(0, height - 1) for key in keys}
    for key in sealers:
        tips[key.public] = max(tips[key.public], height - 2)
    for liar in faulty:
        tips[liar] = 0
    others = chance.sample([key.public for key in keys if key.public != asker], validators.quorum - 1)
    shown = {key: VerifiedStatus(tips[key]) for key in (asker, *others)}
    verdict = judge(None, shown, (validators, validators))
    assert verdict is not None
    assert verdict.floor > height


@pytest.mark.parametrize("n", [4, 5, 7, 10])
def test_validators_that_lost_their_logs_do_not_count_towards_the_quorum(n: int) -> None:
    keys = keys_of(n)
    validators = set_of(keys)
    sets = (validators, validators)
    shown = {
        key.public: VerifiedStatus(8, (), has_vote_log=place < validators.quorum - 1)
        for place, key in enumerate(keys)
    }
    assert judge(None, shown, sets) is None
    assert judge(no_promise(9), shown, sets) is None
    shown[keys[-1].public] = VerifiedStatus(8)
    assert judge(None, shown, sets) == Verdict(VoteLogState.LOST, 11, 8)
    # What they show makes it more careful all the same.
    shown[keys[-2].public] = VerifiedStatus(20, (), has_vote_log=False)
    assert judge(None, shown, sets) == Verdict(VoteLogState.LOST, 23, 20)


def test_a_missing_log_never_means_a_new_network() -> None:
    assert judge(None, answers(top=0), SETS) == Verdict(VoteLogState.LOST, 3, 0)
    assert judge(STALE_LOG, answers(top=0), SETS) == Verdict(VoteLogState.STALE, 3, 0)
    wiped = {key.public: VerifiedStatus(0, (), has_vote_log=False) for key in KEYS}
    assert judge(None, wiped, SETS) is None
    assert judge(NEW_LOG, wiped, SETS) is None


@pytest.mark.parametrize(("size", "peers_needed"), [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3), (6, 3), (7, 4)])
def test_after_a_loss_every_possible_quorum_contains_a_peer_that_has_answered(size, peers_needed) -> None:
    keys = keys_of(size)
    for peer_count in range(size):
        statuses = {key.public: VerifiedStatus(4) for key in keys[: peer_count + 1]}
        verdict = judge(None, statuses, (set_of(keys), set_of(keys)), keys[0].public)
        assert (verdict is not None) == (peer_count >= peers_needed)


@settings(max_examples=300, deadline=None)
@given(st.integers(1, 10), st.integers(0, 2**32), st.integers(3, 40))
def test_the_minimum_voting_height_is_safe_however_many_validators_lost_their_logs(
    n: int, seed: int, height: int
) -> None:
    """As before, and any number of validators forgot at once, while less than f lie."""
    chance = random.Random(seed)
    keys = [key.public for key in keys_of(n)]
    validators = set_of(keys_of(n))
    liars = chance.sample(keys, max(0, validators.f - 1))
    sealers = chance.sample(keys, validators.quorum)
    tips = {
        key: chance.randrange(height - 2, height) if key in sealers else chance.randrange(height)
        for key in keys
    }
    forgot = chance.sample([key for key in keys if key not in liars], chance.randrange(1, n - len(liars) + 1))
    shown = {}
    for key in chance.sample(keys, chance.randrange(1, n + 1)):
        remembers = key in liars or key not in forgot
        shown[key] = VerifiedStatus(0 if key in liars or not remembers else tips[key], (), remembers)
    asker = chance.choice(forgot)
    shown[asker] = VerifiedStatus(0)
    verdict = judge(None, shown, (validators, validators), asker)
    if verdict is not None:
        assert verdict.floor > height


def test_a_sole_validator_with_an_intact_log_needs_no_peer() -> None:
    sets, statuses = (set_of([OWN]), set_of([OWN])), {OWN.public: VerifiedStatus(4)}
    assert judge(no_promise(5), statuses, sets, OWN.public) == Verdict(VoteLogState.INTACT, 5, 4)


@pytest.mark.parametrize(
    ("tip", "has_vote_log", "counts"), [(4, True, True), (5, True, True), (6, True, False), (4, False, False)]
)
def test_a_status_counts_only_with_a_vote_log_and_a_tip_that_the_requester_has_reached(
    tip: int, has_vote_log: bool, counts: bool
) -> None:
    assert VerifiedStatus(tip, (), has_vote_log).counted_up_to(5) == VerifiedStatus(tip, (), counts)


def test_merging_statuses_keeps_the_votes_that_were_reported_earlier() -> None:
    one, other = (compact_vote(sign_prepare(OWN, CHAIN, height, 0, bytes(32))) for height in (5, 6))
    later = VerifiedStatus(7, (other,), True).merged_with(VerifiedStatus(6, (one,), False))
    assert later == VerifiedStatus(7, (other, one), True)
    assert VerifiedStatus(7, (other,), True).merged_with(None) == VerifiedStatus(7, (other,), True)


# --- what is shown --------------------------------------------------------------------------------------------------


def status(**changes: object) -> Status:
    plain = Status(b"n" * 16, BLOCK.header, commit_certificate(BLOCK, 0, [0, 1, 2]), True, [])
    return msgspec.structs.replace(plain, **changes)


def test_a_valid_status_is_accepted() -> None:
    said = compact_vote(sign_prepare(OWN, CHAIN, H + 1, 0, OTHER.hash))
    answer = verify_status(status(said=[said]), OWN.public, CHAIN, SETS)
    assert answer == VerifiedStatus(H, (said,))


def test_a_tip_signed_by_an_unknown_set_is_deferred_until_catch_up() -> None:
    other = set_of(keys_of(5))
    assert verify_status(status(), OWN.public, CHAIN, (other,)) is None
    assert verify_status(status(), OWN.public, CHAIN, (other, VALIDATORS)) == VerifiedStatus(H)


def test_a_status_with_a_forged_vote_or_tip_is_rejected() -> None:
    true = compact_vote(sign_prepare(OWN, CHAIN, H, 0, OTHER.hash))
    header = msgspec.structs.replace(BLOCK.header, height=H + 90)
    genesis = msgspec.structs.replace(BLOCK.header, height=0)
    for forged in (
        status(said=[msgspec.structs.replace(true, view=1)]),
        status(said=[msgspec.structs.replace(true, height=H + 1)]),
        status(said=[msgspec.structs.replace(true, kind=1)]),
        status(said=[msgspec.structs.replace(true, content=BLOCK.hash)]),
        status(said=[compact_vote(sign_prepare(KEYS[0], CHAIN, H, 0, BLOCK.hash))]),
        status(certificate=None),
        status(header=header),
        status(header=genesis),
        status(header=msgspec.structs.replace(BLOCK.header, chain_id=bytes(32))),
        status(certificate=commit_certificate(BLOCK, 0, [0, 1])),
        status(certificate=commit_certificate(OTHER, 0, [0, 1, 2])),
    ):
        with pytest.raises(PeerFault):
            verify_status(forged, OWN.public, CHAIN, SETS)
    assert verify_status(status(header=genesis, certificate=None), OWN.public, CHAIN, SETS) == VerifiedStatus(
        0
    )


def test_a_status_with_the_genesis_header_of_another_chain_is_rejected() -> None:
    genesis = msgspec.structs.replace(BLOCK.header, height=0, chain_id=bytes(32))
    with pytest.raises(PeerFault, match="another chain"):
        verify_status(status(header=genesis, certificate=None), OWN.public, CHAIN, SETS)


@pytest.mark.parametrize("kind", [min(VoteKind) - 1, max(VoteKind) + 1])
def test_a_status_with_an_unknown_kind_of_vote_cannot_be_decoded(kind: int) -> None:
    raw = codec.encode(status(said=[CompactVote(kind, H, 0, bytes(32), bytes(64))]))
    with pytest.raises(Refused):
        codec.decode(raw, Status, STATUS_BYTES_MAX)


def test_the_requesters_commits_and_prepares_are_extracted_from_certificates() -> None:
    place = VALIDATORS.index(OWN.public)
    for found in (
        commit_votes_in(commit_certificate(BLOCK, 2, [0, 1, 3]), place),
        prepare_votes_in(prepared_certificate(BLOCK, 2, [1, 2, 3]), H, place),
    ):
        (one,) = found
        digest = vote_digest(VoteKind(one.kind), CHAIN, one.height, one.view, one.content)
        assert one.signature == OWN.sign(digest)
    assert commit_votes_in(commit_certificate(BLOCK, 2, [0, 1, 2]), place) == []
    assert prepare_votes_in(prepared_certificate(BLOCK, 2, [0, 1, 2]), H, None) == []


def test_the_latest_votes_are_reported_without_duplicates() -> None:
    votes = [compact_vote(sign_prepare(OWN, CHAIN, height, 0, BLOCK.hash)) for height in range(40)]
    shown = latest_votes([*votes, *votes])
    assert [one.height for one in shown] == list(range(39, 39 - REPORTED_VOTES_MAX, -1))


def test_the_largest_status_fits_its_size_limit() -> None:
    many = ValidatorSet([Validator(bytes([place]) * 32, bytes(16)) for place in range(60)])
    certificate = commit_certificate(BLOCK, 0, [0] * many.quorum)
    said = [
        CompactVote(kind, codec.UINT_MAX - view, codec.UINT_MAX, bytes(32), bytes(64))
        for view, kind in itertools.islice(
            itertools.product(range(REPORTED_VOTES_MAX), range(3)), REPORTED_VOTES_MAX
        )
    ]
    raw = codec.encode(Status(b"n" * 16, BLOCK.header, certificate, True, said))
    assert len(raw) <= STATUS_BYTES_MAX
    assert codec.decode(raw, Status, STATUS_BYTES_MAX).said == said


# --- the replica's floor --------------------------------------------------------------------------------------------

NOW = Now(1_000, CONTEXT.parent.time_ms + 10)


def said_by(effects: object) -> list[str]:
    return [type(effect.message).__name__ for effect in effects if isinstance(effect, Broadcast)]  # type: ignore[attr-defined]


def test_a_restarted_replica_resends_its_votes_only_after_the_restart_check() -> None:
    promise = promise_prepare(no_promise(H), 0, BLOCK)
    replica = Replica(KEYS[1], CONTEXT, promise, ReplicaConfig(), NEVER)
    assert said_by(replica.step(Started(), NOW)) == []
    assert not replica.can_vote
    assert said_by(replica.step(VoteFloor(H), NOW)) == ["Prepare"]
    assert replica.can_vote


def test_a_replica_does_not_vote_below_its_minimum_voting_height() -> None:
    promise = promise_prepare(no_promise(H), 0, BLOCK)
    replica = Replica(KEYS[1], CONTEXT, promise, ReplicaConfig(), NEVER)
    replica.step(Started(), NOW)
    assert replica.step(VoteFloor(H + 3), NOW) == []
    assert not replica.can_vote


def test_the_minimum_voting_height_is_never_below_the_height_of_the_vote_log() -> None:
    replica = Replica(KEYS[1], CONTEXT, no_promise(H + 5), ReplicaConfig(), NEVER)
    replica.step(Started(), NOW)
    replica.step(VoteFloor(1), NOW)
    assert not replica.can_vote
