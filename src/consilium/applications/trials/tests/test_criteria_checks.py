"""New eligibility criteria are understood or refused, and published ones stay readable."""

import json

import pytest

from consilium.applications.trials.model import criteria_checks, eligibility
from consilium.applications.trials.routes.settings import Settings, Study, Visit
from consilium.formats import terminology
from consilium.ledger.api import Refused


def criteria(**who):
    return json.dumps({"title": "A trial", "who": who}).encode()


def measurement(code, unit):
    return {"measurements": [{"code": code, "unit": unit, "from": 7}]}


@pytest.mark.parametrize(
    ("who", "expected"),
    [
        ({"age": {"from": 18.0, "below": 65.0}}, "an age of at least 18 and less than 65 years"),
        ({"diagnoses": "I20-I25"}, "I20-I25 (6 codes of icd"),
        ({"diagnoses": ["E10, E11"]}, "E10, E11 (2 codes of icd"),
        ({"diagnoses": ["ICD-10: E11.*"]}, "(a code of icd"),
        ({"diagnoses": ["http://snomed.info/sct|44054006"]}, "(a code of snomed)"),
        ({"diagnoses": ["Vitamin B12 deficiency"]}, 'the exact words "Vitamin B12 deficiency"'),
        ({"diagnoses": ["COVID-19"]}, 'the exact words "COVID-19"'),
        ({"diagnoses": ["valueset:asthma"]}, "the value set asthma"),
        ({"medicines": ["warfarin", "B01AF"]}, '"warfarin", or B01AF (a code of atc)'),
        (measurement("62238-1", "mL/min/1.73m2"), "at least 7 mL/min/"),
        (measurement("8480-6", "mmHg"), "at least 7 mm[Hg] for 8480-6"),
    ],
)
def test_a_criterion_is_described_as_it_is_read(who, expected):
    (line,) = criteria_checks.describe(criteria_checks.read_file(criteria(**who)))
    assert expected in line


@pytest.mark.parametrize(
    ("who", "reason"),
    [
        ({"diagnoses": ["J45 J46"]}, "not one code"),
        ({"diagnoses": ["Asthma (J45)"]}, "not one code"),
        ({"diagnoses": ["I25-I20"]}, "not one code"),
        ({"diagnoses": ["E11.0/E11.9"]}, "not one code"),
        ({"diagnoses": ["asthma or COPD"]}, "may be a list"),
        ({"diagnoses": ["asthma, COPD"]}, "may be a list"),
        ({"diagnoses": ["HbA1c > 7"]}, "condition"),
        ({"diagnoses": ["no cancer"]}, "condition"),
        ({"history": ["stroke in the last 6 months"]}, "condition"),
        ({"diagnoses": ["R03DC03"]}, "these records lack"),
        ({"diagnoses": [38]}, "these records lack"),
        ({"medicines": ["E11.9"]}, "these records lack"),
        ({"medicines": ["statins"]}, "drug class.*C10AA"),
        ({"diagnoses": ["icd10|diabetes"]}, "is not a code of"),
        ({"diagnoses": ["snomd|44054006"]}, "unknown code system"),
        ({"diagnoses": ["44054006 |Diabetes mellitus type 2|"]}, "not one code"),
        ({"age": {}}, "every age"),
        (measurement("HbA1c", "%"), "is a name.*4548-4"),
        (measurement("serum ferritin", "ug/L"), "is a name"),
        (measurement("4548-4", "percent of Hb"), "not a known unit"),
        (measurement("4548-4", ""), "only a score"),
    ],
)
def test_a_doubtful_value_is_refused_with_its_place_but_stays_readable(who, reason):
    with pytest.raises(Refused, match=rf"who\.{next(iter(who))}.*{reason}"):
        criteria_checks.read_file(criteria(**who))
    assert len(criteria_checks.doubts_of(eligibility.read(criteria(**who)))) == 1


def test_a_visit_schedule_names_what_it_has_twice():
    visits = (Visit("Week 4", 28, ("Pain",)), Visit("Week 4", 56, ("Weight", "Weight")))
    messages = list(Settings({"ab" * 16: Study(visits=visits)}).doubtful_values())
    assert [message.split(" has ")[1] for message in messages] == [
        "the visit 'Week 4' more than once",
        "the item 'Week 4/Weight' more than once",
    ]


@pytest.mark.parametrize(
    ("who", "reason"),
    [
        ({"diagnoses": ["COPD/emphysema"]}, "may be a list"),
        ({"medicines": ["warfarin and aspirin"]}, "may be a list"),
        ({"medicines": ["warfarin/apixaban"]}, "may be a list"),
        ({"history": ["stroke (last 6 months)"]}, "contains a condition"),
        (measurement("2160-0", "mg"), "needs a concentration"),
    ],
)
def test_a_criterion_that_would_match_nobody_refuses_only_a_new_file(who, reason):
    with pytest.raises(Refused, match=reason):
        criteria_checks.read_file(criteria(**who))
    assert eligibility.read(criteria(**who)).title == "A trial"


@pytest.mark.parametrize(
    ("read", "term"), [(criteria_checks.read_file, "name:MMSE"), (eligibility.read, "MMSE")]
)
def test_a_declared_name_and_a_published_name_match_a_result_without_a_code(read, term):
    (limits,) = read(criteria(**measurement(term, ""))).who.measurements
    result = {"resourceType": "Observation", "status": "final", "code": {"text": "MMSE"}, "valueInteger": 24}
    assert len(terminology.latest([result], limits.code, terminology.Matcher())) == 1
