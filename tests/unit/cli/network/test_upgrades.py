"""What people read about the rules that wait for their time."""

from __future__ import annotations

from typing import Any

import pytest
import typer

from consilium.cli.network.upgrades import (
    _activation_time,
    _deactivation_version,
    _describe_status,
    _upgrade_json,
    _version_of,
)
from consilium.client.operations.network.rules import Overview
from consilium.contracts.network.rules import Rules, Switch
from consilium.ledger.errors import Refused

NOW_MS = 500
DAY_MS = 24 * 60 * 60 * 1000

VALIDATORS: list[dict[str, Any]] = [
    {"key": f"{number:064x}", "institution": f"{number:032x}"} for number in (1, 2, 3, 4)
]


def _switch(version: int, approving: int, equipped: int, **standing: bool) -> Switch:
    return Switch(
        "notes",
        version,
        1_000,
        [number.to_bytes(16, "big") for number in range(1, approving + 1)],
        [number.to_bytes(32, "big") for number in range(1, equipped + 1)],
        standing.get("is_accepted", False),
        standing.get("is_equipped", False),
    )


def test_the_status_lists_missing_approvals_and_outdated_nodes() -> None:
    value = _upgrade_json(_switch(1, 2, 1), VALIDATORS)
    assert value["unapproved"] == [f"{number:032x}" for number in (3, 4)]
    assert value["unequipped"] == [f"{number:064x}" for number in (2, 3, 4)]
    words = _describe_status(value, VALIDATORS).splitlines()
    assert words[0].startswith("lapses unless")
    assert words[1:4] == ["to approve:", f"  institution {3:032x}", f"  institution {4:032x}"]
    assert words[4:6] == ["to be upgraded:", f"  node 000000000000… of {2:032x}"]


def test_an_outdated_node_is_listed_even_if_a_quorum_has_upgraded() -> None:
    words = _describe_status(
        _upgrade_json(_switch(1, 3, 3, is_accepted=True, is_equipped=True), VALIDATORS), VALIDATORS
    )
    assert words == f"agreed\nto be upgraded:\n  node 000000000000… of {4:032x}"


def test_a_deactivation_needs_no_node_upgrades() -> None:
    value = _upgrade_json(_switch(0, 3, 0, is_accepted=True, is_equipped=True), VALIDATORS)
    assert _describe_status(value, VALIDATORS) == "agreed"


def test_voting_for_a_version_that_is_not_installed_is_rejected() -> None:
    assert _version_of("recovery", None) == _version_of("recovery", 2) == 2
    for name, version in (("recovery", 9), ("recovering", 1), ("Recovery", None)):
        with pytest.raises(Refused, match=r"rules\.unknown.*this program has shared .* recovery 2"):
            _version_of(name, version)


def test_an_inactive_contract_cannot_be_deactivated() -> None:
    seen = Overview(NOW_MS, (Rules("recovery", 1), Rules("shared", 2)), [_switch(1, 1, 0)], [], None)
    assert _deactivation_version("recovery", seen) == _deactivation_version("notes", seen) == 0
    with pytest.raises(Refused, match=r"rules\.not_running.*the network runs notes, recovery, shared"):
        _deactivation_version("recovering", seen)


def test_an_approval_uses_the_proposed_activation_time() -> None:
    known, later_ms = _switch(1, 1, 0), NOW_MS + DAY_MS
    assert _activation_time(None, known, NOW_MS) == _activation_time(later_ms, known, NOW_MS) == known.from_ms
    assert _activation_time(later_ms, None, NOW_MS) == later_ms
    with pytest.raises(typer.BadParameter, match="--from"):
        _activation_time(None, None, NOW_MS)
    for wrong_ms in (NOW_MS, NOW_MS + 400 * DAY_MS):
        with pytest.raises(
            Refused, match=r"rules\.bad_time.*UTC; the network's time is 1970-01-01 00:00:00 UTC"
        ):
            _activation_time(wrong_ms, None, NOW_MS)
