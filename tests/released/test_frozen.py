"""Protocol version 9, the stored formats and the roles of release 0.5.0 (commit 89fb0f5a0) stay unchanged."""

import json
from dataclasses import replace
from pathlib import Path

from consilium.contracts.registry import SHARED
from tests.released import frozen
from tests.support.copying import PROJECT

RELEASED = json.loads(Path(__file__).with_name("frozen.json").read_text("utf-8"))


def test_a_released_version_of_the_rules_gains_loses_and_changes_nothing():
    assert "shared 9" in RELEASED["rules"]
    rules = frozen.rules()
    for version, contracts in RELEASED["rules"].items():
        assert rules.get(version) == contracts, f"`{version}` is frozen. Put the change in a new version."


def test_a_changed_operation_changes_its_contracts_digest():
    contract = SHARED[7][0]
    first, *others = contract.operations
    for change in ({"body": others[0].body}, {"handler": others[0].handler}):
        changed_contract = replace(contract, operations=(replace(first, **change), *others))
        assert frozen.contract_digest(changed_contract) != frozen.contract_digest(contract)


def test_a_store_whose_tables_changed_has_a_higher_version():
    stores = frozen.stores()
    for name, released_store in RELEASED["stores"].items():
        if stores[name]["version"] <= released_store["version"]:
            assert stores[name] == released_store, f"The store `{name}` needs a migration."


def test_the_released_golden_results_and_bytes_are_not_rewritten():
    for name, description in RELEASED["golden"].items():
        count, digest = description.split()
        entries = frozen.golden_entries(PROJECT / name)[: int(count)]
        assert frozen.digest(entries) == digest, f"{name} is frozen. Append new cases, or add a file."


def test_every_released_role_still_allows_what_it_allowed():
    roles = frozen.roles()
    for name, grants in RELEASED["roles"].items():
        assert set(grants.split()) <= set(roles[name].split()), name
