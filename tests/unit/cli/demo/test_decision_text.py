"""What the ledger decides, in words."""

from __future__ import annotations

import pytest

from consilium.cli.demo.decision_text import answer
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
def test_an_answer_names_the_patient(allowed: bool, bases: list[str], said: str) -> None:
    assert answer(allowed, bases, "Ada") == said


def test_every_basis_has_words() -> None:
    for basis in BASES:
        assert "{" not in answer(True, [basis], "Ada")
