"""What the readers take from FHIR and NCPDP SCRIPT files, and what they report or refuse."""

from __future__ import annotations

import json
from decimal import Decimal

import pytest

from consilium.applications.prescription.formats import converter, orders
from consilium.applications.prescription.tests.fhir_fixtures import bundle, dispense, raw, request, supply
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields
from tests.conftest import test_data as test_data

KBV = "https://fhir.kbv.de/StructureDefinition/KBV_EX_ERP_Medication_"
MEDICATION = {
    "resourceType": "Medication",
    "id": "m",
    "form": {"text": "tablets"},
    "amount": {
        "numerator": {"extension": [{"url": f"{KBV}PackagingSize", "valueString": "50"}], "unit": "St"}
    },
    "ingredient": [
        {
            "itemCodeableConcept": {"text": "Enalapril"},
            "strength": {"numerator": {"value": 2.5, "unit": "mg"}, "denominator": {"value": 1}},
        }
    ],
}
BY_INGREDIENT = request(medicationCodeableConcept=None, medicationReference={"reference": "Medication/m"})
NEW_RX = {
    "Header": {"MessageID": "m1", "PrescriberOrderNumber": "77"},
    "Body": {
        "NewRx": {
            "Patient": {
                "HumanPatient": {
                    "Name": {"LastName": "Sample", "FirstName": "Bo"},
                    "DateOfBirth": {"Date": "1980-02-03"},
                }
            },
            "MedicationPrescribed": {
                "DrugDescription": "Oxycodone 5 MG Oral Tablet",
                "DrugCoded": {
                    "DrugDBCode": {"Code": "9", "Qualifier": "SCD"},
                    "DEASchedule": {"Code": "C48675"},
                },
                "Quantity": {"Value": "14", "QuantityUnitOfMeasure": {"Code": "C48542"}},
                "DaysSupply": "7",
                "WrittenDate": {"Date": "2026-03-02"},
                "Substitutions": "1",
                "NumberOfRefills": "0",
                "Sig": {"SigText": "One twice a day"},
                "OtherMedicationDate": {
                    "OtherMedicationDate": {"Date": "2026-03-09"},
                    "OtherMedicationDateQualifier": "EffectiveDate",
                },
            },
        }
    },
}


def script(message):
    def elements(value):
        if isinstance(value, str):
            return value
        return "".join(f"<{name}>{elements(one)}</{name}>" for name, one in value.items())

    return f'<Message TransactionDomain="SCRIPT">{elements(message)}</Message>'.encode()


@pytest.fixture
def read(tmp_path):
    def read(content):
        (tmp_path / "file").write_bytes(content if isinstance(content, bytes) else raw(content))
        return converter.convert(tmp_path / "file")

    return read


def test_published_sample_prescriptions_convert_to_their_expected_values(test_data):
    folder = test_data / "formats" / "prescriptions"
    expected = json.loads((folder / "expected.json").read_text())["files"]
    assert len(expected) == len([*folder.glob("*/*.xml"), *folder.glob("*/*.json")])
    for name, facts in expected.items():
        found = converter.convert(folder / name)["prescriptions"]
        given = facts["patient"]["given"]
        patient = " ".join([*([given] if isinstance(given, str) else given), facts["patient"]["family"]])
        assert {(one["patient"]["name"], one["patient"]["born"]) for one in found} == {
            (patient, facts["patient"]["born"])
        }
        (check_british if name.startswith("nhs/") else check_german)(found, facts)


def check_british(found, facts):
    for one, item in zip(found, facts["items"], strict=True):
        assert (one["group"], one["written"], one["country"]) == (facts["id"], facts["signed"][:10], "GB")
        assert (one["medication"], one["codes"]) == (item["name"], [f"http://snomed.info/sct|{item['code']}"])
        assert (Decimal(one["quantity"]), one["unit"].lower()) == (item["quantity"], item["unit"].lower())
        assert all(
            text in one["directions"] for text in (*item["dosage"], *item.get("patient_instruction", ()))
        )


def check_german(found, facts):
    (one,) = found
    assert one["identifiers"][0].endswith(f"|{facts['id']}")
    assert (one["written"], one["quantity"], one["unit"]) == (facts["written"], facts["packs"], "package")
    parts = [facts["form"], facts.get("name", ""), facts["pack"].get("norm", "")]
    parts += [f"{facts['pack']['size']} {facts['pack']['unit']}"] if "size" in facts["pack"] else []
    for item in facts["ingredients"]:
        amount = item.get("amount_as_text") or f"{Decimal(item['strength']).normalize():f} {item['unit']}"
        parts.append(f"{item['name']} {amount}")
    assert [part for part in parts if part not in one["medication"]] == []
    assert all(facts.get(name, "") in one["directions"] for name in ("dosage", "patient_instruction"))
    assert one["notes"] == ([facts["note"]] if "note" in facts else [])


def test_an_ingredient_prescription_has_its_strength_form_and_pack(read):
    (one,) = read(bundle(BY_INGREDIENT, MEDICATION))["prescriptions"]
    assert one["medication"] == "Enalapril 2.5 mg, tablets; 50 St"


@pytest.mark.parametrize(
    ("signature", "written", "source"),
    [([{"when": "2026-03-05T10:00:00Z"}], "2026-03-05", "signature[0].when"), ([], "2019-01-01", "recorded")],
)
def test_the_date_of_writing_comes_from_the_provenance_of_the_request(read, signature, written, source):
    undated = request(authoredOn=None, dispenseRequest={"quantity": {"value": 1}})
    provenance = {
        "resourceType": "Provenance",
        "id": "p",
        "recorded": "2019-01-01T10:00:00Z",
        "signature": signature,
    }
    with strict.collect() as notes:
        found = read(bundle(undated, {**provenance, "target": [{"reference": "MedicationRequest/rx1"}]}))
    assert found["prescriptions"][0]["written"] == written
    assert notes.lines[0].endswith(f"Provenance.{source}.")
    with pytest.raises(Refused, match="date of the prescription is missing"):
        read(bundle(undated, {**provenance, "target": [{"reference": "Patient/p"}]}))
    if signature:
        message = bundle({"resourceType": "MessageHeader", "id": "h"}, undated, provenance, kind="message")
        assert read(message)["prescriptions"][0]["written"] == written


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (request(dispenseRequest={"quantity": {"value": 5, "comparator": "<"}}), "quantity.comparator"),
        (request(dispenseRequest=supply(dispenseInterval={"value": 4})), "is not a unit of time"),
        (bundle(BY_INGREDIENT, {**MEDICATION, "status": "entered-in-error"}), "Medication.status"),
        (bundle(BY_INGREDIENT, {**MEDICATION, "modifierExtension": [{"url": "urn:x"}]}), "modifierExtension"),
        (dispense(modifierExtension=[{"url": "urn:x"}]), "MedicationDispense.modifierExtension"),
        (
            bundle(
                request(subject={"reference": "Patient/p"}),
                {"resourceType": "Patient", "id": "p", "deceasedBoolean": True},
            ),
            "deceased",
        ),
        (script({"Body": {"CancelRx": ""}}), "NCPDP SCRIPT message has CancelRx"),
        (script({**NEW_RX, "Header": {"TestMessage": "1"}}), "test message"),
        (script(NEW_RX).replace(b"<Value>14</Value>", b""), "Quantity/Value: missing"),
    ],
)
def test_an_element_that_changes_the_meaning_is_refused(read, content, message):
    with pytest.raises(Refused, match=message):
        read(content)


def test_unread_resources_and_elements_are_reported(read):
    order = request(
        extension=[{"url": "urn:x", "valueString": "a"}], performer={"reference": "Practitioner/n"}
    )
    with strict.collect() as notes:
        read(bundle(order, {"resourceType": "CommunicationRequest", "id": "c"}))
    assert notes.lines == [
        "Not read: CommunicationRequest",
        "Not read: MedicationRequest.extension (urn:x)",
        "Not read: MedicationRequest.performer",
    ]


def test_the_converter_identifies_or_skips_files_that_are_not_prescriptions(read):
    assert read({"resourceType": "Claim"}) is None
    assert read(b"%PDF-1.7") is None
    with pytest.raises(Refused, match=r"a PDF.*NCPDP SCRIPT NewRx"):
        orders.as_fhir(b"%PDF-1.7")


def test_a_new_rx_is_read_under_us_rules(read):
    with strict.collect() as notes:
        (one,) = read(script(NEW_RX))["prescriptions"]
    expected = {
        "request": "77",
        "country": "US",
        "category": "schedule-2",
        "medication": "Oxycodone 5 MG Oral Tablet",
        "quantity": "14",
        "unit": "tablet",
        "refills": 0,
        "supply_days": 7,
        "substitution": "none",
        "written": "2026-03-02",
        "first_day": "2026-03-09",
        "directions": "One twice a day",
    }
    assert {name: one[name] for name in expected} == expected
    assert (one["patient"]["name"], one["patient"]["born"], notes.lines) == ("Bo Sample", "1980-02-03", [])


def test_the_converter_ignores_no_meaningful_field(read):
    order = {
        **BY_INGREDIENT,
        "contained": [MEDICATION],
        "medicationReference": {"reference": "#m"},
        "dosageInstruction": [{"text": "One a day"}],
        "note": [{"text": "Small tablets"}],
        "substitution": {"allowedBoolean": False},
        "dispenseRequest": supply(
            numberOfRepeatsAllowed=2, expectedSupplyDuration={"value": 28, "code": "d"}
        ),
    }
    given = dispense(substitution={"wasSubstituted": True, "type": {"coding": [{"code": "TE"}]}})
    assert ignored_fields(order, read) == set()
    assert ignored_fields(given, read) == set()
    assert ignored_fields(NEW_RX, lambda message: read(script(message))) == {"Header.MessageID"}
