"""Long runs with fresh seeds. A failure prints the command that replays it; add that seed to a regular test."""

import secrets

import pytest

from tests.suites import report_of, run

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3600)]


@pytest.fixture
def seed() -> int:
    return secrets.randbelow(1_000_000_000)


def test_simulation(seed: int) -> None:
    report = report_of(f"scripts/simulate --seeds {seed}..{seed + 99} --nodes 4 5 6 7 10")
    assert (report["schedules"], report["violations"]) == (500, 0)


def test_twins(seed: int) -> None:
    report = report_of(f"scripts/twins --views 6 --samples 500 --seed {seed}")
    assert (report["scenarios"], report["violations"]) == (500, 0)


def test_crash_cycles(seed: int) -> None:
    report = report_of(f"scripts/crash --cycles 50 --seed {seed}")
    assert (report["cycles"], report["violations"]) == (50, [])


def test_mutants(seed: int) -> None:
    report = report_of(f"scripts/mutants --hand 8 --random 8 --seed {seed}")
    assert (report["mutants"], report["killed"]) == (16, 16)


def test_drill() -> None:
    """Commits should resume within 5 s. The limit here only catches a pause that no busy machine explains."""
    run("scripts/drill --pause-max 30")


def test_other_python_versions() -> None:
    run("scripts/pythons")
