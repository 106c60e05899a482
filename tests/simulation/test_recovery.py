"""Recovery schedules hold, and their checkers find planted faults."""

from collections import Counter

import pytest
from msgspec.structs import replace

from consilium.consensus.context import HeightContext
from consilium.consensus.promise import no_promise
from consilium.consensus.recovery import Recovery
from consilium.consensus.replica import Replica
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.recovery import startup
from consilium.node.recovery.coordinator import RecoveryCoordinator
from tests.simulation.recovery import run_recovery


@pytest.mark.parametrize("seed_count", [5, pytest.param(16, marks=pytest.mark.soak)])
def test_recovery_schedules_have_no_violation_and_cover_every_case(seed_count):
    """If a change alters the schedules so that a case is missing, raise the number of seeds."""
    outcomes = [run_recovery(seed, 4) for seed in range(1, seed_count + 1)]
    outcomes += [run_recovery(1, 7), run_recovery(100, 4)]
    assert [(one.command, one.violation) for one in outcomes if one.violation] == []
    seen = sum((one.faults + one.bites for one in outcomes), Counter())
    cases = ("restored-2", "restored-3", "restored-4", "absent", "competing", "diverged", "held", "lossless")
    replays = ("replayed-consensus", "replayed-recovery", "replayed-recovery_notice")
    assert [
        case
        for case in (*cases, *replays, "crash-at-effect", "returned-early", "same-backups-again")
        if not seen[case]
    ] == []


def test_a_schedule_is_deterministic():
    assert run_recovery(3, 4).trace == run_recovery(3, 4).trace


def trust_any_certificate(store, promise, keeper):
    """Start an empty vote log for any known certificate, as if the node had approved it."""
    state = store.load()
    if state.plans and (promise is None or promise.generation < state.plans[-1].generation):
        promise = no_promise(state.plans[-1].height + 1, state.plans[-1].generation)
        keeper.keep(promise, no_known_batch)
    if (
        state.pending is not None
        and state.plans
        and state.pending.plan.generation <= state.plans[-1].generation
    ):
        store.save(replace(state, consent=None))
    return promise


@pytest.mark.parametrize(
    ("owner", "name", "fault", "found"),
    [
        (Replica, "suspend", lambda replica: None, ("approval",)),
        (RecoveryCoordinator, "_is_witness", lambda coordinator, plan: True, ("loss",)),
        (Recovery, "holds_releases", lambda *arguments: False, ("hold",)),
        (HeightContext, "admits", lambda *arguments: True, ("generation", "admission")),
        (startup, "resume_vote_log", trust_any_certificate, ("contradiction", "agreement", "evidence")),
    ],
    ids=[
        "keeps voting",
        "false witness",
        "no hold",
        "accepts discarded blocks",
        "trusts a replayed certificate",
    ],
)
def test_a_planted_fault_is_found(monkeypatch, owner, name, fault, found):
    monkeypatch.setattr(owner, name, fault)
    seeds = (1, 5, 2, 3, 4, *range(6, 20))  # The first two show all of these faults.
    violations = (run_recovery(seed, 4).violation or "" for seed in seeds)
    assert any(violation.startswith(found) for violation in violations)
