"""What the page of the network says by a node's status: whether it works, and whom it waits for."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet


def status(away: str, *, healthy: bool = True, role: str = "validator") -> dict[str, Any]:
    validators = [{"name": name, "connected": name not in away} for name in "abcd"]
    return {"validators": validators, "healthy": healthy, "role": role, "reason": ""}


def test_the_network_status_names_unreachable_validators_and_the_quorum(run_node: Callable[..., str]) -> None:
    expected = [
        (status(""), ["works", [], 0, 1]),
        (status("c"), ["without", ["c"], 0, 0]),
        (status("bd", healthy=False), ["waits", ["b", "d"], 1, 0]),
        (status("bcd", healthy=False), ["alone", ["b", "c", "d"], 2, 0]),
        (status("", healthy=False), ["trouble", [], 0, 1]),
        # One that does not vote reaches few, and that says nothing of the others.
        (status("bcd", role="observer"), ["works", [], 0, 1]),
    ]
    said = json.loads(run_node("network.mjs", given=json.dumps([given for given, _ in expected])))
    assert said["standings"] == [standing for _, standing in expected]
    keys = [Validator(bytes([number]) * 32, bytes(16)) for number in range(VALIDATORS_MAX)]
    assert said["quorums"] == [ValidatorSet(keys[:count]).quorum for count in range(1, VALIDATORS_MAX + 1)]
