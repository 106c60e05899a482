"""Eligibility is yes, no or unknown, and only a yes leads to an invitation by default."""

import json

import pytest

from consilium.applications.trials import client
from consilium.applications.trials.client import recruiting
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.formats import readers
from consilium.applications.trials.model import eligibility, screening
from consilium.applications.trials.tests.client_fixtures import begun
from consilium.applications.trials.tests.recruiting_fixtures import TODAY, chart, patient, raw
from consilium.formats import strict
from consilium.formats.terminology import Drug, DrugTable, Matcher, Tables, Truth, ValueSet
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network
from consilium.testkit.mutations import ignored_fields

YES, NO, UNKNOWN = Truth
MONTELUKAST = [
    {
        "resourceType": "MedicationStatement",
        "status": "active",
        "medicationReference": {"reference": "Medication/7"},
    },
    {"resourceType": "Medication", "id": "7", "code": {"coding": [{"system": "RxNorm", "code": "200224"}]}},
]
DRUGS = Tables([DrugTable("drugs", (Drug("rxnorm", "200224", atc=("R03DC03",)),))])
STOPPED = [{**MONTELUKAST[0], "status": "stopped"}, MONTELUKAST[1]]
HBA1C = {"measurements": {"code": "4548-4", "from": 7, "below": 10, "unit": "%"}}


def hba1c(value, unit, **more):
    code = {"coding": [{"system": "http://loinc.org", "code": "4548-4"}]}
    return [
        {"resourceType": "Observation", "code": code, "valueQuantity": {"value": value, "unit": unit, **more}}
    ]


@pytest.mark.parametrize(
    ("changes", "resources", "tables", "expected"),
    [
        ({"not": {"medicines": 200224}}, chart() + MONTELUKAST, None, (NO, [])),
        ({}, chart() + MONTELUKAST, None, (UNKNOWN, ["not.medicines"])),
        ({}, chart() + MONTELUKAST, DRUGS, (NO, [])),
        ({}, chart() + STOPPED, DRUGS, (YES, [])),
        ({"not": {"history": "R03DC"}}, chart() + STOPPED, DRUGS, (NO, [])),
        ({"not": {"history": "C34"}}, chart() + MONTELUKAST, None, (YES, [])),
        ({"not": {"medicines": 88249}}, chart() + MONTELUKAST, None, (UNKNOWN, ["not.medicines"])),
        ({"not": {"diagnoses": "F32"}}, chart() + chart(code="F32.1"), None, (NO, [])),
        ({}, chart(gender="male") + MONTELUKAST, None, (NO, [])),
        ({}, chart(gender="unknown", born=""), None, (UNKNOWN, ["who.sex", "who.age"])),
        ({}, chart(born="1984"), None, (YES, [])),
        ({}, chart(born="2008"), None, (UNKNOWN, ["who.age"])),
        ({"who": HBA1C}, hba1c(64, "mmol/mol"), None, (YES, [])),
        (
            {"who": {"measurements": {"code": "4548-4", "from": 7, "unit": ""}}},
            hba1c(8, "{score}"),
            None,
            (YES, []),
        ),
        ({"who": HBA1C}, hba1c(6.5, "%"), None, (NO, [])),
        ({"who": HBA1C}, hba1c(14, "%", comparator=">"), None, (NO, [])),
        ({"who": HBA1C}, hba1c(8, ""), None, (UNKNOWN, ["who.measurements[4548-4]"])),
        ({"not": HBA1C}, chart(), None, (UNKNOWN, ["not.measurements[4548-4]"])),
    ],
)
def test_screening_returns_the_result_and_the_unevaluated_criteria(changes, resources, tables, expected):
    with strict.collect():
        assert (
            screening.screen(eligibility.read(raw(**changes)), resources, TODAY, Matcher(tables)) == expected
        )


@pytest.mark.parametrize(
    ("key", "term", "expected"),
    [
        *(
            ("diagnoses", term, UNKNOWN)
            for term in ("B20", "F32.1", "F00-F99", "Z33", "K29", "HIV", "pregnancy")
        ),
        *(("medicines", term, UNKNOWN) for term in ("N06A", "J05", "sertraline", "valueset:mood")),
        ("history", "F10", UNKNOWN),
        *(("diagnoses", term, NO) for term in ("C00-C97", "J05", "K29.5", "E11", "gout")),
        *(("medicines", term, NO) for term in ("B01", "warfarin", "11289")),
    ],
)
def test_an_exclusion_based_on_sensitive_records_evaluates_to_unknown(key, term, expected):
    criteria = eligibility.read(raw(**{"not": {key: term}}))
    matcher = Matcher(Tables([ValueSet("mood", codes=(("atc", "N05AN01"),))]))
    with strict.collect() as notes:
        screening.report_gaps(criteria, matcher)
        found = screening.screen(criteria, chart(), TODAY, matcher)
    assert found == ((UNKNOWN, [f"not.{key}"]) if expected is UNKNOWN else (YES, []))
    assert any(f"{term} covers sensitive records" in line for line in notes.lines) is (expected is UNKNOWN)


def test_a_drug_table_shows_that_a_product_or_an_ingredient_is_sensitive():
    sertraline = Drug("rxnorm", "312938", ingredients=("rxnorm|36437",), atc=("N06AB06",))
    matcher = Matcher(Tables([DrugTable("drugs", (sertraline,))]))
    for code in ("312938", "36437"):
        criteria = eligibility.read(raw(**{"not": {"medicines": code}}))
        assert screening.screen(criteria, chart(), TODAY, matcher) == (UNKNOWN, ["not.medicines"])


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (raw()[:-1] + b', "not": {}}', "not"),
        (raw(NOT={}), "'not' appears twice"),
        (raw(who={"diagnoses": [" "]}), "diagnoses"),
        (raw(who={"measurements": {"code": "4548-4", "from": 7}}), "unit"),
        (raw(who={"measurements": {"code": "4548-4", "unit": "%"}}), "needs `from`, `below` or both"),
        (b"%PDF-1.7", "PDF"),
    ],
)
def test_criteria_that_would_lose_a_condition_are_refused(content, message):
    with pytest.raises(Refused, match=message):
        eligibility.read(content)


def test_every_field_of_the_criteria_is_used(tmp_path):
    def converted(said):
        (path := tmp_path / "call.json").write_text(json.dumps(said))
        return readers.convert(path)

    document = json.loads(raw(about="12 weeks", **{"not": {"history": ["C34"], **HBA1C}}))
    assert ignored_fields(document, converted) == set()
    assert converted({"title": "Not criteria"}) is None


@pytest.mark.integration
async def test_a_patient_of_unknown_eligibility_is_reported_and_invited_only_on_request(tmp_path):
    async with network() as care:
        care.share_writes()
        trial = await begun(care)
        call = await recruiting.publish(care.north, trial, raw())
        ann = await patient(care, care.north, chart() + MONTELUKAST)
        people, screened = [ann.identity], []
        async with SiteLog(tmp_path / "north.book") as book:
            assert await client.invite(care.north, call, people, book, report=screened.append) == 0
            assert screened[0].unknown == {ann.identity: ["not.medicines"]}
            assert (
                await client.invite(care.north, call, people, book, tables=DRUGS, include_unknown=True) == 0
            )
            assert await client.invite(care.north, call, people, book, include_unknown=True) == 1
        call = await recruiting.publish(care.north, trial, raw(who={"diagnoses": "valueset:asthma"}))
        assert await code_of(client.count(care.north, call, people)) == "trials.bad_criteria"
