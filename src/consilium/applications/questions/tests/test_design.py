"""Files with columns and questions, as people write them; what cannot be asked is refused with its name."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consilium.applications.questions.formats.results import describe
from consilium.applications.questions.model import design
from consilium.applications.questions.model.design import Filter
from consilium.ledger.errors import Refused

COLUMNS: dict[str, Any] = {
    "Sex": {"values": ["Female", "male"]},
    "HbA1c": {"from": 3, "to": "20,5", "digits": 1},
    "diagnoses": {"several": True},
}


def asked(*questions: Any, **more: Any) -> design.Design:
    return design.read(json.dumps({"columns": COLUMNS, "questions": questions, **more}).encode())


def test_parsing_ignores_case_decimal_commas_and_a_byte_order_mark() -> None:
    raw = json.dumps(
        {"columns": COLUMNS, "questions": [{"count": {"SEX": " FEMALE", "hba1c": {"from": "6,5"}}}]}
    )
    assert design.read(b"\xef\xbb\xbf" + raw.encode()) == asked(
        {"count": {"sex": "female", "hba1c": {"from": 6.5}}}
    )


def test_histogram_bins_cover_the_whole_range_of_the_column() -> None:
    (question,) = asked({"histogram": "HbA1c", "step": 5}).questions
    assert question.bars == (
        Filter(1, low=30, high=80),
        Filter(1, low=80, high=130),
        Filter(1, low=130, high=180),
        Filter(1, low=180, high=206),
    )


def test_describe_renders_questions_as_text() -> None:
    has = asked(
        {"count": {}}, {"mean": "hba1c", "where": {"diagnoses": ["E10", "E11"], "hba1c": {"below": 8}}}
    )
    assert [describe(has, one) for one in has.questions] == [
        "how many",
        "mean hba1c: hba1c below 8.0, diagnoses e10 or e11",
    ]


def test_a_bare_question_list_is_parsed_against_the_columns_of_a_table() -> None:
    about = asked()
    assert (
        design.read(b'[{"count": {"sex": "male"}}]', about).questions
        == asked({"count": {"sex": "male"}}).questions
    )


@pytest.mark.parametrize(
    ("question", "words"),
    [
        ({"count": {"name": "Ada"}}, "no column 'name'; there are sex, hba1c, diagnoses"),
        ({"count": {"sex": "femal"}}, "cannot be 'femal', only female, male"),
        ({"count": {"hba1c": "high"}}, "'high' is not a number"),
        ({"count": {"hba1c": {"from": 9, "below": 8}}}, "the lower one first"),
        ({"count": {"hba1c": {"above": 9}}}, "'above' is not one of from, below"),
        ({"count": {"sex": []}}, "lists no value"),
        ({"mean": "sex"}, "only numbers have a mean"),
        ({"histogram": "diagnoses"}, "diagnoses has several values per patient"),
        ({"histogram": "hba1c"}, "needs a `step`"),
        ({"histogram": "hba1c", "step": 0.1}, "fewer than 128 bars"),
        ({"count": {}, "mean": "hba1c"}, "must ask for exactly one of"),
        ({"select": "*"}, "must ask for exactly one of"),
        ("SELECT * FROM people", "expected an object"),
    ],
)
def test_an_invalid_question_is_rejected_with_its_number(question: Any, words: str) -> None:
    with pytest.raises(Refused) as refused:
        asked({"count": {}}, question)
    assert refused.value.code == "questions.bad_questions"
    assert words in refused.value.detail
    if "column" not in words:
        assert "question 2" in refused.value.detail


@pytest.mark.parametrize(
    ("said", "words"),
    [
        ({"columns": {"patient": {}}}, "'patient' is reserved"),
        ({"columns": {}}, "1 to 32"),
        ({"columns": {"age": {"from": 0}}}, "both `from` and `to`"),
        ({"columns": {"age": {"from": 9, "to": 9}}}, "not below"),
        ({"columns": {"sex": {}}, "smallest": 1}, "from 2"),
        ({"columns": {"sex": {}}, "question": []}, "'question' is not one of"),
        ({"columns": {"sex": {}}, "anonymous": {"k": 1}}, "from 2"),
        ({"columns": {"sex": {}}, "questions": [{"count": {}}] * 65}, "64 at most"),
    ],
)
def test_an_invalid_table_design_is_rejected(said: dict[str, Any], words: str) -> None:
    with pytest.raises(Refused, match=words):
        design.design_of(said)


def test_invalid_json_is_rejected() -> None:
    with pytest.raises(Refused, match="invalid JSON"):
        design.read(b"{")


def test_a_requester_cannot_change_the_anonymity_requirement_of_a_table() -> None:
    about = asked(anonymous={"k": 5, "by": ["sex"]})
    free = design.design_of({"questions": [{"count": {}}], "anonymous": {"k": 77, "by": ["hba1c"]}}, about)
    assert (free.k, free.alike) == (5, (0,))
