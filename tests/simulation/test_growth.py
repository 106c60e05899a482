"""Growth schedules hold, and random ones find each fault of the restart check when its fix is removed."""

from collections import Counter

import pytest

from consilium.consensus import restart as rules
from consilium.consensus.promise import NEW_LOG
from consilium.consensus.restart import STATUS_BYTES_MAX, Status
from consilium.ledger import codec
from consilium.node.consensus import forks
from consilium.node.consensus.restart import Restart
from tests.simulation.growth import GrowingHost, GrowthSchedule, run_growth
from tests.simulation.recovery import RecoverySchedule

pytestmark = pytest.mark.integration

CASES = (
    "admission",
    "late-founder",
    "lost-disk",
    "backup",
    "disk-image",
    "lagging-peer",
    "forked-founder",
    "recovery",
)


@pytest.mark.extended
def test_growth_schedules_have_no_violation_and_cover_every_case():
    outcomes = [*(run_growth(seed, 4) for seed in range(1, 31)), run_growth(1, 7), run_growth(100, 4)]
    assert [(outcome.command, outcome.violation) for outcome in outcomes if outcome.violation] == []
    counts = sum((outcome.faults for outcome in outcomes), Counter())
    assert [case for case in CASES if not counts[case]] == []
    assert run_growth(3, 4).trace == outcomes[2].trace


@pytest.mark.extended
def test_blocks_that_a_recovery_discarded_stop_no_recovered_node():
    outcomes = [RecoverySchedule(seed, 4, GrowingHost).run() for seed in range(1, 6)]
    assert [outcome.violation for outcome in outcomes] == [None] * 5
    assert any(outcome.bites["diverged"] for outcome in outcomes)


def take_a_missing_log_for_new(monkeypatch):
    create = Restart.__init__
    monkeypatch.setattr(
        Restart,
        "__init__",
        lambda self, vote_log, **parts: create(self, vote_log=vote_log or NEW_LOG, **parts),
    )


def need_no_witness(monkeypatch):
    monkeypatch.setattr(rules, "could_decide_without", lambda witnesses, validators: False)


def drop_answers_of_unknown_sets(monkeypatch):
    handle_status = Restart._handle_status

    async def handle_known_sets(restart, peer, body):
        known_sets = [validators.hash for validators in restart._trusted_validator_sets()]
        if codec.decode(body, Status, STATUS_BYTES_MAX).header.validators_hash in known_sets:
            await handle_status(restart, peer, body)

    monkeypatch.setattr(Restart, "_handle_status", handle_known_sets)


def keep_a_stale_log(monkeypatch):
    store_floor = Restart._store_floor

    async def store_first_floor(restart, floor):
        if restart._vote_log in (None, NEW_LOG):
            await store_floor(restart, floor)

    async def store_nothing(restart):
        pass

    monkeypatch.setattr(Restart, "_store_floor", store_first_floor)
    monkeypatch.setattr(Restart, "_store_loss", store_nothing)


def stop_for_any_rival(monkeypatch):
    monkeypatch.setattr(forks, "must_stop", lambda *arguments: True)


def stop_for_no_rival(monkeypatch):
    monkeypatch.setattr(forks, "must_stop", lambda *arguments: False)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("remove_fix", "founder_count", "violations"),
    [
        (take_a_missing_log_for_new, 1, "founding"),
        (take_a_missing_log_for_new, 4, "founding"),
        (need_no_witness, 1, ("contradiction", "agreement")),
        (drop_answers_of_unknown_sets, 3, ("floor", "contradiction")),
        (keep_a_stale_log, 3, "floor"),
        (stop_for_any_rival, 1, "invariant"),
        (stop_for_no_rival, 1, "progress: the founder keeps running"),
    ],
)
def test_random_schedules_find_a_fault_whose_fix_is_removed(
    monkeypatch, remove_fix, founder_count, violations
):
    remove_fix(monkeypatch)
    schedules = (GrowthSchedule(seed, 4) for seed in range(1, 301))
    outcomes = (schedule.run() for schedule in schedules if schedule.founder_count == founder_count)
    assert any((outcome.violation or "").startswith(violations) for outcome in outcomes)
