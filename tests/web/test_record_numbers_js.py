"""The banner shows the reader's own record number first, and names the institution of every other."""

import pytest

from tests.web.clinical_charts import build, chart

RIVERSIDE = "https://riverside.example/mrn"
ST_ANNA = "https://st-anna.example/mrn"


def number(system, value, code="MR", **elements):
    return {"type": {"coding": [{"code": code}]}, "system": system, "value": value, **elements}


def patient(source, recorded_ms, *identifiers):
    resource = {"resourceType": "Patient", "identifier": list(identifiers)}
    return {"resource": resource, "source": source, "recordedMs": recorded_ms}


OWN, OTHER = number(RIVERSIDE, "4100201"), number(ST_ANNA, "772041")
CASES = {
    "another hospital writes later": (
        [patient("riverside", 1, OWN), patient("st-anna", 2, OTHER)],
        [],
        [("4100201", "riverside", ""), ("772041", "st-anna", "")],
    ),
    "two hospitals use the same digits": (
        [patient("st-anna", 1, number(ST_ANNA, "7")), patient("riverside", 2, number(RIVERSIDE, "7"))],
        [],
        [("7", "riverside", ""), ("7", "st-anna", "")],
    ),
    "we also store the other hospital's number": (
        [patient("riverside", 1, OTHER, OWN), patient("st-anna", 2, OTHER)],
        [],
        [("4100201", "riverside", "riverside.example"), ("772041", "st-anna", "")],
    ),
    "the other hospital also stores ours": (
        [patient("riverside", 3, OWN), patient("st-anna", 2, OWN, OTHER)],
        [],
        [("4100201", "riverside", ""), ("772041", "st-anna", "st-anna.example")],
    ),
    "our settings show that a stored number is not ours": (
        [patient("riverside", 1, OTHER, OWN)],
        ["HTTP://riverside.example/mrn/"],
        [("4100201", "riverside", ""), ("772041", "", "st-anna.example")],
    ),
    "the number names its assigner": (
        [patient("riverside", 1, OTHER | {"assigner": {"display": "St. Anna"}})],
        [RIVERSIDE],
        [("772041", "", "St. Anna")],
    ),
    "a passport and a retired number come first in the resource": (
        [
            patient(
                "riverside", 1, number("urn:passport", "P1", "PPN"), number(RIVERSIDE, "9", use="old"), OWN
            )
        ],
        [],
        [("4100201", "riverside", ""), ("9", "riverside", ""), ("P1", "", "")],
    ),
}


@pytest.mark.parametrize(("patients", "systems", "expected"), CASES.values(), ids=CASES)
def test_each_number_names_its_institution_and_ours_is_first(run_node, patients, systems, expected):
    reader = {"id": "riverside", "recordNumberSystems": systems}
    identifiers = build(run_node, chart(*patients, institution=reader))[0]["banner"]["identifiers"]
    assert [(shown["value"], shown["source"], shown["issuer"]) for shown in identifiers] == expected
