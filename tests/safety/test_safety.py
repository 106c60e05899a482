"""The consensus safety suites, with fixed counts and seeds. Each test checks that its suite did all of the work."""

import pytest

from tests.support.suites import report_of

# A suite that hangs fails at this limit. No limit makes a suite stop early and pass.
pytestmark = [pytest.mark.safety, pytest.mark.timeout(1200)]


def test_twins_find_no_violation_in_three_views() -> None:
    report = report_of("scripts/twins --views 3 --heal-max 1000 --seed 1")
    assert (report["views"], report["complete"], report["violations"]) == (3, True, 0)
    assert report["equivocations_seen"] > 0


def in_gate_and_extended(gate_cycles, extended_cycles):
    """The gate runs the first cycles of a seed, and the part `crashes` of `.ci/full` runs them all."""
    longer_run = pytest.param(extended_cycles, marks=[pytest.mark.integration, pytest.mark.extended])
    return pytest.mark.parametrize("cycles", [gate_cycles, longer_run])


@in_gate_and_extended(10, 25)
def test_crash_cycles_lose_nothing(cycles) -> None:
    report = report_of(f"scripts/crash --cycles {cycles} --seed 2")
    assert (report["cycles"], report["lost_commits"], report["violations"]) == (cycles, 0, [])
    assert report["acknowledged_commits"] > 0


@in_gate_and_extended(3, 8)
def test_bit_flips_lose_nothing(cycles) -> None:
    """A flip in the vault can destroy an envelope's only copy, so this test flips only the chain and the vote log."""
    report = report_of(f"scripts/crash --cycles {cycles} --seed 1 --kinds flip-chain flip-promise")
    assert (report["cycles"], report["lost_commits"], report["violations"]) == (cycles, 0, [])
    assert report["acknowledged_commits"] > 0
    assert sum(report["corruption"].values()) == cycles


def test_four_mutants_are_killed() -> None:
    report = report_of("scripts/mutants --hand 2 --random 2 --seed 1")
    assert (report["mutants"], report["killed"]) == (4, 4)


def test_100_simulation_seeds_find_no_violation() -> None:
    report = report_of("scripts/simulate --seeds 1..100 --nodes 4")
    assert (report["schedules"], report["violations"]) == (100, 0)


def test_larger_simulated_networks_have_no_violation() -> None:
    report = report_of("scripts/simulate --seeds 101..105 --nodes 5 6 7 10")
    assert (report["schedules"], report["violations"]) == (20, 0)
