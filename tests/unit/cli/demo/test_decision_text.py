"""What the ledger decides, in words."""

from __future__ import annotations

import pytest

from consilium.cli.demo.decision_text import describe_decision
from consilium.contracts.descriptions import BASES


@pytest.mark.parametrize(
    ("allowed", "bases", "said"),
    [
        (False, ["no-basis"], "No: Ada has not allowed it"),
        (True, ["consent"], "Yes: Ada has allowed it"),
        (False, ["no-basis", "denied"], "No: Ada has forbidden it, and Ada has not allowed it"),
        (True, ["legal-mandate"], "Yes: on a legal mandate"),
    ],
)
def test_the_decision_text_names_the_patient(allowed: bool, bases: list[str], said: str) -> None:
    assert describe_decision(allowed, bases, "Ada") == said


def test_every_decision_basis_has_a_description() -> None:
    for basis in BASES:
        assert "{" not in describe_decision(True, [basis], "Ada")
