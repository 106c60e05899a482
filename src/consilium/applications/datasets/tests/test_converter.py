"""The strict reading rule for offers and requests, and diseases that are given by clinical codes."""

import json

import pytest

from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.formats.converter import convert
from consilium.applications.datasets.model import ontology
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields

OFFER = {
    "title": "Melanoma",
    "about": "Blood counts",
    "note": "Draft 3",
    "codes": ["DS", "GS", "TS", "US"],
    "DS": ["MONDO:0005105"],
    "GS": ["DE"],
    "TS": 12,
    "US": ["r-101"],
    "fields": ["age"],
    "price": "1000",
    "currency": "USD",
    "patients_share_percent": 20,
    "smallest": 5,
    "patients": "consent",
    "deliver_within_days": 14,
    "visas": [{"type": "ResearcherStatus", "value": "a", "source": "b", "by": "so", "seconds": 60}],
}
REQUEST = {
    "title": "Survival",
    "purpose": "disease",
    "disease": "MONDO:0005105",
    "topics": ["children"],
    "population": "adults",
    "country": "DE",
    "months": 6,
    "genetic": False,
    "use": "not commercial",
    "organisation": "not for profit",
    "agrees_to": ["PUB"],
    "user": "r-101",
    "institution": "North",
    "project": "p-1",
    "ethics_approval": True,
}
OBO = b"""[Term]
id: MONDO:0005012
xref: ICD10CM:C43 {source="MONDO:equivalentTo"}
xref: SCTID:93655004 {source="DOID:8923", source="MONDO:equivalentTo"}
xref: ICD10CM:C44 {source="MONDO:relatedTo"}
"""


@pytest.fixture
def converted(tmp_path):
    def read(said):
        (path := tmp_path / "file.json").write_text(json.dumps(said))
        return json.loads(json.dumps(convert(path)))

    return read


def test_the_converter_ignores_only_an_offers_note_and_a_requests_title(converted):
    assert ignored_fields(OFFER, converted) == {"note"}
    assert ignored_fields(REQUEST, converted) == {"title"}
    assert converted({"resourceType": "Contract", "purpose": "x"}) is None


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"visas": [{"type": "ResearcherStatus", "valeu": "a"}]}, "'valeu' is not one of"),
        ({"countries": ["FR"]}, "two names for one list"),
        ({"codes": ["DS", "TS", "US"]}, "GS"),
    ],
)
def test_an_offer_that_would_lose_a_restriction_is_refused(converted, changes, message):
    with pytest.raises(Refused, match=message):
        converted(OFFER | changes)


@pytest.mark.parametrize(
    "code", ["ICD10CM:C43", "http://hl7.org/fhir/sid/icd-10|c43", "urn:oid:2.16.840.1.113883.6.96|93655004"]
)
def test_a_clinical_code_maps_to_its_equivalent_disease(code):
    request = documents.request_of(REQUEST | {"disease": code}, ontology.read(OBO))
    assert request.asked.diseases == ["MONDO:0005012"]


def test_a_related_clinical_code_does_not_map_to_a_disease():
    with pytest.raises(Refused, match="give its code"):
        ontology.read(OBO).code("icd-10|C44")
