"""The listener applies the institution's sender profiles."""

from __future__ import annotations

from consilium.config.sections.gateway import Hl7Sender
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from tests.unit.ingest.readers.hl7v2.messages import PERSON, admission, result


async def test_two_senders_share_a_patient_and_use_the_institutions_time_zone(desk):
    profiles = SenderProfiles([Hl7Sender(facility="KHLAB", assigning_authority="KH")], "Europe/London")
    desk.taking = MessageHandler(
        desk.road,
        RecordIds(bytes(32)),
        desk.standing,
        lambda: 1_750_000_000_000,
        desk.claims.append,
        profiles,
    )
    person = {**PERSON, 3: "60311^^^^MR"}
    laboratory = result(person=person, number=2, sent="20240502080000").replace("|LAB|KH|", "|LAB|KHLAB|")
    await desk.send(admission("A01", person=person), laboratory)
    observation = desk.road.one("Observation")
    assert observation["subject"] == desk.road.one("AllergyIntolerance")["patient"]
    assert observation["effectiveDateTime"] == "2024-05-02T07:00:00+01:00"
