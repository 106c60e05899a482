"""The passages that make a letter sensitive."""

import pytest

from consilium.ingest.classification.letter_search import letter_categories
from consilium.ingest.classification.passages import PASSAGES_MAX, sensitive_passages


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Her medicines are:\nRamipril 5 mg\nSertraline 50 mg\nMetformin 500 mg", ["Sertraline 50 mg"]),
        (
            "She is well. Her HIV infection is controlled. Stop ramipril.",
            ["Her HIV infection is controlled."],
        ),
        ("She denies chest pain,\ndepression or cough. She takes sertraline.", ["She takes sertraline."]),
        (
            "Psychiatric:\nNormal mood and affect.\n\nPlan: continue sertraline.",
            ["Plan: continue sertraline."],
        ),
        (
            "She was tearful. The wound is dry. She has no pleasure in anything.",
            ["She was tearful.", "She has no pleasure in anything."],
        ),
        ("She denies low mood. Stop ramipril.", []),
        ("", []),
    ],
)
def test_the_passages_are_those_without_which_the_letter_is_ordinary(text, expected):
    assert [passage.text for passage in sensitive_passages(text)] == expected
    for passage in expected:
        text = text.replace(passage, "")
    assert not letter_categories(text)


def test_the_number_of_passages_is_limited():
    assert len(sensitive_passages("She takes sertraline. " * 2 * PASSAGES_MAX)) == PASSAGES_MAX
