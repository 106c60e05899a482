"""Nothing of `offered.txt` is gone. What only a running node tells, test_program.py asks."""

from __future__ import annotations

import pytest

from tests.released import offered
from tests.released.corrected import broken, corrected


def test_every_function_class_command_and_error_is_still_offered() -> None:
    before = offered.recorded("function", "command", "error")
    paths = [name.split()[-1] for name in before if name.startswith("function ")]
    now = offered.functions(paths) | offered.commands() | offered.errors()
    assert broken(offered.gone(before, now)) == []


def test_every_intentional_change_from_the_released_behaviour_is_listed_with_a_reason() -> None:
    assert all(told and reason for told, reason in corrected().items())


@pytest.mark.parametrize(
    ("before", "now"),
    [
        ("a b", "a b [c]"),
        ("a b", "a [b] * [c]"),
        ("a * b", "a b"),
        ("<1> * --until=X", "<1> * [--until=X] [--json]"),
    ],
)
def test_additions_to_the_api_are_not_reported_as_breaking_changes(before: str, now: str) -> None:
    assert offered.gone({"call": before}, {"call": now, "another": ""}) == []


@pytest.mark.parametrize(
    ("before", "now", "told"),
    [
        ("a b", "b a", "call takes ['b', 'a'] by place, and took ['a', 'b']"),
        ("a [b]", "a b", "call needs b now"),
        ("* --until=X", "* --until=X --for=X", "call needs --for=X now"),
        ("* [--json] [--as=X]", "* [--json]", "call does not take --as=X"),
        ("* [--as=X] [--as=X...]", "* [--as=X]", "call does not take --as=X..."),
    ],
)
def test_an_incompatible_signature_change_is_reported(before: str, now: str, told: str) -> None:
    assert offered.gone({"call": before}, {"call": now}) == [told]


def test_a_removed_name_is_reported() -> None:
    assert offered.gone({"error access.denied": ""}, {}) == ["error access.denied is gone"]
