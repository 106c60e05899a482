import json

import pytest

from consilium.formats import csv_writer, strict
from consilium.formats.terminology import Code, Drug, Tables, Truth
from consilium.formats.terminology.table_files import read_tables
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields

ICD = "http://hl7.org/fhir/sid/icd-10-cm"
SCT = "http://snomed.info/sct"
SUBTREE = {"system": ICD, "filter": [{"property": "concept", "op": "is-a", "value": "J45"}]}
VALUE_SET = {
    "resourceType": "ValueSet",
    "url": "https://example.org/ValueSet/asthma",
    "name": "Asthma",
    "status": "active",
    "publisher": "Example",
    "compose": {
        "include": [{"system": SCT, "concept": [{"code": "195967001", "display": "Asthma"}]}, SUBTREE],
        "exclude": [{"system": ICD, "concept": [{"code": "J45.990"}]}],
    },
}
DRUGS = b"""System;Code;Name;Ingredients;Strength;Form;ATC;DEA schedule;Shelf
RxNorm;1049621;Oxycodone 5 mg;"oxycodone; rxnorm|7804";5 mg;tablet;n02aa05;C-II;3
NDC;0056-0172;Warfarin 5 mg;warfarin;5 mg;tablet;B01AA03;none;4
"""


def read(document):
    return read_tables(json.dumps(document).encode(), "set.json")


def codes(*texts):
    return [Code.parse(text) for text in texts]


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("urn:oid:2.16.840.1.113883.6.96|195967001", Truth.YES),
        ("ICD10|j4520", Truth.YES),
        ("ICD10|J45.990", Truth.NO),
        ("ICD10|J44.9", Truth.NO),
        ("icpc-2|R96", Truth.UNKNOWN),
    ],
)
def test_a_composed_value_set_is_read(code, expected):
    tables = Tables(read(VALUE_SET))
    assert tables.value_set("asthma") is tables.value_set(f"{VALUE_SET['url']}|2026")
    assert tables.value_set("asthma").contains(codes(code)) is expected


def test_a_value_set_expansion_is_used_instead_of_filters_that_need_a_terminology_server():
    children = [{"system": SCT, "code": "233678006"}]
    contains = [{"system": SCT, "code": "195967001", "abstract": True, "contains": children}]
    compose = {"include": [{**SUBTREE, "system": SCT}]}
    with strict.collect() as notes:
        (found,) = read({**VALUE_SET, "compose": compose, "expansion": {"total": 2, "contains": contains}})
    assert (found.codes, notes.lines) == (((SCT, "233678006"),), [])


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"compose": {"include": [{**SUBTREE, "system": SCT}]}}, r"include\[0\].filter\[0\].*\$expand"),
        ({"compose": {"include": [{"system": SCT}]}}, r"\$expand"),
        ({"compose": {"include": [{**SUBTREE, "valueSet": ["urn:other"]}]}}, r"\$expand"),
        ({"compose": {"include": [SUBTREE], "exclude": [SUBTREE]}}, r"\$expand"),
        ({"compose": {"include": [{"concept": [{"code": "1"}]}]}}, "system: the element is missing"),
        ({"compose": {}}, "no codes"),
        ({"expansion": {"total": 9, "contains": [{"system": SCT, "code": "1"}]}}, "one page"),
        ({"modifierExtension": [{"url": "urn:negated"}]}, "modifier extension"),
    ],
)
def test_a_value_set_that_cannot_be_read_completely_is_rejected(changes, message):
    with pytest.raises(Refused, match=f"set.json.*{message}"):
        read({**VALUE_SET, **changes})


def test_every_meaningful_field_of_a_value_set_is_read():
    assert ignored_fields(VALUE_SET, read) == {"publisher"}


def test_a_drug_table_is_read():
    with strict.collect() as notes:
        tables = Tables(read_tables(DRUGS, "formulary.csv"))
    assert notes.lines == ["Not read: column Shelf"]
    assert tables.drug(codes("2.16.840.1.113883.6.88|1049621")) == Drug(
        "RxNorm",
        "1049621",
        "Oxycodone 5 mg",
        ("oxycodone", "rxnorm|7804"),
        "5 mg",
        "tablet",
        ("N02AA05",),
        "II",
    )
    assert tables.drug_codes(codes("rxnorm|1049621"))[1:] == tuple(codes("atc|N02AA05", "rxnorm|7804"))
    for package in ("ndc|00056017270", "ndc|0056-0172-70", "gtin|300560172709"):
        assert tables.drug(codes(package)).schedule == "none"
    assert tables.drug(codes("snomed|1049621")) is None


def test_a_newer_table_does_not_hide_the_fields_that_it_lacks():
    newer = read_tables(b"rxcui,form\n1049621,capsule\n", "forms.csv")
    drug = Tables([*read_tables(DRUGS, "formulary.csv"), *newer]).drug(codes("rxnorm|1049621"))
    assert (drug.form, drug.schedule) == ("capsule", "II")


def test_every_column_of_a_drug_table_is_read():
    row = {"system": "rxnorm", "code": "855332", "name": "Warfarin", "ingredients": "warfarin"}
    row |= {"strength": "5 mg", "form": "tablet", "atc": "B01AA03", "schedule": "none", "shelf": "4"}

    def read_rows(rows):
        return read_tables(csv_writer.write([list(rows[0]), list(rows[0].values())]), "drugs.csv")

    assert ignored_fields([row], read_rows) == set()


def test_a_value_set_is_read_from_csv():
    (found,) = read_tables(b"code,descendants\nJ45,yes\nJ46,\n", "asthma.csv", system="icd-10")
    assert (found.name, found.codes, found.subtrees) == ("asthma", (("icd-10", "J46"),), (("icd-10", "J45"),))


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        (b"name,schedule\nOxycodone,II\n", "no column `code`"),
        (b"code,schedule\n1049621,II\n", "line 2: the code has no system"),
        (b"rxcui,schedule\n", "no rows"),
        (b"rxcui,schedule\n,II\n", "line 2: the code is missing"),
        (b"rxcui,schedule\n1,II\n1,III\n", "line 3: this row contradicts line 2"),
        (b"rxcui,atc\n1,opioid\n", "line 2: 'OPIOID' is not an ATC code"),
        (b"gtin,form\n9.521E+12,tablet\n", "line 2: a spreadsheet has rounded"),
        (b"system,code\nicd10,J40-J47\n", "line 2: a range"),
        (b"system,code,descendants\nsct,195967001,yes\n", "line 2: the form"),
    ],
)
def test_a_bad_table_is_refused_with_its_line(raw, message):
    with pytest.raises(Refused, match=f"table.csv: .*{message}"):
        read_tables(raw, "table.csv")
