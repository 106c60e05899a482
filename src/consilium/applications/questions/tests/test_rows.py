"""Rows from files and from charts: the same for every way to write them."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest

from consilium.applications.questions.client import charts
from consilium.applications.questions.model import design, rows
from consilium.formats import strict
from consilium.ledger.errors import Refused

HAS = design.design_of(
    {
        "columns": {
            "sex": {},
            "age": {"from": 0, "to": 120},
            "diagnoses": {"several": True, "source": "Condition"},
            "hba1c": {"from": 0, "to": 20, "digits": 1, "source": "Observation 4548-4"},
        }
    }
)
ADA, BEN = b"a" * 16, b"b" * 16


def patient(text: str) -> bytes:
    return {"ada": ADA, "ben": BEN}[text]


@pytest.mark.parametrize(
    "raw",
    [
        b"patient,sex,age,diagnoses,hba1c\nada,Female,42,J45|E11,6.54\n\nben,,,,\n",
        b"\xef\xbb\xbfAGE;Patient;Sex;HbA1c;Diagnoses;ward\r\n42;ada; FEMALE;6,5;j45|E11|;7\r\n;ben;;;;\r\n",
        "patient\tsex\tage\tdiagnoses\thba1c\nada\tfemale\t42.0\tJ45 | E11\t6.5\nben\t\t\t\t\n".encode(
            "utf-16"
        ),
    ],
)
def test_a_csv_file_is_read_in_common_dialects_and_encodings(raw: bytes) -> None:
    ada, ben = rows.read(raw, HAS, patient)
    assert (ada.patient, ada.values) == (ADA, ("female", 42, ["j45", "e11"], 65))
    assert (ben.patient, ben.values) == (BEN, (None, None, [], None))


@pytest.mark.parametrize(
    ("raw", "words"),
    [
        (b"patient,sex\nada,f\n", "column age is missing"),
        (b"sex,age,diagnoses,hba1c\nf,1,,\n", "column patient is missing"),
        (b"patient,sex,age,diagnoses,hba1c\n", "no rows"),
        (b"patient,sex,age,diagnoses,hba1c\nada,f\n", "line 2 has fewer columns"),
        (b"patient,sex,age,diagnoses,hba1c\nada,f,old,,\n", "line 2: 'old' is not a number"),
        (b"patient,sex,age,diagnoses,hba1c\nada,f,1,,\nada,f,1,,\n", "lines 2 and 3 are of the same patient"),
        (b'patient,sex,age,diagnoses,hba1c\nada,f,"1,200",,\n', "could be two numbers"),
        (b"patient,sex,age,diagnoses,hba1c\nada,f,1e999999,,\n", "too long"),
        (b"patient,sex,age,diagnoses,hba1c\nada,f,1,,1e999999\n", "not a number"),
        (b"patient,sex,age,diagnoses,hba1c\nada,f,NaN,,\n", "not a number"),
        (b"patient,sex,age,diagnoses,hba1c\n,f,1,,\n", "line 2 has no patient id"),
        (b"patient,sex,sex,diagnoses,hba1c\nada,f,1,,\n", "the same name"),
    ],
)
def test_an_invalid_csv_file_is_rejected(raw: bytes, words: str) -> None:
    with pytest.raises(Refused, match=words) as refused:
        rows.read(raw, HAS, patient)
    assert refused.value.code == "questions.bad_data"


def test_rounding_and_markers_for_missing_values_are_reported() -> None:
    raw = b"patient;sex;age;diagnoses;hba1c\nada;female;NA;NA;6,54\nben;female;42,0;;#N/A\n"
    with strict.collect() as notes:
        ada, ben = rows.read(raw, HAS, patient)
    assert (ada.values, ben.values) == (("female", None, ["na"], 65), ("female", 42, [], None))
    assert notes.lines == [
        "In the column age, 'NA' was read as a missing value.",
        "Values of hba1c were rounded, because its `digits` is 1.",
        "In the column hba1c, '#N/A' was read as a missing value.",
    ]


def test_an_extract_has_no_ids_and_can_be_read_again() -> None:
    raw = b"patient,sex,age,diagnoses,hba1c\nada,Female,42,J45|E11,6.5\n"
    written = rows.to_csv(HAS, rows.read(raw, HAS, patient))
    assert written == b"sex,age,diagnoses,hba1c\nfemale,42,j45|e11,6.5\n"


def test_cp1252_text_is_read_and_spreadsheet_formulas_are_escaped() -> None:
    raw = "patient;sex;age;diagnoses;hba1c\nada;=1+1;-1;Ménière;\n".encode("cp1252")
    assert rows.to_csv(HAS, rows.read(raw, HAS, patient)).decode().endswith("\n'=1+1,-1,ménière,\n")


def test_a_value_that_the_study_does_not_list_is_rejected() -> None:
    has = design.design_of({"columns": {"sex": {"values": ["female", "male"]}}})
    with pytest.raises(Refused, match="line 2: sex is 'f': write female, male"):
        rows.read(b"patient,sex\nada,F\n", has, patient)


def concept(code: str, text: str) -> dict[str, Any]:
    return {"coding": [{"code": code}], "text": text}


def measured(value: float, day: str) -> dict[str, Any]:
    coded = {"resourceType": "Observation", "code": concept("4548-4", "HbA1c")}
    return {**coded, "effectiveDateTime": day, "valueQuantity": {"value": value}}


def test_chart_resources_are_mapped_to_column_values() -> None:
    refuted = {"verificationStatus": {"coding": [{"code": "refuted"}]}}
    reader = charts.ChartReader(HAS, date(2026, 3, 1))
    found = reader.row(
        ADA,
        [
            {"resourceType": "Patient", "gender": "female", "birthDate": "1984-03-02"},
            {"resourceType": "Condition", "code": concept("J45", "Asthma")},
            {"resourceType": "Condition", "code": concept("E11", "Diabetes"), **refuted},
            measured(7.1, "2026-02-01"),
            measured(6.5, "2026-03-01"),
        ],
    )
    assert found.values == ("female", 41, ["j45", "asthma"], 65)
    assert reader.row(BEN, []).values == (None, None, [], None)
