"""The `consilium demo federation` demo: two networks link, and a clinician reads a traveller's records."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Final

from consilium.appkit import DOCTOR, PATIENT, Retry, SecondNetwork, Stage, demo_actors
from consilium.applications.federation import client, hooks
from consilium.applications.federation.workflows.readers import Readers
from consilium.client import HeaderFields, Payload, Session, charts, credentials, import_records
from consilium.contracts.api import DAY_MS
from consilium.formats import dates
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("North Hospital", "Harbour Clinic")
SECOND_NETWORK: Final = ("Lakeside Hospital", "Medical Chamber")
HOME: Final = ("Coast Care", "DE")
ABROAD: Final = ("Alpine Health", "AT")
ALLERGY: Final = "Penicillin"
FOLLOW_RETRY: Final = Retry(first_s=0.1, max_s=0.5, within_s=90)


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    teller, second_network = stage.teller, stage.second
    if second_network is None:
        raise Refused("demo.failed", "the demo needs a second network")
    north_hospital, (lakeside, chamber) = stage.sessions[0], second_network.sessions
    teller.heading("Each network recognises the other by vote")
    await asyncio.gather(
        link(stage.sessions, second_network.sessions, *ABROAD),
        link(second_network.sessions, stage.sessions, *HOME),
    )
    teller.tell(
        f"{HOME[0]} and {ABROAD[0]} have no key in common. The members of each voted to trust one signed header of the "
        "other, and named the addresses that their nodes may contact."
    )

    teller.heading("A patient is treated abroad")
    ada = await patient_with_allergy(north_hospital)
    doctor_id = (await demo_actors.practitioner(lakeside)).identity
    async with Readers(lakeside) as readers:
        teller.tell(
            f"{PATIENT}, a fictional patient of {HOME[0]}, comes to {SECOND_NETWORK[0]}. {DOCTOR} has no licence yet:"
        )
        await stage.refused(readers.session(north_hospital.chain_id, doctor_id), "federation")
        await credentials.issue(chamber, doctor_id, "licence", chamber.clock_ms + 365 * DAY_MS)
        reader_session = await readers.session(north_hospital.chain_id, doctor_id)
        teller.tell(
            f"{HOME[0]} verifies the proof of a new licence, and admits {DOCTOR}. That alone opens nothing:"
        )
        await _show_chart(stage, reader_session, ada)
        trusted_link = await client.trusted_link(north_hospital, lakeside.chain_id)
        (hospital_id,) = (
            institution_id
            for institution_id, remote_institution in trusted_link.network.local_institutions().items()
            if remote_institution.institution == lakeside.identity
        )
        _, committed = await client.consent(
            ada, hospital_id, not_after_ms=north_hospital.clock_ms + 14 * DAY_MS
        )
        reader_session.rpc.note_write(committed)
        await readers.introduce(reader_session, ada.identity, DOCTOR)
        teller.tell(f"She consents for 14 days that her records go to {SECOND_NETWORK[0]} ({ABROAD[1]}):")
        await _show_chart(stage, reader_session, ada)
        names_by_reader = await hooks.foreign_names(ada, ada.identity, [reader_session.identity])
        teller.tell("Her access log names the reader:")
        teller.row(", ".join(names_by_reader[reader_session.identity]))
        teller.tell(
            "This demo reads with the SDK. A FHIR client gets the same records at the hospital's own endpoint:"
        )
        teller.row(
            f"GET /fhir/Patient/{client.patient_reference(north_hospital.chain_id, ada.identity)}/$summary"
        )

    teller.heading(f"{ABROAD[0]} replaces all of its validators")
    for validator_index, name in enumerate(SECOND_NETWORK):
        await replace_and_await_follower(second_network, validator_index, north_hospital)
        teller.tell(f"{name} has a new validator key, and the nodes of {HOME[0]} have followed the change.")
    async with Readers(lakeside) as readers:
        reader_session = await readers.session(north_hospital.chain_id, doctor_id)
        teller.tell(f"{DOCTOR} is admitted again, with a proof that only new keys have signed:")
        await _show_chart(stage, reader_session, ada)

        teller.heading("A fork freezes the link")
        await client.freeze(north_hospital, *await second_network.fork())
        teller.tell(
            f"A member submits two headers of one height, both signed with {ABROAD[0]}'s keys. {DOCTOR} reads:"
        )
        await stage.refused(
            charts.read_chart(reader_session, reader_session.rpc, "TREAT", ada.identity), "identity"
        )
        await link(stage.sessions, second_network.sessions, *ABROAD)
        teller.tell("Once the cause has been removed, one vote on a new description revives the link:")
        await _show_chart(stage, reader_session, ada)


async def link(
    voters: Sequence[Session], other_network_sessions: Sequence[Session], name: str, country: str
) -> None:
    """Let all of one network's institutions vote to recognise the other network."""
    body = await client.describe(other_network_sessions[0], name, country, other_network_sessions[0].rpc.urls)
    await asyncio.gather(*(client.recognise(voter, body) for voter in voters))


async def patient_with_allergy(hospital: Session) -> Session:
    """Enrol a patient with a name and an allergy, and return her session."""
    ada = await demo_actors.patient(hospital)
    given, family = PATIENT.split()
    resources: list[dict[str, object]] = [
        {"resourceType": "Patient", "id": "ada", "name": [{"given": [given], "family": family}]},
        {
            "resourceType": "AllergyIntolerance",
            "id": "allergy",
            "clinicalStatus": {
                "coding": [
                    {
                        "system": "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical",
                        "code": "active",
                    }
                ]
            },
            "code": {"text": ALLERGY},
            "recordedDate": dates.format_instant(hospital.clock_ms),
            "patient": {"reference": "Patient/ada"},
        },
    ]
    payloads = [
        Payload(
            json.dumps(resource).encode(),
            HeaderFields(str(resource["resourceType"]), str(resource["id"]), "application/fhir+json"),
        )
        for resource in resources
    ]
    await import_records(hospital, ada.identity, payloads)
    return ada


async def replace_and_await_follower(
    second_network: SecondNetwork, validator_index: int, home: Session
) -> None:
    """Replace a validator of the second network, and wait until the first network's nodes trust the new set."""
    chain_id = second_network.sessions[0].chain_id
    previous_validators = (await client.trusted_link(home, chain_id)).validators
    await second_network.replace_validator(validator_index)

    async def has_followed() -> bool:
        return (await client.trusted_link(home, chain_id)).validators != previous_validators

    if not await FOLLOW_RETRY.poll(has_followed):
        raise Refused("demo.failed", "no node followed the validator set change")


async def _show_chart(stage: Stage, reader: Session, patient: Session) -> None:
    reader.rpc.share_writes(patient.rpc)
    chart = await charts.read_chart(reader, reader.rpc, "TREAT", patient.identity)
    resources = [json.loads(opened_record.payload) for opened_record in chart.opened]
    allergies = [
        resource["code"]["text"] for resource in resources if resource["resourceType"] == "AllergyIntolerance"
    ]
    text = (
        f"{len(resources)} records. Allergy: {', '.join(allergies)}"
        if resources
        else "No. She has not consented."
    )
    stage.teller.answer(text, bool(resources))
