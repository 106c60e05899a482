"""Offers, requests, diseases and data as people write them: the same result, or one message that names the cause."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery, ontology
from consilium.applications.datasets.tests.market import ASKED, OFFERED
from consilium.formats import money
from consilium.ledger.errors import Refused

OBO = """format-version: 1.2

[Term]
id: MONDO:0005105
name: melanoma
is_a: MONDO:0004992 {source="DOID:1909"} ! cancer

[Term]
id: MONDO:0004992
name: cancer

[Term]
id: MONDO:0000009
name: gone
is_obsolete: true

[Typedef]
id: part_of
"""
TABLE = "id\tparent\tlabel\r\nMONDO_0005105\tMONDO:0004992\tMelanoma\r\nmondo:0004992\t\tcancer\r\n"


def test_a_disease_hierarchy_is_parsed_from_a_table_or_an_obo_file() -> None:
    read = [ontology.read(one) for one in (OBO.encode(), TABLE.encode("utf-8-sig"), TABLE.encode("utf-16"))]
    assert ontology.read(OBO.replace("\n", "\r\n").encode()) == read[0]
    assert read[0].parents == read[1].parents == read[2].parents
    assert (
        read[0].code(" Melanoma ")
        == read[1].code("http://purl.obolibrary.org/obo/MONDO_0005105")
        == "MONDO:0005105"
    )
    assert [one.disease for one in read[0].lines(["MONDO:0004992"])] == ["MONDO:0005105", "MONDO:0004992"]
    assert [one.disease for one in read[0].lines(["MONDO:0005105"])] == ["MONDO:0005105"]
    for wrong in (b"", b"a,b\n1,2\n", b"id,parent\nmelanoma,\n"):
        with pytest.raises(Refused, match="bad_ontology"):
            ontology.read(wrong)


def test_equivalent_offer_files_parse_to_the_same_offer() -> None:
    plain = {**OFFERED, "codes": ["DS", "GS"], "DS": ["MONDO:0005105"], "GS": ["DE", "GB"]}
    other = {
        **OFFERED,
        "codes": ["geographical restriction", "duo:0000007"],
        "DS": "melanoma",
        "countries": [" de", "UK"],
        "smallest": "3",
        "patients": "Consent",
    }
    known = ontology.read(OBO.encode())
    assert documents.read_offer(json.dumps(plain).encode()) == documents.read_offer(
        json.dumps(other).encode("utf-16"), known
    )


@pytest.mark.parametrize(
    ("change", "told"),
    [
        ({"codes": []}, "the offer has no codes"),
        ({"codes": ["GRU", "XYZ"]}, "'XYZ' is not a Data Use Ontology code"),
        ({"codes": ["GRU", "US"]}, "US needs a list of approved names"),
        ({"codes": ["DS"]}, "DS and diseases must be given together"),
        ({"codes": ["DS"], "DS": "melanoma"}, "give its code"),
        ({"codes": ["GRU", "GS"], "GS": ["Germany"]}, "GS: expected ISO 3166 codes"),
        ({"US": ["r-101"]}, "add US to its codes"),
        ({"fields": ["Patient", "age"]}, "ids are never delivered"),
        ({"smallest": -1}, "smallest: expected a whole number"),
        ({"patients": "perhaps"}, "expected consent or objection"),
        ({"fields": 7}, "fields: expected a string"),
    ],
)
def test_an_invalid_offer_is_rejected_with_the_reason(change: dict[str, Any], told: str) -> None:
    with pytest.raises(Refused, match=told) as refused:
        documents.offer_of({**OFFERED, **change})
    assert refused.value.code == "datasets.bad_offer"


@pytest.mark.parametrize(
    ("change", "told"),
    [
        ({"purpose": None}, "give a purpose: disease"),
        ({"purpose": "curiosity"}, "'curiosity' has no code: give a purpose"),
        ({"disease": None}, "no disease is named"),
        ({"use": "maybe"}, "expected commercial or not commercial"),
        ({"topics": ["weather"]}, "expected some of children, .*weather"),
        ({"ethics_approval": "pending"}, "expected true or false"),
    ],
)
def test_an_invalid_request_is_rejected_with_the_accepted_values(change: dict[str, Any], told: str) -> None:
    with pytest.raises(Refused, match=told) as refused:
        documents.request_of({**ASKED, **change})
    assert refused.value.code == "datasets.bad_request"


def test_a_request_counts_as_commercial_unless_it_says_otherwise() -> None:
    asked = documents.request_of(ASKED).asked
    assert (asked.commercial, asked.for_profit, asked.genetic, asked.agrees) == (True, True, False, [])
    said = {
        **ASKED,
        "purpose": "HMB",
        "use": "Not-commercial",
        "organisation": "not for profit",
        "agrees_to": "pub",
    }
    other = documents.request_of(said).asked
    assert (other.aims, other.commercial, other.for_profit, other.agrees) == (
        ["health"],
        False,
        False,
        ["PUB"],
    )


def test_misspelt_keys_are_rejected_and_letter_case_is_ignored() -> None:
    with pytest.raises(Refused, match="'prize' is not one of"):
        documents.read_offer(b'{"codes": "GRU", "prize": "1000 USD"}')
    with pytest.raises(Refused, match="'topic' is not one of"):
        documents.read_request(b'{"purpose": "health", "topic": "crime"}')
    assert documents.read_offer(b'{"Codes": "GRU", "Price": "5 USD"}').price == "5 USD"
    raw = (
        '{"Purpose": "health", "organization": "not for profit", "ethics_approval": "Yes", "user": "Jürgen"}'
    )
    read = documents.read_request(raw.encode("cp1252"))
    assert (read.asked.for_profit, read.has_approval, read.user) == (False, True, "Jürgen")


def test_a_duplicate_json_key_is_rejected() -> None:
    with pytest.raises(Refused, match="duplicate key"):
        documents.read_request(b'{"purpose": "health", "purpose": "care"}')


def test_a_data_file_must_be_a_table_with_a_patient_in_each_row() -> None:
    for text in ("Patient,age\nab,40\n\n", "patient;age\r\nab;40\r\n", "age\tpatient\n40\tab\n"):
        (row,) = delivery.read_table(text.encode("utf-8-sig"), str.encode)
        assert (row.patient, dict(row.values)) == (b"ab", {"age": "40"})
    for wrong in ("", "age\n40\n", "patient,age\n", "patient,age\nab\n", "patient,age,age\nab,1,2\n"):
        with pytest.raises(Refused, match="bad_data"):
            delivery.read_table(wrong.encode(), str.encode)


def test_two_deliveries_cannot_be_joined_by_pseudonym_or_row_order() -> None:
    rows = [delivery.Row(bytes([place]) * 16, {"age": str(place)}) for place in range(40)]
    tables = [delivery.build_table(rows, ["age"]).decode().splitlines()[1:] for _ in range(2)]
    names = [{line.partition(",")[0] for line in table} for table in tables]
    assert (len(names[0]), names[0] & names[1]) == (40, set())
    assert [line.partition(",")[2] for line in tables[0]] != [line.partition(",")[2] for line in tables[1]]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"codes": ["GRU", "GS"], "GS": "EU"}, "list its members"),
        ({"codes": "DS", "DS": "MONDO:5105"}, "seven digits"),
        ({"codes": ["GRU", "US"], "US": "r-101, r-102"}, "US: .* may be a list"),
        ({"fields": "age, sex, diagnosis"}, "fields: .* may be a list"),
        ({"visas": [{"type": "Researcher Status"}]}, "neither a URL"),
        ({"visas": [{"type": "ResearcherStatus", "by": "DAC"}]}, "by 'DAC'"),
        ({"patients_share_percent": 0.2}, "whole number"),
        ({"patients_share_percent": 1.0}, "whole number"),
        ({"codes": ["GRU", "TS"], "TS": "2 years"}, "whole number"),
        ({"codes": "HMB-IRB"}, "not a Data Use Ontology code"),
    ],
)
def test_an_offer_with_a_doubtful_value_is_refused(change, reason):
    with pytest.raises(Refused, match=reason):
        documents.read_offer(json.dumps({"codes": "GRU"} | change).encode())


def test_an_offer_keeps_the_digits_of_its_price_and_accepts_a_decimal_count():
    offer = documents.read_offer(
        b'{"codes": ["GRU", "IS"], "IS": "Charite, Berlin", "Price": 1.500, "currency": "eur", "smallest": 20.0}'
    )
    assert (offer.people_min, offer.named["IS"]) == (20, {"charite, berlin"})
    with pytest.raises(Refused, match="may be 1500"):
        money.minor_units(money.with_currency(offer.price)[0], 2)
