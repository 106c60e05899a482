"""Messages that bend the standard in common ways keep their meaning."""

from __future__ import annotations

import base64

import pytest

from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import letter, message, segment


def test_a_vaccine_amount_of_999_is_treated_as_unknown_even_with_a_unit():
    found = Converted(message("VXU^V04", "RXA|0|1|20200201||08^HepB^CVX|999|mL"))
    assert "doseQuantity" not in found.one("Immunization")


def test_a_deleted_vaccination_that_still_has_the_status_complete_needs_no_review():
    found = Converted(
        message("VXU^V04", segment("RXA", {3: "20200201", 5: "08^HepB^CVX", 20: "CP", 21: "D"}))
    )
    assert not found.for_review


def test_a_medication_with_a_refusal_reason_was_not_given():
    rxa = segment("RXA", {3: "202603102000", 5: "1^Morphine", 6: "2", 7: "mg", 18: "^Patient refused"})
    assert (
        Converted(message("RAS^O17", "ORC|RE|P1", rxa)).one("MedicationAdministration")["status"]
        == "not-done"
    )


def test_an_order_that_the_sender_cannot_find_is_not_active():
    found = Converted(message("RDE^O11", "ORC|NW|P1|||ER", "RXE||1^Insulin|10||U"))
    assert (found.one("MedicationRequest")["status"], found.for_review) == ("unknown", {"ORC[1]-5": "ER"})


@pytest.mark.parametrize(
    ("segments", "expected"),
    [
        (["RXE||1^Aspirin|1||mg", "RXE||2^Ramipril|2||mg", "RXR|PO"], ["Aspirin", "Ramipril"]),
        (["RXO||||||^Paracetamol 1 g every 6 hours"], ["Paracetamol 1 g every 6 hours"]),
    ],
)
def test_every_ordered_medication_is_converted(segments, expected):
    found = Converted(message("RDE^O11", "ORC|NW|P1", *segments))
    assert [one["medicationCodeableConcept"]["text"] for one in found.all("MedicationRequest")] == expected
    assert not found.for_review


def test_the_sections_of_a_document_keep_their_names():
    found = Converted(
        letter("OBX|1|ST|A^Allergies||None", "OBX|2|ST|S^Smoker||No", "OBX|3|ST|S^Smoker||Never")
    )
    data = found.one("DocumentReference")["content"][0]["attachment"]["data"]
    assert base64.b64decode(data) == b"Allergies:\nNone\nSmoker:\nNo\nNever"


def test_a_comment_in_the_wrong_field_is_kept():
    found = Converted(message("ORU^R01", "OBR|1||F1|x", "OBX|1|NM|x||1", "NTE||Sample was clotted."))
    assert found.one("Observation")["note"] == [{"text": "Sample was clotted."}]


def test_a_report_with_the_result_status_d_needs_review():
    obr = segment("OBR", {3: "F1", 4: "x", 25: "D"})
    assert Converted(message("ORU^R01", obr, "OBX|1|NM|x||1||||||F")).for_review == {"OBR[1]-25": "D"}


@pytest.mark.parametrize(("name", "needs_review"), [("Salmonella", False), (">100000", True)])
def test_the_unit_of_a_coded_result_needs_review_only_beside_a_number(name, needs_review):
    found = Converted(message("ORU^R01", "OBR|1||F1|x", f"OBX|1|CE|x||27268008^{name}|CFU/mL"))
    assert bool(found.for_review) == needs_review
