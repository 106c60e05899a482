"""Allergies, orders, medications, vaccinations, appointments and other messages keep their meaning."""

from __future__ import annotations

import pytest

from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import admission, message, result, segment

WARFARIN = "855332^Warfarin 5 MG Oral Tablet^RXNORM"


def code(concept: dict | None) -> str | None:
    return concept and concept["coding"][0]["code"]


@pytest.mark.parametrize(
    ("fields", "clinical", "verification"),
    [
        ({6: "A"}, "active", None),
        ({6: "U", 17: "C"}, "active", "confirmed"),
        ({6: "U", 17: "S"}, "active", "unconfirmed"),
        ({6: "U", 17: "I"}, "inactive", "confirmed"),
        ({6: "U", 17: "E"}, None, "entered-in-error"),
        ({6: "D"}, None, "entered-in-error"),
    ],
)
def test_an_allergy_update_is_converted(fields, clinical, verification):
    iam = segment(
        "IAM", {1: "1", 2: "DA", 3: "7980^Penicillin G^RXNORM", 4: "SV", 5: "Anaphylaxis", 7: "A1", **fields}
    )
    found = Converted(message("ADT^A60", iam, "IAR|^Hives|MI"))
    allergy = found.one("AllergyIntolerance")
    assert (code(allergy.get("clinicalStatus")), code(allergy.get("verificationStatus"))) == (
        clinical,
        verification,
    )
    assert (allergy["criticality"], allergy["category"]) == ("high", ["medication"])
    reactions = [(one["manifestation"][0]["text"], one["severity"]) for one in allergy["reaction"]]
    assert reactions == [("Anaphylaxis", "severe"), ("Hives", "mild")]
    assert found.for_review == {}


def test_a_miscellaneous_allergy_is_not_a_drug_allergy_and_keeps_its_severity():
    allergy = Converted(message("ADT^A08", "AL1|1|MA|^Latex|MO")).one("AllergyIntolerance")
    assert ("category" in allergy, allergy["reaction"][0]["severity"]) == (False, "moderate")


def test_each_application_has_its_own_allergy_list():
    kitchen = message("ADT^A08", "AL1|1|FA|256349002^Peanut^SCT", number=2).replace("|LAB|", "|DIET|")
    found = Converted(admission("A01") + kitchen)
    assert [one["code"]["text"] for one in found.all("AllergyIntolerance")] == ["Penicillin G", "Peanut"]


@pytest.mark.parametrize(
    ("event", "status"),
    [("A01", "in-progress"), ("A05", "planned"), ("A16", "in-progress"), ("A21", "onleave")],
)
def test_a_visits_status_is_mapped_to_the_encounter_status(event, status):
    assert Converted(admission(event)).one("Encounter")["status"] == status


@pytest.mark.parametrize(
    ("control", "status", "service", "medication"),
    [
        ("NW", "", "active", "active"),
        ("SC", "CM", "completed", "completed"),
        ("CA", "SC", "revoked", "cancelled"),
        ("DC", "", "revoked", "stopped"),
        ("HD", "", "on-hold", "on-hold"),
        ("XO", "", "unknown", "unknown"),
    ],
)
def test_an_orders_status_is_mapped_to_the_request_status(control, status, service, medication):
    orc = segment("ORC", {1: control, 2: "P1", 5: status})
    assert (
        Converted(message("ORM^O01", orc, "OBR|1|||24725-4^CT head^LN")).one("ServiceRequest")["status"]
        == service
    )
    assert (
        Converted(message("OMP^O09", orc, f"RXO|{WARFARIN}")).one("MedicationRequest")["status"] == medication
    )


def test_a_change_that_names_no_medication_goes_to_review():
    assert Converted(message("RDE^O11", "ORC|XO|P1")).for_review == {"ORC[1]": "ORC|XO|P1"}
    assert Converted(message("RDE^O11", "ORC|DC")).for_review == {"ORC[1]": "ORC|DC"}
    assert Converted(message("RDE^O11", "ORC|DC|P1")).for_review == {}
    assert Converted(message("RDE^O11", "ORC|DC|P1", "NTE|1||Rash")).for_review["NTE[1]"] == "NTE|1||Rash"


def test_a_medication_order_is_converted():
    rxe = segment(
        "RXE", {2: WARFARIN, 3: "2,5", 4: "5", 5: "mg", 7: "^With food", 10: "30", 11: "TAB", 12: "2"}
    )
    tq1 = segment("TQ1", {1: "1", 2: "1", 3: "Q12H", 6: "5^d", 9: "PRN", 10: "if INR is below 2"})
    found = Converted(
        message("RDE^O11", "ORC|NW|P1", "RXO|11289^Warfarin^RXNORM", rxe, tq1, "RXR|PO^Oral^HL70162")
    )
    order = found.one("MedicationRequest")
    (dosage,) = order["dosageInstruction"]
    assert dosage["doseAndRate"] == [
        {"doseRange": {"low": {"value": 2.5, "unit": "mg"}, "high": {"value": 5, "unit": "mg"}}}
    ]
    repeat = dosage["timing"]["repeat"]
    assert (repeat["frequency"], repeat["period"], repeat["periodUnit"]) == (1, 12, "h")
    assert (repeat["boundsDuration"]["value"], repeat["boundsDuration"]["code"]) == (5, "d")
    assert (dosage["text"], dosage["asNeededCodeableConcept"]["text"], code(dosage["route"])) == (
        "With food",
        "if INR is below 2",
        "PO",
    )
    assert order["dispenseRequest"] == {"numberOfRepeatsAllowed": 2, "quantity": {"value": 30, "unit": "TAB"}}
    assert code(order["contained"][0]["medicationCodeableConcept"]) == "11289"
    assert found.for_review == {}


@pytest.mark.parametrize(
    ("dose", "timing", "expected", "held"),
    [
        ("", "1^BID", None, []),
        ("UNK", "^BID", None, ["RXE[1]-3"]),
        ("1,000", "^BID", None, ["RXE[1]-3"]),
        ("", "2&TAB^BID", {"value": 2, "unit": "TAB"}, []),
        ("5", "2^BID", {"value": 10, "unit": "mg"}, []),
        ("10", "2^BID", None, ["RXE[1]-1"]),
        ("10", "2&TAB^BID", {"value": 10, "unit": "mg"}, []),
    ],
)
def test_a_dose_is_never_guessed(dose, timing, expected, held):
    found = Converted(message("RDE^O11", "ORC|NW|P1", f"RXE|{timing}|{WARFARIN}|{dose}||mg"))
    (dosage,) = found.one("MedicationRequest")["dosageInstruction"]
    assert dosage.get("doseAndRate") == (expected and [{"doseQuantity": expected}])
    assert [*found.for_review] == held


def test_a_dispense_does_not_repeat_its_order():
    found = Converted(
        message("RDS^O13", "ORC|RE|P1", f"RXE||{WARFARIN}|5||mg", f"RXD|1|{WARFARIN}|20260310|30|TAB")
    )
    dispense = found.one("MedicationDispense")
    assert (dispense["status"], dispense["quantity"]) == ("completed", {"value": 30, "unit": "TAB"})
    assert dispense["contained"][0]["resourceType"] == "MedicationRequest"
    assert found.all("MedicationRequest") == []


def test_administrations_are_not_vaccinations():
    given, refused, unsaid = (
        segment("RXA", {1: "0", 3: f"20260310{hour}00", 5: WARFARIN, 6: "5", 7: "mg", 20: status})
        for hour, status in (("08", "CP"), ("12", "RE"), ("18", ""))
    )
    found = Converted(message("RAS^O17", "ORC|RE|P1", given, refused, unsaid, "RXR|PO"))
    doses = [(one["status"], code(one["dosage"]["route"])) for one in found.all("MedicationAdministration")]
    assert doses == [("completed", "PO"), ("not-done", "PO"), ("unknown", "PO")]
    assert found.all("Immunization") == []


def test_a_reported_vaccination_with_an_unknown_amount_is_converted():
    rxa = segment(
        "RXA",
        {1: "0", 3: "20211015", 5: "03^MMR^CVX", 6: "999", 9: "01^Historical^NIP001", 17: "MSD^Merck^MVX"},
    )
    found = Converted(message("VXU^V04", "ORC|RE||9999", rxa, "OBX|1|CE|31044-1^Reaction^LN||^Fever||||||F"))
    vaccination = found.one("Immunization")
    assert ("doseQuantity" in vaccination, vaccination["primarySource"]) == (False, False)
    assert vaccination["manufacturer"] == {"display": "Merck"}
    assert found.at(found.one("Observation")["partOf"][0]) == vaccination


@pytest.mark.parametrize(("event", "status"), [("S12", "booked"), ("S15", "cancelled"), ("S26", "noshow")])
def test_an_appointment_is_converted(event, status):
    header, pid, _ = message(f"SIU^{event}").split("\r")
    sch = segment("SCH", {1: "P1", 2: "F1", 7: "^Follow-up", 9: "30", 10: "min", 11: "^^^202603100900"})
    found = Converted("\r".join((header, sch, pid, "RGS|1", "AIP|1||7^Lee^Kim", "NTE|1||Fasting", "")))
    booking = found.one("Appointment")
    assert (booking["status"], booking["comment"]) == (status, "Fasting")
    assert (booking["start"], booking["end"]) == ("2026-03-10T09:00:00+02:00", "2026-03-10T09:30:00+02:00")
    assert found.at(booking["participant"][0]["actor"]) == found.one("Patient")
    assert booking["participant"][1]["actor"]["display"] == "Kim Lee"


def test_an_unsupported_message_type_is_stored_and_listed_as_unconverted():
    text = message("BPS^O29", "BPO|1|E0382^Red cells")
    found = Converted(text)
    assert found.originals == [text.encode()]
    assert found.for_review == {"BPO[1]": "BPO|1|E0382^Red cells", "MSH[1]-9": "BPS^O29"}


def test_administrative_content_is_listed_but_needs_no_review():
    found = Converted(admission("A01", "IN1|1|PLAN", "GT1|1||Miller^Bo", "ZPI|1|x") + result())
    assert {"IN1|1|PLAN", "GT1|1||Miller^Bo", "ZPI|1|x"} <= {one.value for one in found.unconverted}
    assert found.for_review == {}
