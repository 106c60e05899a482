"""Long runs with fresh seeds. A failure prints the command that replays it; add that seed to a regular test."""

import secrets

import pytest

from tests.support.suites import report_of, run

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3600)]


@pytest.fixture
def seed() -> int:
    return secrets.randbelow(1_000_000_000)


def test_500_simulation_schedules_have_no_violation(seed: int) -> None:
    report = report_of(f"scripts/simulate --seeds {seed}..{seed + 99} --nodes 4 5 6 7 10")
    assert (report["schedules"], report["violations"]) == (500, 0)


def test_500_growth_schedules_have_no_violation(seed: int) -> None:
    report = report_of(f"scripts/simulate --growth --seeds {seed}..{seed + 249} --nodes 4 5")
    assert (report["schedules"], report["violations"]) == (500, 0)


def test_500_twins_scenarios_have_no_violation(seed: int) -> None:
    report = report_of(f"scripts/twins --views 6 --samples 500 --seed {seed}")
    assert (report["scenarios"], report["violations"]) == (500, 0)


def test_50_crash_cycles_have_no_violation(seed: int) -> None:
    report = report_of(f"scripts/crash --cycles 50 --seed {seed}")
    assert (report["cycles"], report["violations"]) == (50, [])


def test_16_mutants_are_all_killed(seed: int) -> None:
    report = report_of(f"scripts/mutants --hand 8 --random 8 --seed {seed}")
    assert (report["mutants"], report["killed"]) == (16, 16)


def test_commits_resume_after_the_failure_drill() -> None:
    """Commits should resume within 5 s. The limit here only catches a pause that no busy machine explains."""
    run("scripts/drill --pause-max 30")
