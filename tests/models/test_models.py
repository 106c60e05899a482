"""Spin visits every state of the consensus models, and finds the faults that are seeded into them."""

import shutil

import pytest

from tests.models import spin
from tests.models.catalogue import LARGER_BOUNDS, LIMITS, MUTANTS, SMALL_BOUNDS

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not shutil.which("spin"), reason="the model checker Spin is not installed"),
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
@pytest.mark.parametrize("mutant", MUTANTS + LIMITS, ids=lambda mutant: mutant.name)
def test_the_search_finds_a_violation(tmp_path, mutant):
    model, settings = mutant.bounds
    search = spin.search(tmp_path, model, f"{settings} {mutant.settings}", optimise=False, edit=mutant.edit)
    assert mutant.violation in search.violation


def test_each_mutant_changes_one_place_in_a_model_that_passes_without_it():
    models = "".join(path.read_text() for path in spin.FOLDER.glob("*.pml"))
    for mutant in MUTANTS:
        assert mutant.bounds in SMALL_BOUNDS + LARGER_BOUNDS, mutant.name
        assert mutant.edit is None or models.count(mutant.edit[0]) == 1, mutant.name
