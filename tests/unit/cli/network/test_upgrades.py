"""What people read about the rules that wait for their time."""

from __future__ import annotations

from typing import Any

import pytest
import typer

from consilium.cli.network.upgrades import _running, _standing, _time, _value, _version_of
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


def test_who_has_not_approved_and_who_is_to_upgrade_are_named() -> None:
    value = _value(_switch(1, 2, 1), VALIDATORS)
    assert value["unapproved"] == [f"{number:032x}" for number in (3, 4)]
    assert value["unequipped"] == [f"{number:064x}" for number in (2, 3, 4)]
    words = _standing(value, VALIDATORS).splitlines()
    assert words[0].startswith("lapses unless")
    assert words[1:4] == ["to approve:", f"  institution {3:032x}", f"  institution {4:032x}"]
    assert words[4:6] == ["to be upgraded:", f"  node 000000000000… of {2:032x}"]


def test_a_node_that_would_be_left_behind_is_named_though_a_quorum_is_there() -> None:
    words = _standing(_value(_switch(1, 3, 3, is_accepted=True, is_equipped=True), VALIDATORS), VALIDATORS)
    assert words == f"agreed\nto be upgraded:\n  node 000000000000… of {4:032x}"


def test_nobody_needs_anything_to_switch_off() -> None:
    value = _value(_switch(0, 3, 0, is_accepted=True, is_equipped=True), VALIDATORS)
    assert _standing(value, VALIDATORS) == "agreed"


def test_nobody_votes_for_rules_that_this_program_lacks() -> None:
    assert _version_of("recovery", None) == _version_of("recovery", 2) == 2
    for name, version in (("recovery", 9), ("recovering", 1), ("Recovery", None)):
        with pytest.raises(Refused, match=r"rules\.unknown.*this program has shared .* recovery 2"):
            _version_of(name, version)


def test_what_does_not_run_is_not_switched_off() -> None:
    seen = Overview(NOW_MS, (Rules("recovery", 1), Rules("shared", 2)), [_switch(1, 1, 0)], [], None)
    assert _running("recovery", seen) == _running("notes", seen) == 0
    with pytest.raises(Refused, match=r"rules\.not_running.*the network runs notes, recovery, shared"):
        _running("recovering", seen)


def test_who_approves_takes_the_proposed_time() -> None:
    known, later_ms = _switch(1, 1, 0), NOW_MS + DAY_MS
    assert _time(None, known, NOW_MS) == _time(later_ms, known, NOW_MS) == known.from_ms
    assert _time(later_ms, None, NOW_MS) == later_ms
    with pytest.raises(typer.BadParameter, match="--from"):
        _time(None, None, NOW_MS)
    for wrong_ms in (NOW_MS, NOW_MS + 400 * DAY_MS):
        with pytest.raises(
            Refused, match=r"rules\.bad_time.*UTC; the network's time is 1970-01-01 00:00:00 UTC"
        ):
            _time(wrong_ms, None, NOW_MS)
