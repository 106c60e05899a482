"""Every step that the simulator's honest validators take is a step of the formal models."""

import importlib
import inspect
import shutil

import pytest

from consilium.consensus.restart import VerifiedStatus
from tests.conftest import PROJECT
from tests.models import spin, traces
from tests.mutants import catalogue
from tests.simulation.schedule import Schedule

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not shutil.which("spin"), reason="the model checker Spin is not installed"),
]

STALE_JUSTIFIER_SEED = 20_000_005


def apply_mutant(monkeypatch, name):
    """Replace a module's functions with those of a mutant in `hand.toml`."""
    (mutant,) = (mutant for mutant in catalogue.by_hand(PROJECT) if mutant.name == name)
    module = importlib.import_module("consilium." + mutant.file.removesuffix(".py").replace("/", "."))
    faulty_names = {"__name__": module.__name__}
    exec(mutant.faulty, faulty_names)
    for function_name, function in inspect.getmembers(module, inspect.isfunction):
        if function.__module__ == module.__name__:
            monkeypatch.setattr(function, "__code__", faulty_names[function_name].__code__)


@pytest.mark.extended
def test_the_simulators_steps_are_steps_of_the_models(tmp_path):
    steps, validator_sets, liars = [], set(), 0
    changing_seeds = [seed for seed in range(1, 30) if Schedule(seed, 5).changes_set]
    schedules = [(seed, 4, False) for seed in range(1, 7)] + [(seed, 5, False) for seed in changing_seeds]
    schedules += [(1, 4, True), (STALE_JUSTIFIER_SEED, 4, False)]
    for seed, nodes, recovery in schedules:
        trace, outcome = traces.record(seed, nodes, recovery=recovery)
        assert outcome.violation is None, outcome.command
        assert spin.replay(tmp_path, traces.promela(trace)) == "", outcome.command
        steps += trace.steps
        liars += outcome.attackers.total()
        validator_sets.add(len({context.validators.hash for context in trace.contexts.values()}))
    # The schedules contain every kind of step, a Byzantine validator, a lost log and a change of validators.
    assert len({step.name for step in steps}) == 8
    assert liars
    assert any(step.name == "Started" and step.fields[0] for step in steps)
    assert max(validator_sets) > 1


@pytest.mark.soak
@pytest.mark.parametrize(("nodes", "recovery"), [(4, False), (5, False), (4, True)])
@pytest.mark.parametrize("seed", range(1, 31))
def test_the_steps_of_more_schedules_are_steps_of_the_models(tmp_path, seed, nodes, recovery):
    trace, outcome = traces.record(seed, nodes, recovery=recovery)
    assert spin.replay(tmp_path, traces.promela(trace)) == "", outcome.command


@pytest.mark.parametrize(
    ("name", "assertion"),
    [
        ("quorum off by one", "prepare_senders"),
        ("lock not kept over a view change", "prepared_block"),
    ],
)
def test_a_mutant_takes_a_step_that_no_model_allows(tmp_path, monkeypatch, name, assertion):
    apply_mutant(monkeypatch, name)
    # Not every schedule reaches the faulty code.
    reports = (spin.replay(tmp_path, traces.promela(traces.record(seed, 4)[0])) for seed in range(1, 50))
    assert assertion in next(filter(None, reports))


@pytest.mark.extended
def test_a_vote_for_a_proposal_without_the_highest_certificate_is_noticed(tmp_path, monkeypatch):
    apply_mutant(monkeypatch, "any claim's certificate will do, not the highest's")
    trace, outcome = traces.record(STALE_JUSTIFIER_SEED, 4)
    assert outcome.acts["StaleJustifier"]
    assert "assert(is_justified)" in spin.replay(tmp_path, traces.promela(trace))


@pytest.mark.extended
def test_a_restart_that_counts_a_tip_which_the_validator_lacks_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(VerifiedStatus, "counted_up_to", lambda status, height: status)
    # Not every schedule wipes a validator's chain.
    reports = (spin.replay(tmp_path, traces.promela(traces.record(seed, 4)[0])) for seed in range(1, 50))
    assert "current_set" in next(filter(None, reports))
