"""What an institution is told of its exports before it imports them."""

from __future__ import annotations

from typing import Any

from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.survey import Coded, Survey
from consilium.ingest.classification.table import extended_table, network_table

LOCAL = "https://hospital.example/codes"
SNOMED = "http://snomed.info/sct"


def condition(*codings: dict[str, str], **more: Any) -> dict[str, Any]:
    return {"resourceType": "Condition", "code": {"coding": list(codings), **more}}


RESOURCES = [
    condition({"system": SNOMED, "code": "86406008"}),
    condition({"system": SNOMED, "code": "1", "display": "something"}),
    condition({"system": SNOMED, "code": "2"}),
    condition({"system": SNOMED, "code": "2"}),
    condition({"system": "http://fhir.de/CodeSystem/bfarm/icd-10-gm", "code": "J45"}),
    condition({"system": LOCAL, "code": "X1"}, text="HIV infection"),
    {
        "resourceType": "Observation",
        "category": [
            {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/x", "code": "vital-signs"}]}
        ],
        "valueQuantity": {"value": 1, "system": "http://unitsofmeasure.org", "code": "kg"},
    },
]


def test_categories_rules_and_unknown_codes_are_counted() -> None:
    survey = Survey()
    survey.add(RESOURCES, classify([SourcedResource(None, one) for one in RESOURCES]), network_table())
    assert survey.records == len(RESOURCES)
    assert survey.classes == {"hiv": 2, "general": 5}
    assert survey.rules["hiv"] == {"code": 1, "word": 1}
    assert survey.systems == {LOCAL: 1}
    assert survey.codes == {Coded(SNOMED, "2", False): 2, Coded(LOCAL, "X1", True): 1}


def test_codes_in_the_institutions_table_are_not_counted_as_unknown() -> None:
    own = extended_table(f'{{"version": 1, "codes": {{"{LOCAL}": {{"genetics": ["X1"]}}}}}}'.encode())
    survey = Survey()
    survey.add(RESOURCES, classify([SourcedResource(None, one) for one in RESOURCES], own), own)
    assert survey.classes["genetics"] == 1
    assert not survey.systems
    assert set(survey.codes) == {Coded(SNOMED, "2", False)}
