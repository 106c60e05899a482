"""Notices about one prescription give the same restriction in whatever order they arrive."""

from __future__ import annotations

from itertools import permutations
from typing import Any

import pytest

from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.database.restrictions import Restriction
from consilium.applications.prescription.database.schema import SCHEMA

PATIENT = bytes(16)


@pytest.mark.parametrize(
    ("actions", "expected"),
    [
        (("pause", "resume"), "resume"),
        (("pause", "resume", "pause"), "pause"),
        (("suspend", "pause", "resume"), "suspend"),
        (("pause", "end", "suspend", "resume"), "end"),
    ],
)
def test_the_order_of_arrival_does_not_matter(database: Any, actions: Any, expected: str) -> None:
    database.prepare(SCHEMA)
    with database.write() as transaction:
        for number, arrivals in enumerate(permutations(enumerate(actions))):
            for decided_ms, action in arrivals:
                restrictions.request(transaction, Restriction(PATIENT, f"rx-{number}", action, decided_ms))
        assert {restriction.action for restriction in restrictions.due(transaction, 0, 100)} == {expected}


def test_finishing_a_pause_leaves_a_later_stop_due(database: Any) -> None:
    pause, end = Restriction(PATIENT, "rx", "pause", 1), Restriction(PATIENT, "rx", "end", 2)
    database.prepare(SCHEMA)
    with database.write() as transaction:
        restrictions.request(transaction, pause)
        restrictions.request(transaction, end)
        restrictions.note_attempt(transaction, pause, None)
        assert restrictions.due(transaction, 0, 10) == [end]
        restrictions.note_attempt(transaction, end, 50)
        assert [restrictions.due(transaction, now_ms, 10) for now_ms in (49, 50)] == [[], [end]]
