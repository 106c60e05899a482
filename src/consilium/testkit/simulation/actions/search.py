"""Staff search for patients, and find only their own institution's patients who have not blocked them."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.testkit.simulation.actions.charts import WITHHELD
from consilium.testkit.simulation.actions.inputs import Registrations, register_number
from consilium.testkit.simulation.actions.people import chart_readers, hospitals
from consilium.testkit.simulation.declarations import DRAINED, ONLY_ALLOWED, Action, Violation, pick, require
from consilium.testkit.simulation.facts import is_disturbed
from consilium.testkit.simulation.model import Answer, Disclosure, Fact, all_of, any_of, negate
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.4
TERMS: Final = ("name", "prefix", "date of birth", "record number", "ledger id")


def may_find(world: World, reader_name: str, patient_name: str) -> Answer:
    """Return whether a staff member may find a patient. Every role that the stories use has this right."""
    model, reader, patient = world.model, world.person(reader_name), world.person(patient_name)
    is_registered = world.state(Registrations).get((reader.institution, patient_name), Fact()).holds
    # Most enrolments bypass the hospital's database, and a member that leaves hands its patients over.
    may_be_enrolled = patient.institution == reader.institution or patient.institution not in world.members
    is_own_patient = any_of((is_registered, None if may_be_enrolled else False))
    obstacles = (reader.suspended.holds, patient.erased.holds, model.is_blocked(patient_name, reader_name))
    may_be_hidden = None if model.has_merged_block(patient_name, reader) else False
    return all_of(is_own_patient, bool(reader.roles), negate(any_of((*obstacles, may_be_hidden))))


class Register(Action, frozen=True):
    """{hospital} registers {patient} with a record number."""

    opening = 1
    hospital: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, hospitals(world)), pick(rng, world.model.patients))

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and self.hospital in world.members)
        await world.once(register_number, self.hospital, self.patient)


class Search(Action, frozen=True):
    """{reader} searches for {patient} by {term}."""

    weight = 3
    reader: str
    patient: str
    term: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, chart_readers(world)), pick(rng, world.model.accounts), rng.choice(TERMS))

    async def run(self, world: World) -> None:
        model, caller, patient = world.model, world.http(self.reader), world.person(self.patient)
        texts = {
            "name": f"Simulated {patient.name}",
            "prefix": f"{patient.name[:2].lower()} sim",
            "date of birth": patient.birth_date,
            "record number": patient.name,
            "ledger id": world.identity(self.patient).hex(),
        }
        with world.attempt(may_find(world, self.reader, self.patient) or None, "a search"):
            reply = await caller.post("/staff/patients/_search", {"text": texts[self.term]})
            if reply.status not in WITHHELD:
                reply.accepted()
            found = [name for name in model.accounts if world.identity(name).hex() in reply.text]
            for name in found:
                if may_find(world, self.reader, name) is False:
                    raise Violation(ONLY_ALLOWED, f"{self.reader} found {name}")
                model.disclosures.append(Disclosure(self.reader, name, model.now_ms(), reply.route))
            accounts = {self.patient, *model.merged_with(self.patient, world.person(self.reader).institution)}
            is_owed = may_find(world, self.reader, self.patient) and not world.network.faults
            if is_owed and accounts.isdisjoint(found) and not is_disturbed():
                raise Violation(DRAINED, f"{self.reader} did not find {self.patient}: {reply.text[:300]}")
