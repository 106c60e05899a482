"""A node that was removed, or never accepted, knows it from its own chain."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from consilium.contracts.network.ballot import AddValidator, RemoveValidator
from consilium.node.consensus.validator_status import ValidatorStatusTracker
from consilium.testkit import contracts as w
from tests.unit.contracts.network.governance_fixtures import NEW_NODE, A, B, C, Council, D


def of(council: Council, key: bytes, *, validates: bool = True) -> ValidatorStatusTracker:
    tip = SimpleNamespace(time_ms=council.time_ms)
    context = SimpleNamespace(validators=council.validators)
    executor: Any = SimpleNamespace(store=SimpleNamespace(state=council.state, tip=tip), context=context)
    found = ValidatorStatusTracker(key, executor, validates=validates)
    found.refresh()
    return found


def test_a_removed_node_reports_its_removal() -> None:
    council = Council()
    key = council.node(D).key.public
    assert of(council, key).reason == ""
    assert council.decide("out", RemoveValidator(key), A, B, C).outcome == "accepted"
    found = of(council, key)
    assert found.is_removed
    assert f"removed this node from the validators at height {council.height + 2}" in found.reason


def test_a_node_that_was_never_accepted_as_a_validator_reports_that_status() -> None:
    council = Council()
    found = of(council, NEW_NODE.key.public)
    assert "not a validator yet" in found.reason
    assert not found.is_removed
    assert of(council, NEW_NODE.key.public, validates=False).reason == ""


def test_a_replaced_key_that_is_added_again_is_an_active_validator() -> None:
    """As after a restore from an old backup, where the newer key is lost."""
    council = Council()
    old = council.node(D)
    council.ok(D, w.replacing(council, D, old, NEW_NODE))
    assert of(council, old.key.public).reason == ""
    council.decide("out", RemoveValidator(NEW_NODE.key.public), A, B, C)
    assert of(council, old.key.public).is_removed
    council.decide("in", AddValidator(old.key.public, D.id), A, B)
    council.ok(D, w.ready(council, old, D, council.height - 1))
    assert old.key.public in council.validators
    assert of(council, old.key.public).reason == ""
