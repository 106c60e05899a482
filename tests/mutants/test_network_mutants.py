"""The network simulator finds earlier faults of the product when they are put back."""

import ast
import json

import pytest

from consilium.testkit.simulation import declarations
from tests.mutants.catalogue import Mutant, entries_in
from tests.mutants.ground import Run
from tests.mutants.network import LIST_NAME, STORY_FILE, NetworkMutant, network_mutants, search
from tests.support.suites import PROJECT, report_of


def test_each_mutant_changes_the_source_and_names_existing_groups_and_an_invariant():
    faults, groups = network_mutants(), declarations.load_catalogue().frequencies.keys()
    assert len({fault.mutant.name for fault in faults}) == len(faults) >= 12
    for fault in faults:
        original_source = (PROJECT / fault.mutant.file).read_bytes()
        assert ast.dump(ast.parse(fault.mutant.faulty)) != ast.dump(ast.parse(original_source)), (
            fault.mutant.name
        )
        assert set(fault.groups) <= groups, fault.mutant.name
        assert fault.invariant in vars(declarations).values(), fault.mutant.name


def test_no_mutant_names_a_seed_and_three_need_a_race():
    entries = entries_in(LIST_NAME)
    assert not any("seed" in entry for entry in entries)
    assert sum(entry.get("needs_race", False) for entry in entries) >= 3


class ScriptedProject:
    """A project whose story 1 always fails. The mutant breaks the later ones, and story 4 even without overlaps."""

    def __init__(self):
        self.files = {"product.py": b"original"}
        self.read, self.write = self.files.__getitem__, self.files.__setitem__

    def run(self, suite, timeout_s):
        if suite.arguments[1] == "--seeds":
            seed = int(suite.arguments[2])
            steps = [{"action": "charts.Write", "overlap": 1, "begins_ms": 0}]
            self.write(
                STORY_FILE,
                json.dumps({"seed": seed, "broke": "other" if seed == 2 else "named", "steps": steps}),
            )
        story = json.loads(self.read(STORY_FILE))
        reaches_mutant = "overlap" in story["steps"][0] or story["seed"] == 4
        has_failed = story["seed"] == 1 or (reaches_mutant and self.read("product.py") == b"faulty")
        return Run(has_failed, "", False, 0, "")


RACE = NetworkMutant(Mutant("a race", "hand", "product.py", 1, b"faulty"), "named", (), 10, needs_race=True)


def test_the_search_continues_after_a_story_that_fails_for_another_reason():
    result = search(ScriptedProject(), RACE, 1, 60)
    assert (result.seed, result.other_failures) == (3, {2: "other"})
    assert list(result.original_failures) == ["--seeds 1 --steps 10"]


def test_a_race_does_not_count_if_its_story_fails_without_overlaps():
    result = search(ScriptedProject(), RACE, 4, 60)
    assert (result.seed, result.problem) == (None, "the story of seed 4 also fails without its overlaps")


@pytest.mark.soak
@pytest.mark.timeout(7200)
def test_the_simulator_finds_every_mutant_in_a_story_that_passes_without_it():
    report = report_of("scripts/mutants --network")
    assert report["found"].keys() == {fault.mutant.name for fault in network_mutants()}
    assert report["fail_without_a_mutant"] == {}
