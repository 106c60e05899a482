"""What messages change, one after the other: what is corrected, repeated and taken back."""

from __future__ import annotations

import base64

import pytest

from consilium.ledger.errors import Refused
from tests.unit.ingest.readers.hl7v2.messages import PERSON, admission, letter, message, result, segment


def originals(desk) -> list[bytes]:
    return [base64.b64decode(one["content"][0]["attachment"]["data"]) for one in desk.road.all("message")]


async def test_a_corrected_result_replaces_the_original(desk):
    await desk.send(result("13.20"), result("31.20", number=2).replace("|||F", "|||C"))
    one = desk.road.one("Observation")
    assert one["valueQuantity"]["value"] == 31.2
    assert one["status"] == "corrected"
    assert desk.road.one("DiagnosticReport")["result"] == [{"reference": f"Observation/{one['id']}"}]
    (original,) = originals(desk)
    assert b"31.20" in original
    assert desk.road.one("Patient")["name"][0]["family"] == "Müller"


@pytest.mark.parametrize("status", ["W", "D"])
async def test_a_retracted_result_is_withdrawn_with_its_original_message(desk, status):
    await desk.send(result(), result(number=2).replace("|||F", f"|||{status}"))
    assert desk.road.all("Observation") == originals(desk) == []
    assert len(desk.road.errors) == 2  # The pipeline withdraws the report, which has lost its only result.


async def test_a_retracted_result_can_be_sent_again(desk):
    latex = segment("AL1", {1: "2", 2: "EA", 3: "111088007^Latex^SCT"})
    wrong = result().replace("|||F", "|||W")
    for number in range(1, 13, 4):
        await desk.send(admission("A01", latex, number=number), result(number=number + 1))
        assert len(desk.road.all("AllergyIntolerance")) == 2
        assert desk.road.one("Observation")
        await desk.send(admission("A08", number=number + 2), wrong.replace("|1|P|", f"|{number + 3}|P|"))
        assert desk.road.all("Observation") == []


async def test_a_result_can_be_sent_again_after_a_crash_during_its_retraction(desk, monkeypatch):
    wrong = result(number=2).replace("|||F", "|||W")
    await desk.send(result())
    with monkeypatch.context() as killed:
        killed.setattr(desk.standing, "finish", lambda *_: 1 / 0)  # inside the queue's transaction
        with pytest.raises(ZeroDivisionError):
            await desk.answer(wrong)
    await desk.send(wrong, result(number=3))
    assert desk.road.one("Observation")


async def test_results_sent_separately_accumulate_and_are_retracted_separately(desk):
    more = result("4.5", number=2).replace("718-7^Hemoglobin", "789-8^Erythrocytes")
    await desk.send(result(), more)
    assert len(desk.road.all("Observation")) == 2
    assert len(originals(desk)) == 2

    await desk.send(
        result("4.5", number=3).replace("718-7^Hemoglobin", "789-8^Erythrocytes").replace("|||F", "|||W")
    )
    left = desk.road.one("Observation")
    assert left["code"]["text"] == "Hemoglobin"
    assert not [one for one in originals(desk) if b"789-8" in one]


async def test_an_order_number_reused_on_another_day_creates_a_new_result(desk):
    await desk.send(result("13.2"), result("12.1", number=2).replace("202405020700", "202405030700"))
    assert sorted(one["valueQuantity"]["value"] for one in desk.road.all("Observation")) == [12.1, 13.2]


async def test_the_encounter_status_follows_admission_discharge_and_cancellation(desk):
    await desk.send(admission("A01"))
    assert desk.road.one("Encounter")["status"] == "in-progress"
    await desk.send(admission("A08", number=2), admission("A03", number=3, ended="202405031200"))
    assert desk.road.one("Encounter")["status"] == "finished"
    await desk.send(admission("A13", number=4))
    assert desk.road.one("Encounter")["status"] == "in-progress"
    await desk.send(admission("A11", number=5))
    assert desk.road.one("Encounter")["status"] == "cancelled"
    assert len(desk.road.all("Condition")) == len(desk.road.all("AllergyIntolerance")) == 1
    assert len(originals(desk)) == 1


async def test_a_retracted_allergy_does_not_remain_in_any_record(desk):
    latex = segment("AL1", {1: "2", 2: "EA", 3: "111088007^Latex^SCT"})
    await desk.send(admission("A01", latex))
    assert len(desk.road.all("AllergyIntolerance")) == 2
    await desk.send(admission("A08", number=2))
    assert len(desk.road.all("AllergyIntolerance")) == 2  # An omission is not a retraction.

    visit = segment("PV1", {1: "1", 2: "I", 19: "V-1", 44: "202405011015"})
    await desk.send(message("ADT^A08^ADT_A01", visit, number=3))
    assert len(desk.road.all("AllergyIntolerance")) == 2
    await desk.send(message("ADT^A08^ADT_A01", visit, 'AL1|1||""', number=4))
    assert desk.road.all("AllergyIntolerance") == []
    assert not [one for one in originals(desk) if b"Penicillin" in one]


async def test_diagnoses_belong_to_their_visit_and_are_deleted_with_it(desk):
    await desk.send(
        admission("A01"), admission("A01", number=2).replace("V-1", "V-2").replace("I10^E", "J45^E")
    )
    assert len(desk.road.all("Condition")) == 2
    await desk.send(admission("A23", number=3))
    assert len(desk.road.all("Condition")) == len(desk.road.all("Encounter")) == 1


@pytest.mark.parametrize(("event", "txa"), [("T11", {12: "D-1"}), ("T03", {12: "D-1", 19: "CA"})])
async def test_a_cancelled_document_is_withdrawn_with_its_original_message(desk, event, txa):
    text = segment("OBX", {1: "1", 2: "TX", 3: "18842-5^Letter^LN", 5: "Went home well.", 11: "F"})
    await desk.send(letter(text))
    assert desk.road.one("DocumentReference")["status"] == "current"
    await desk.send(message(f"MDM^{event}^MDM_T01", segment("TXA", {1: "1", 2: "DS", **txa}), number=2))
    assert desk.road.all("DocumentReference") == []
    assert not [one for one in originals(desk) if b"Went home" in one]


async def test_adt_messages_are_authoritative_for_demographics(desk):
    short = {3: PERSON[3], 5: "Muller^J"}
    await desk.send(message("ORU^R01", person=short))
    assert desk.road.one("Patient")["name"][0]["given"] == ["J"]
    await desk.send(admission("A01", number=2), message("ORU^R01", person=short, number=3))
    assert desk.road.one("Patient")["name"][0]["given"] == ["Jürgen"]


async def test_another_persons_record_number_is_held_as_an_identity_conflict(desk):
    await desk.send(admission("A01"))
    other = {3: PERSON[3], 5: "Schmidt^Anna", 7: "19900101", 8: "F"}
    answer = await desk.answer(message("ORU^R01", person=other, number=2))
    assert "MSA|AA|2\rERR||PID^1^3|204^Unknown key identifier^HL70357|W|" in answer
    assert [one.kind for one in desk.review.page()] == ["identity-conflict"]
    assert "Schmidt" not in answer


async def test_a_patient_link_is_reported_and_changes_no_chart(desk):
    second = segment("PID", {1: "2", 3: "4712^^^KH&1.2.276.0.99999.1&ISO^MR", 5: "Muller^J"})
    await desk.send(message("ADT^A24^ADT_A24", second))
    assert [one.says for one in desk.claims] == ["one"]
    assert not desk.road.deliveries


async def test_a_merge_is_reported_and_changes_no_chart(desk):
    await desk.send(
        admission("A01"), message("ADT^A40^ADT_A39", "MRG|4712^^^KH&1.2.276.0.99999.1&ISO^MR", number=2)
    )
    (claim,) = desk.claims
    assert claim.says == "one"
    assert [one["value"] for side in (claim.patient, claim.other) for one in side] == ["4711", "X1", "4712"]
    assert len(desk.road.all("Patient")) == len(desk.road.all("Encounter")) == 1


async def test_a_merge_is_reported_if_the_database_fails_after_accepting_it(desk, monkeypatch):
    def fail(*arguments):
        raise Refused("database.locked")

    merge = message("ADT^A40^ADT_A39", "MRG|4712^^^KH&1.2.276.0.99999.1&ISO^MR")
    with monkeypatch.context() as patched:
        patched.setattr(desk.standing, "finish", fail)
        assert "MSA|AR|" in await desk.answer(merge)
    await desk.send(merge)
    assert len(desk.claims) == 1


async def test_a_third_party_sample_message_is_imported(desk, test_data):
    await desk.send((test_data / "fhir-cases/14-hl7v2.hl7").read_bytes())
    assert desk.road.one("Observation")["valueQuantity"]["value"] == 72
