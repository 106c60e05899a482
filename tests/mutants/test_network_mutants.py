"""The network simulator finds earlier faults of the product when they are put back."""

import ast

import pytest

from consilium.testkit.simulation import declarations
from tests.mutants.network import network_mutants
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


@pytest.mark.soak
@pytest.mark.timeout(7200)
def test_the_simulator_finds_every_mutant_in_a_story_that_passes_without_it():
    report = report_of("scripts/mutants --network")
    assert report["found"].keys() == {fault.mutant.name for fault in network_mutants()}
    assert report["fail_without_a_mutant"] == {}
