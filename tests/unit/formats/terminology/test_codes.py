import pytest

from consilium.formats.terminology import Code, Concept, Truth, match, system_name

YES, NO, UNKNOWN = Truth


@pytest.mark.parametrize(
    ("name", "spellings"),
    [
        ("loinc", ["http://loinc.org", "HTTPS://LOINC.ORG/", "urn:oid:2.16.840.1.113883.6.1", "LN"]),
        (
            "snomed",
            ["http://snomed.info/sct|20260301", "2.16.840.1.113883.6.96", "SCT", "https://dmd.nhs.uk"],
        ),
        ("gtin", ["https://www.gs1.org/gtin", "urn:oid:1.3.160", "GTIN"]),
        ("example.org/codes", ["https://example.org/Codes/", "http://www.example.org/codes"]),
    ],
)
def test_all_spellings_of_a_system_have_one_name(name, spellings):
    assert set(map(system_name, spellings)) == {name}


@pytest.mark.parametrize(
    ("found", "wanted", "expected"),
    [
        ("icd-10-cm|j45909", "ICD10|J45", YES),
        ("icd-10-cm|J45.909", "J45", YES),
        ("icd-10|J44.9", "J45", NO),
        ("icd-10|J45", "icd-10|J45.2", UNKNOWN),
        ("snomed|195967001", "icd-10|J45", UNKNOWN),
        ("atc|B01AA03", "atc|b01a", YES),
        ("rxnorm|8553321", "rxnorm|855332", NO),
        ("rxnorm|855332", "snomed|855332", UNKNOWN),
        ("ndc|0056-0172-70", "ndc|00056017270", YES),
        ("ndc|0056-0172-70", "ndc|0056-0172", YES),
        ("ndc|0056017270", "ndc|0056-0172-70", YES),
        ("ndc|0056-0172-70", "ndc|0056-0172-90", NO),
        ("gtin|300560172709", "ndc|0056-0172-70", YES),
        ("gtin|9521001123457", "gtin|09521001123457", YES),
        ("gtin|09521001123457", "gtin|09521001999991", NO),
    ],
)
def test_match_compares_codes_as_yes_no_or_unknown(found, wanted, expected):
    assert match([Code.parse(found)], [Code.parse(wanted)]) is expected


def test_matching_a_concept_without_codes_gives_unknown():
    concept = Concept.of({"text": "Asthma", "coding": [{"display": "asthma"}, 7]}, None)
    assert concept == Concept((), ("Asthma", "asthma"))
    assert match(concept.codes, [Code.parse("icd-10|J45")]) is UNKNOWN


def test_an_unknown_truth_value_is_neither_true_nor_false():
    assert (UNKNOWN & NO, UNKNOWN & YES, UNKNOWN | YES, UNKNOWN | NO) == (NO, UNKNOWN, YES, UNKNOWN)
    assert (~UNKNOWN, ~YES, Truth.any([]), Truth.all([])) == (UNKNOWN, NO, NO, YES)
    with pytest.raises(TypeError):
        bool(UNKNOWN)
