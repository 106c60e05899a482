"""Fixtures and sample data that `test_recruiting.py` shares with other test modules."""

from __future__ import annotations

import json
from datetime import date
from typing import Any

from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.testkit.memory.network import HEADER, MemoryNetwork

WANTED = {
    "title": "Two medicines for asthma",
    "who": {"diagnoses": "J45", "age": {"from": 18, "below": 65}, "sex": "F"},
    "not": {"medicines": ["R03DC03"]},
}
TODAY = date(2026, 3, 1)


def raw(**changed: object) -> bytes:
    return json.dumps({**WANTED, **changed}).encode()


def chart(*, code: str = "J45.9", born: str = "1984-03-02", medicine: str = "", **person: Any) -> list[Any]:
    taken = {"coding": [{"code": medicine}]}
    return [
        {"resourceType": "Patient", "gender": "female", "birthDate": born, **person},
        {"resourceType": "Condition", "code": {"coding": [{"code": code}], "text": "Asthma"}},
        *([{"resourceType": "MedicationRequest", "medicationCodeableConcept": taken}] if medicine else []),
    ]


async def patient(
    care: MemoryNetwork, hospital: Session, said: list[Any], purpose: str | None = "HRESCH"
) -> Session:
    """Somebody with a chart, who lets the hospital ask about research."""
    wallet = Wallet.create("somebody", "patient")
    await records.enrol(hospital, "patient", wallet)
    own = care.session(wallet)
    await care.tick()
    await records.open_compartments(own, wallet, care.north.identity, lambda _: None)
    await records.import_records(
        hospital, own.identity, [Payload(json.dumps(one).encode(), HEADER) for one in said]
    )
    if purpose:
        await consent.grant(own, hospital.identity, [purpose], not_after_ms=consent.FOREVER)
    await care.tick()
    return own
