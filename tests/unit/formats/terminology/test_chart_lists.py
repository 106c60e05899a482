"""The lists of major problems and banner alerts, and the search for the code of a problem or an allergen."""

import json

import pytest

from consilium.formats.terminology import Code, Concept, Tables
from consilium.formats.terminology.chart_lists import alert_of, is_major
from consilium.formats.terminology.code_search import CodeIndex, Coding
from consilium.formats.terminology.table_files import read_tables


def concept(code="", name=""):
    return Concept((Code.parse(code),) if code else (), (name,) if name else ())


def tables(**files):
    return Tables(
        table for name, text in files.items() for table in read_tables(text.encode(), name.replace("_", "-"))
    )


@pytest.mark.parametrize(
    ("code", "name", "expected"),
    [
        ("icd-10|I63.9", "", True),
        ("snomed|230690007", "", True),
        ("", "Chronic kidney disease stage 3", True),
        ("", "Prediabetes", False),
        ("", "Family history of breast cancer", False),
        ("icd-10|J06.9", "Cold", False),
    ],
)
def test_the_built_in_list_knows_major_problems_by_code_or_name(code, name, expected):
    assert is_major(concept(code, name), Tables()) is expected


def test_an_institutions_lists_replace_the_built_in_ones():
    own = tables(
        major_problems="system,code,descendants\nicd-10,M05,yes",
        banner_alerts="system,code,name,descendants\natc,N05AN,Takes lithium,yes\nicd-10,Q89.0,,no",
        drugs="system,code,name,atc\nrxnorm,197889,Lithium 300 mg,N05AN01",
    )
    assert [is_major(concept(code), own) for code in ("icd-10|M05.1", "icd-10|I63.9")] == [True, False]
    warfarin = [concept(name="Warfarin 5 mg")]
    assert alert_of(warfarin, Tables(), is_medicine=True) == "anticoagulant"
    assert alert_of(warfarin, own, is_medicine=True) == ""
    assert alert_of([concept("rxnorm|197889")], own, is_medicine=True) == "Takes lithium"
    assert alert_of([concept("icd-10|Q89.0")], own, is_medicine=False) == "Q89.0"


def test_codes_are_found_by_the_beginnings_of_words_in_the_tables_of_their_kind():
    included = {"system": "http://snomed.info/sct", "concept": [{"code": "111088007", "display": "Latex"}]}
    value_set = {"resourceType": "ValueSet", "status": "active", "compose": {"include": [included]}}
    loaded = tables(
        icd="system,code,name\nicd-10,I489,Atrial fibrillation\nicd-10,T65.8,Latex poisoning",
        scans="system,code,name\nsnomed,71651007,Atrial scan",
        allergens=json.dumps(value_set),
        drugs="system,code,name,atc\nrxnorm,197889,Lithium 300 mg,N05AN01",
    )
    problems, allergens = CodeIndex(loaded, "problem"), CodeIndex(loaded, "allergy")
    fibrillation = Coding("http://hl7.org/fhir/sid/icd-10", "I48.9", "Atrial fibrillation")
    assert (
        problems.search("fib ATR", 8)
        == problems.search("i48", 8)
        == problems.search("atrial", 8)
        == [fibrillation]
    )
    assert allergens.search("lat", 8) == [Coding("http://snomed.info/sct", "111088007", "Latex")]
    medicines = CodeIndex(loaded, "medicine")
    assert [coding.code for coding in medicines.search("lith 300", 8)] == ["197889"]
    assert medicines.search("lat", 8) == []
    assert problems.search("rial", 8) == problems.search(" ", 8) == []
