"""What a clinician types is kept although answers get lost, and no other window's text is undone."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

LISTENERS_LEFT = 0


@pytest.mark.parametrize(
    ("case", "kept", "state", "refusal"),
    [
        ("lost", "Slept well.", "kept", ""),
        ("lostTwice", "Slept well.", "kept", ""),
        ("left", "Slept well.", "kept", ""),
        ("over", "", "refused", "portal.shift_over"),
        ("discarded", "", "", ""),
        ("behind", "Slept. Another window's.", "refused", "staffroom.changed_elsewhere"),
        ("elsewhere", "Another window's.", "refused", "staffroom.changed_elsewhere"),
    ],
)
def test_a_draft_is_saved_despite_lost_responses_and_never_overwrites_another_window(
    run_node: Callable[..., str], case: str, kept: str, state: str, refusal: str
) -> None:
    assert json.loads(run_node("keeper.mjs"))[case] == [kept, state, refusal, LISTENERS_LEFT]
