"""How well records are put into classes, held to the least that patients are owed (docs/concepts/classification.md)."""

from __future__ import annotations

import pytest

from scripts import measure_classes as measure

COMPLETE = ("hiv", "abortion", "violence", "self-harm")
"""Of these, every listed code has its class."""
LISTED_SHARE_MIN = 0.95
UNSEEN_SHARE_MIN = {kind: 0.95 if kind == "hiv" else 0.75 for kind in measure.KINDS}
ORDINARY_SHARE_MIN = 0.98


def assert_listed(shares):
    assert set(COMPLETE) <= set(shares)
    for kind, share in shares.items():
        assert share.ratio >= (1 if kind in COMPLETE else LISTED_SHARE_MIN), share.others


def test_listed_codes_are_classified_correctly_without_display_names():
    assert_listed(measure.listed_codes(None))


def test_listed_codes_are_classified_correctly_with_display_names(test_data):
    path = test_data / "sensitivity" / "codes.tsv"
    if not path.is_file():
        pytest.skip(f"no {path}")
    assert_listed(measure.listed_codes(path))


@pytest.mark.parametrize("part", measure.PARTS)
def test_unknown_codes_are_classified_by_their_display_names(part):
    shares = measure.unseen_names(part)
    assert set(shares) == set(measure.KINDS)
    for kind, share in shares.items():
        assert share.ratio >= UNSEEN_SHARE_MIN[kind], share.others


@pytest.mark.parametrize("part", measure.PARTS)
def test_most_ordinary_entries_and_all_allergies_are_classified_as_general(part):
    share = measure.ordinary_entries(part)
    assert share.ratio >= ORDINARY_SHARE_MIN, share.others
    assert not [other for other in share.others if other.startswith("AllergyIntolerance")]


def test_every_code_in_the_public_lists_has_a_label(test_data):
    path = test_data / "sensitivity" / "codes.tsv"
    if not path.is_file():
        pytest.skip(f"no {path}")
    columns = ("expected_class", "system", "code")
    marked = [
        tuple(row[column] for column in columns)
        for row in measure.read_list(measure.LISTS / "sensitivity_marks.tsv")
    ]
    assert marked == [tuple(row[column] for column in columns) for row in measure.read_list(path)]


def test_the_accuracy_table_has_a_row_for_each_topic():
    lines = measure.table().splitlines()
    assert [line.split(" | ")[0].strip("| ") for line in lines[2 : 2 + len(measure.KINDS)]] == list(
        measure.KINDS
    )


@pytest.mark.parametrize("name", ["letters.jsonl", "unseen_letters.jsonl"])
def test_the_screen_meets_its_targets(name) -> None:
    shares = measure.measure_letters(measure.LISTS / name)
    assert shares["sensitive letters missed"].ratio >= 0.98
    assert shares["ordinary letters withheld"].ratio >= 0.9
