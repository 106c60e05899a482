"""Clinicians write records through FHIR, and everybody reads them."""

from __future__ import annotations

from http import HTTPStatus
from random import Random
from typing import Any, Final, Self

from consilium.client.operations.charts import charts
from consilium.testkit.simulation.actions.people import clinicians
from consilium.testkit.simulation.declarations import (
    DRAINED,
    NOTHING_LOST,
    Action,
    Violation,
    invariant,
    pick,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Item
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
DIAGNOSES: Final = {
    GENERAL: ("195967001", "Asthma"),
    "hiv": ("86406008", "HIV infection"),
    "psychiatry": ("58214004", "Schizophrenia"),
}
"""A SNOMED CT concept for each category that the stories use."""


class RecordIds(dict[str, str]):
    """The FHIR id of each acknowledged record, by its marker."""


def diagnosis(world: World, item: Item) -> dict[str, Any]:
    """Return a Condition with an item's category and marker."""
    code, display = DIAGNOSES[item.category]
    return {
        "resourceType": "Condition",
        "subject": {"reference": f"Patient/{world.identity(item.patient).hex()}"},
        "code": {"coding": [{"system": "http://snomed.info/sct", "code": code, "display": display}]},
        "note": [{"text": item.marker}],
    }


async def read_with_key(world: World, reader: str, patient: str) -> None:
    """Read a chart with the reader's own wallet, and check that the result is complete."""
    person = world.person(reader)
    purpose = "TREAT" if person.is_staff else "PATRQT"
    chart = await world.call(reader, charts.read_chart, world.nodes, purpose, world.identity(patient))
    # The ledger decides this read, and it gives staff no special access to their employer's records.
    items = [
        item
        for item in world.model.chart(patient)
        if not person.is_staff or item.author != person.institution
    ]
    world.expect(NOTHING_LOST if reader == patient else DRAINED, reader, items, chart, "read_chart")


async def read_at_gateway(world: World, clinician: str, patient: str, route: str) -> None:
    """Read a chart through FHIR, and check that the result is complete."""
    patient_id = world.identity(patient).hex()
    paths = {
        "a search": f"Condition?patient={patient_id}&",
        "$everything": f"Patient/{patient_id}/$everything?",
    }
    reply = await world.http(clinician).get(f"/fhir/{paths[route]}_count=500")
    if reply.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.GONE):
        reply.accepted()
    items = [
        item for item in world.model.chart(patient) if item.kind == "Condition" or route == "$everything"
    ]
    if reply.status == HTTPStatus.FORBIDDEN and any(world.model.owes(clinician, item) for item in items):
        raise Violation(DRAINED, f"{clinician} was denied {patient}'s chart: {reply.text[:300]}")
    world.expect(DRAINED, clinician, items, reply.body, f"{route} (status {reply.status})")


class Write(Action, frozen=True):
    """{clinician} records a {category} diagnosis for {patient} ({marker})."""

    weight = 6
    clinician: str
    patient: str
    category: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        category = pick(rng, [GENERAL, *DIAGNOSES])
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients), category, new_marker(rng))

    async def run(self, world: World) -> None:
        caller, patient = world.http(self.clinician), world.person(self.patient)
        item = world.add_item(
            Item(self.marker, patient.name, caller.institution.name, "Condition", self.category)
        )
        with world.changing(item.stored):
            reply = (await caller.post("/fhir/Condition", diagnosis(world, item))).accepted()
        world.state(RecordIds)[self.marker] = reply.json["id"]


class ReadAtGateway(Action, frozen=True):
    """{clinician} reads {patient}'s chart through {route}."""

    weight = 5
    clinician: str
    patient: str
    route: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        route = rng.choice(("a search", "$everything"))
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients), route)

    async def run(self, world: World) -> None:
        await read_at_gateway(world, self.clinician, self.patient, self.route)


class ReadWithKey(Action, frozen=True):
    """{reader} requests {patient}'s chart with their own key."""

    weight = 3
    reader: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, world.model.people), pick(rng, world.model.patients))

    async def run(self, world: World) -> None:
        await read_with_key(world, self.reader, self.patient)


@invariant("end")
async def everybody_receives_what_is_allowed(world: World) -> None:
    """Every patient and every clinician reads every chart that has something for them."""
    for patient in world.model.patients:
        await read_with_key(world, patient, patient)
        for clinician in clinicians(world):
            is_employed = world.person(clinician).institution in world.members
            if is_employed and any(world.model.owes(clinician, item) for item in world.model.chart(patient)):
                await read_at_gateway(world, clinician, patient, "$everything")
