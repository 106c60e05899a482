"""Clinical documents become charts, with the document whole beside them."""

from __future__ import annotations

import base64
import json
import zipfile
from contextlib import closing

import pytest

from consilium.formats.fhir.letters import addressees_of
from consilium.ingest.payloads import prepare
from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.input_files import Reader, read_chart
from consilium.ingest.readers.reader import Document
from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.cda.documents import SECTIONS, document, problem, result, section

GENERAL = (0,)


def read(text: str | bytes) -> Document:
    with closing(in_memory(text.encode() if isinstance(text, str) else text)) as content:
        (found,) = ClinicalDocuments().read(content)
        return found


def values(found: Document) -> list[dict]:
    return [json.loads(one.raw) for one in found.items]


def of(kind: str, found: Document) -> dict:
    (one,) = (value for value in values(found) if value["resourceType"] == kind)
    return one


@pytest.mark.integration
def test_a_summary_becomes_a_chart_that_includes_the_original_document():
    raw = document().encode()
    found = read(raw)
    assert not found.remarks
    patient = of("Patient", found)
    assert (patient["birthDate"], patient["gender"], patient["name"][0]["given"]) == (
        "1958-03-03",
        "female",
        ["Zoë"],
    )
    numbers = {one["value"]: one["type"]["coding"][0]["code"] for one in patient["identifier"]}
    assert numbers == {"K-4711": "MR", "078-12-4711": "SS"}
    assert of("Condition", found)["code"]["coding"][0]["code"] == "38341003"
    assert of("AllergyIntolerance", found)["code"]["coding"][0]["code"] == "7980"
    assert of("MedicationStatement", found)["medicationCodeableConcept"]["coding"][0]["code"] == "314076"
    assert of("Immunization", found)["occurrenceDateTime"] == "2021-10-15"
    assert of("Observation", found)["valueQuantity"]["value"] == 13.2
    assert of("Encounter", found)["period"]["start"] == "2022-01-05T08:30:00+01:00"
    original = of("DocumentReference", found)
    assert base64.b64decode(original["content"][0]["attachment"]["data"]) == raw
    assert len(original["context"]["related"]) == len(found.items) - 2


def test_converting_the_same_document_twice_gives_the_same_bytes():
    assert [one.raw for one in read(document()).items] == [one.raw for one in read(document()).items]


def test_the_conversion_prints_and_logs_nothing(capfd, caplog):
    read(
        document([*SECTIONS, section("2.5.1", "11450-4", "Odd", "<entry><act/></entry>")]).replace(
            "20220105120000+0100", ""
        )
    )
    assert capfd.readouterr() == ("", "")
    assert not caplog.records


def test_the_original_and_an_hiv_diagnosis_are_classified_as_sensitive():
    """The original is restricted, an ordinary problem is open, and HIV is not."""
    chart = read_chart(
        document(
            [
                section(
                    "2.5.1",
                    "11450-4",
                    "Problems",
                    problem(1, "38341003", "Hypertensive disorder"),
                    problem(2, "86406008", "Human immunodeficiency virus infection"),
                )
            ]
        ).encode()
    )
    found = {
        (entry.resource_type, json.loads(entry.raw).get("code", {}).get("text")): payload.classes
        for entry, payload in zip(chart.entries, prepare(chart).payloads, strict=True)
    }
    assert found["Condition", "Hypertensive disorder"] == GENERAL
    assert found["Condition", "Human immunodeficiency virus infection"] != GENERAL
    assert found["DocumentReference", None] != GENERAL


@pytest.mark.parametrize("where", ["document", "section"])
def test_the_strictest_confidentiality_code_applies_to_all_resources(where):
    stricter = '<confidentialityCode code="R" codeSystem="2.16.840.1.113883.5.25"/>'
    text = (
        document(secrecy="R")
        if where == "document"
        else document(
            [
                section(
                    "2.5.1",
                    "11450-4",
                    "Problems",
                    problem(1, "38341003", "Hypertensive disorder"),
                    more=stricter,
                )
            ]
        )
    )
    chart = read_chart(text.encode())
    for entry, payload in zip(chart.entries, prepare(chart).payloads, strict=True):
        assert (payload.classes == GENERAL) == (entry.resource_type == "Patient")


def test_sensitivity_labels_apply_to_the_converted_resources():
    label = """<entry><observation classCode="OBS" moodCode="EVN"><templateId root="2.16.840.1.113883.3.3251.1.9"/>
        <code code="SECCLASSOBS" codeSystem="2.16.840.1.113883.1.11.20457"/>
        <value xsi:type="CE" code="PSY" codeSystem="2.16.840.1.113883.5.4"/></observation></entry>"""
    found = read(document([section("2.5.1", "11450-4", "Problems", problem(1, "38341003", "Sorrow"), label)]))
    assert "PSY" in {one["code"] for one in of("Condition", found)["meta"]["security"]}


def test_unconvertible_content_stays_in_the_original():
    odd = '<entry><observation classCode="OBS" moodCode="EVN"><value xsi:type="ODD" size="7"/></observation></entry>'
    found = read(document([SECTIONS[0], section("2.3.1", "30954-2", "Results", odd)]))
    assert of("Condition", found)
    assert "1 of its clinical parts" in str(found.remarks[0])


def test_a_document_in_an_xdm_zip_archive_is_read(tmp_path):
    """A ZIP of IHE XDM: the document, and what shows it."""
    path = tmp_path / "record.zip"
    with zipfile.ZipFile(path, "w") as packed:
        packed.writestr("INDEX.HTM", "<!DOCTYPE html><html></html>")
        packed.writestr("IHE_XDM/ONE/METADATA.XML", '<SubmitObjectsRequest xmlns="urn:oasis"/>')
        packed.writestr("IHE_XDM/ONE/DOC0001.XML", document())
    reader = Reader()
    (part,) = reader.read([path]).parts
    assert len(part.places) == 10
    reader.close()


def test_a_document_without_a_patient_gives_a_chart_without_a_patient():
    reader = Reader()
    text = '<?xml version="1.0"?><ClinicalDocument xmlns="urn:hl7-org:v3"><title>Summary</title></ClinicalDocument>'
    (part,) = reader.read_content(in_memory(text.encode())).parts
    assert not part.chart.says_who
    reader.close()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "iso-8859-1"])
def test_documents_in_other_encodings_are_read(encoding):
    raw = document(declared="UTF-8" if encoding == "utf-8-sig" else encoding).encode(encoding)
    found = read(raw)
    assert of("Patient", found)["name"][0]["given"] == ["Zoë"]
    assert base64.b64decode(of("DocumentReference", found)["content"][0]["attachment"]["data"]) == raw


BOMB = '<!DOCTYPE x [<!ENTITY a "ha"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;">]>'


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (document().replace("<ClinicalDocument", f"{BOMB}<ClinicalDocument", 1), "bundle.not_xml"),
        (document()[:-500], "bundle.not_xml"),
        (document(patients=2), "bundle.several_patients"),
        (document(["<a>" * 200 + "</a>" * 200]), "bundle.too_deep"),
        (document().encode("latin-1"), "bundle.not_xml"),
    ],
    ids=["entities", "cut off", "two patients", "deep", "wrong encoding"],
)
def test_bad_documents_are_refused(text, code):
    with pytest.raises(Refused) as refusal:
        read(text)
    assert refusal.value.code == code


def test_an_error_message_names_the_element():
    with pytest.raises(
        Refused, match=r"line \d+ column \d+: .* in the element .*organizer/component/observation"
    ):
        read(document().replace("Hemoglobin", "A & B"))


def test_the_number_of_elements_is_limited(monkeypatch):
    monkeypatch.setattr("consilium.ingest.readers.cda.scan.NODES_MAX", 50)
    with pytest.raises(Refused, match="more than 50 elements"):
        read(document())


@pytest.mark.parametrize(
    ("code", "name", "categories"),
    [("24627-2", "CT Chest", ["imaging"]), ("11524-6", "Study", ["procedure"]), ("11529-5", "Study", [])],
)
def test_a_result_that_is_no_laboratory_test_has_its_orders_category(code, name, categories):
    organizer = result(5).replace("57021-8", code).replace("CBC W Auto Differential panel", name)
    observation = of("Observation", read(document([section("2.3.1", "30954-2", "Results", organizer)])))
    assert [
        concept["coding"][0]["code"] for concept in observation["category"] if "coding" in concept
    ] == categories


def test_a_document_names_its_addressees_and_not_a_doctors_whole_practice() -> None:
    doctor = (
        "<informationRecipient><name><given>Peter</given><family>Moss</family></name></informationRecipient>"
    )
    practice = '<receivedOrganization><id root="1.2.3" extension="77"/><name>Elm Practice</name></receivedOrganization>'
    doctor_id = '<id root="2.16.840.1.113883.4.6" extension="1234567893"/>'
    recipients = "".join(
        f"<informationRecipient><intendedRecipient>{content}</intendedRecipient></informationRecipient>"
        for content in (doctor_id + doctor + practice, doctor + practice, practice, '<id nullFlavor="NI"/>')
    )
    resources = values(read(document().replace("</custodian>", f"</custodian>{recipients}")))
    (composition,) = [resource for resource in resources if resource["resourceType"] == "Composition"]
    assert addressees_of(composition) == [
        {
            "identifier": {"system": "http://hl7.org/fhir/sid/us-npi", "value": "1234567893"},
            "display": "Peter Moss",
        },
        {"display": "Peter Moss"},
        {"identifier": {"system": "urn:oid:1.2.3", "value": "77"}, "display": "Elm Practice"},
    ]
