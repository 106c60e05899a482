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
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("North Hospital", "Harbour Clinic")
SECOND_NETWORK: Final = ("Lakeside Hospital", "Medical Chamber")
HOME: Final = ("Coast Care", "DE")
ABROAD: Final = ("Alpine Health", "AT")
ALLERGY: Final = "Penicillin"
FOLLOWED: Final = Retry(first_s=0.1, max_s=0.5, within_s=90)


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    teller, second = stage.teller, stage.second
    if second is None:
        raise Refused("demo.failed", "the demo needs a second network")
    north, (lakeside, chamber) = stage.sessions[0], second.sessions
    teller.heading("Each network recognises the other by vote")
    await asyncio.gather(
        link(stage.sessions, second.sessions, *ABROAD), link(second.sessions, stage.sessions, *HOME)
    )
    teller.tell(
        f"{HOME[0]} and {ABROAD[0]} have no key in common. The members of each voted to trust one signed header of the "
        "other, and named the addresses that their nodes may contact."
    )

    teller.heading("A patient is treated abroad")
    ada = await patient_with_allergy(north)
    doctor = (await demo_actors.practitioner(lakeside)).identity
    async with Readers(lakeside) as readers:
        teller.tell(
            f"{PATIENT}, a fictional patient of {HOME[0]}, comes to {SECOND_NETWORK[0]}. {DOCTOR} has no licence yet:"
        )
        await stage.refused(readers.session(north.chain_id, doctor), "federation")
        await credentials.issue(chamber, doctor, "licence", chamber.clock_ms + 365 * DAY_MS)
        reader = await readers.session(north.chain_id, doctor)
        teller.tell(
            f"{HOME[0]} verifies the proof of a new licence, and admits {DOCTOR}. That alone opens nothing:"
        )
        await _read(stage, reader, ada)
        known = await client.trusted_link(north, lakeside.chain_id)
        (hospital,) = (
            who
            for who, one in known.network.local_institutions().items()
            if one.institution == lakeside.identity
        )
        _, done = await client.consent(ada, hospital, not_after_ms=north.clock_ms + 14 * DAY_MS)
        reader.rpc.note_write(done)
        await readers.introduce(reader, ada.identity, DOCTOR)
        teller.tell(f"She consents for 14 days that her records go to {SECOND_NETWORK[0]} ({ABROAD[1]}):")
        await _read(stage, reader, ada)
        names = await hooks.foreign_names(ada, ada.identity, [reader.identity])
        teller.tell("Her access log names the reader:")
        teller.row(", ".join(names[reader.identity]))
        teller.tell(
            "This demo reads with the SDK. A FHIR client gets the same records at the hospital's own endpoint:"
        )
        teller.row(f"GET /fhir/Patient/{client.patient_reference(north.chain_id, ada.identity)}/$summary")

    teller.heading(f"{ABROAD[0]} replaces all of its validators")
    for place, name in enumerate(SECOND_NETWORK):
        await replace_and_await_follower(second, place, north)
        teller.tell(f"{name} has a new validator key, and the nodes of {HOME[0]} have followed the change.")
    async with Readers(lakeside) as readers:
        reader = await readers.session(north.chain_id, doctor)
        teller.tell(f"{DOCTOR} is admitted again, with a proof that only new keys have signed:")
        await _read(stage, reader, ada)

        teller.heading("A fork freezes the link")
        await client.freeze(north, *await second.fork())
        teller.tell(
            f"A member submits two headers of one height, both signed with {ABROAD[0]}'s keys. {DOCTOR} reads:"
        )
        await stage.refused(charts.read_chart(reader, reader.rpc, "TREAT", ada.identity), "identity")
        await link(stage.sessions, second.sessions, *ABROAD)
        teller.tell("Once the cause has been removed, one vote on a new description revives the link:")
        await _read(stage, reader, ada)


async def link(voters: Sequence[Session], others: Sequence[Session], name: str, country: str) -> None:
    """Let all of one network's institutions vote to recognise the other network."""
    body = await client.describe(others[0], name, country, others[0].rpc.urls)
    await asyncio.gather(*(client.recognise(one, body) for one in voters))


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
            "patient": {"reference": "Patient/ada"},
        },
    ]
    payloads = [
        Payload(
            json.dumps(one).encode(),
            HeaderFields(str(one["resourceType"]), str(one["id"]), "application/fhir+json"),
        )
        for one in resources
    ]
    await import_records(hospital, ada.identity, payloads)
    return ada


async def replace_and_await_follower(second: SecondNetwork, place: int, home: Session) -> None:
    """Replace a validator of the second network, and wait until the first network's nodes trust the new set."""
    chain_id = second.sessions[0].chain_id
    before = (await client.trusted_link(home, chain_id)).validators
    await second.replace_validator(place)

    async def has_followed() -> bool:
        return (await client.trusted_link(home, chain_id)).validators != before

    if not await FOLLOWED.poll(has_followed):
        raise Refused("demo.failed", "no node followed the validator set change")


async def _read(stage: Stage, reader: Session, patient: Session) -> None:
    reader.rpc.share_writes(patient.rpc)
    chart = await charts.read_chart(reader, reader.rpc, "TREAT", patient.identity)
    resources = [json.loads(one.payload) for one in chart.opened]
    allergies = [one["code"]["text"] for one in resources if one["resourceType"] == "AllergyIntolerance"]
    text = (
        f"{len(resources)} records. Allergy: {', '.join(allergies)}"
        if resources
        else "No. She has not consented."
    )
    stage.teller.answer(text, bool(resources))
