"""Spin visits every state of the consensus models, and finds the faults that are seeded into them."""

import shutil

import pytest

from tests.models import spin

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not shutil.which("spin"), reason="the model checker Spin is not installed"),
]

BYZANTINE, LOST_LOG = "BYZANTINE_COUNT=1", "LOST_LOGS=1 OLDER_COPY"
SMALL_BOUNDS = [
    ("views", f"{BYZANTINE} FAULTY_VIEWS=3"),
    ("views", f"{BYZANTINE} FAULTY_VIEWS=2 PROGRESS"),
    ("views", f"{LOST_LOG} FAULTY_VIEWS=2"),
    ("restart", f"{LOST_LOG} HEIGHTS=4"),
    ("validators", f"{BYZANTINE} HEIGHTS=4"),
    ("validators", "LOST_LOGS=1 HEIGHTS=3"),
    ("generations", f"{BYZANTINE} HEIGHTS=1"),
]
LARGER_BOUNDS = [
    ("views", f"{BYZANTINE} FAULTY_VIEWS=3 PROGRESS"),
    ("restart", f"{LOST_LOG} HEIGHTS=5"),
    ("validators", f"{BYZANTINE} HEIGHTS=5 ADMISSION"),
    ("validators", f"{LOST_LOG} HEIGHTS=3"),
    ("validators", f"{LOST_LOG} HEIGHTS=3 ADMISSION"),
    ("generations", f"{BYZANTINE} HEIGHTS=2"),
    ("generations", f"{BYZANTINE} HEIGHTS=1 RECOVERIES=2"),
]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("model", "settings"),
    [
        *SMALL_BOUNDS,
        *(
            pytest.param(*bounds, marks=[pytest.mark.soak, pytest.mark.timeout(1_800)])
            for bounds in LARGER_BOUNDS
        ),
    ],
)
def test_no_state_violates_the_model(tmp_path, model, settings):
    search = spin.search(tmp_path, model, settings)
    print(f"{model} {settings}: {search.states} states in {search.seconds} s")
    assert search.violation == ""
    assert search.states > 1_000


@pytest.mark.extended
@pytest.mark.parametrize(
    ("model", "settings", "assertion"),
    [
        ("views", f"{BYZANTINE} FAULTY_VIEWS=2 QUORUM_SHORTFALL=1", "decided"),
        ("views", f"{BYZANTINE} FAULTY_VIEWS=2 SEND_BEFORE_SYNC", "decided"),
        ("views", f"{BYZANTINE} FAULTY_VIEWS=2 IGNORE_PREPARED", "decided"),
        ("views", f"{BYZANTINE} FAULTY_VIEWS=2 PROGRESS EXACT_REQUESTS", "next_timer"),
        ("validators", f"{BYZANTINE} HEIGHTS=3 QUORUM_SHORTFALL=1", "contested_height"),
        # These exceed the faults that the protocol tolerates, as its description says.
        ("restart", f"{BYZANTINE} {LOST_LOG} HEIGHTS=2", "contested_height"),
        ("generations", f"{BYZANTINE} HEIGHTS=1 BYZANTINE_WITNESS", "commits"),
    ],
)
def test_the_search_finds_a_violation(tmp_path, model, settings, assertion):
    assert assertion in spin.search(tmp_path, model, settings, optimise=False).violation
