"""Clinicians start and adjust care plans, any hospital records the results, and the teams follow the progress."""

from __future__ import annotations

from datetime import date, timedelta
from random import Random
from typing import Any, Final, NamedTuple, Self

from consilium.client.operations.charts import charts
from consilium.formats import dates
from consilium.testkit.simulation.actions.charts import WITHHELD, get_from_chart, record_id_in
from consilium.testkit.simulation.actions.people import chart_readers, clinicians
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    Action,
    Violation,
    pick,
    require,
)
from consilium.testkit.simulation.facts import is_disturbed
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import FULL_ROLES, GENERAL, Answer, Item
from consilium.testkit.simulation.world import World, describe

ROOT: Final = "/cds-services/care-plans"
HBA1C: Final = {"coding": [{"system": "http://loinc.org", "code": "4548-4"}]}
HIV_LABEL: Final = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}
SCHEDULE: Final = (
    "name,codes,from_age,to_age,every,doses,sex,only_if,unless\nShingles vaccine,cvx|187,1y,,,,,,\n"
)
LATE_DAYS: Final = 10
"""A plan begins this long ago, so its test is overdue unless it has a result."""
REMINDER_WAIT_S: Final = 25
VACCINATION_AGE: Final = timedelta(days=367)
"""The age from which the schedule's vaccination is certainly due."""


class Plan(NamedTuple):
    """An acknowledged plan, with its FHIR id and its first day."""

    id: str
    start: date


class Plans(dict[str, Plan]):
    """The plans by their markers."""


class Results(dict[str, date]):
    """The day of each result, by its marker."""


def _can_have_plans(world: World, patient: str) -> bool:
    """Return whether a patient is active, and has no linked account whose death would end the plans."""
    model = world.model
    accounts = {patient}.union(*(model.merged_with(patient, hospital) for hospital in world.members))
    linked_accounts = {world.person(account).linked_account for account in accounts} - {""}
    return model.is_active(patient) and all(model.is_dead(account) is False for account in linked_accounts)


def _sees_ordinary_results(world: World, reader: str, patient: str) -> Answer:
    """Return whether the reader may see the general results of any hospital, which decide about an HbA1c test."""
    return world.model.allows(reader, Item("", patient, "another hospital", "Observation"))


def _check_progress(world: World, reader: str, patient: str, plan: dict[str, Any]) -> None:
    model, start = world.model, require(world.state(Plans).get(plan["title"])).start
    results = [model.items[marker] for marker, day in world.state(Results).items() if day >= start]
    results = [result for result in results if result.patient == patient]
    is_linked = bool(
        world.person(patient).linked_account or model.merged_with(patient, world.person(reader).institution)
    )
    (activity,) = plan["activities"]
    status = activity["current"]["status"]
    if status in ("completed", "reported"):
        is_shown = any(model.allows(reader, result) is not False for result in results)
        if not is_shown and not is_linked:
            raise Violation(ONLY_ALLOWED, f"a hidden result completed {patient}'s activity for {reader}")
    elif owed := [result for result in results if world.must_deliver(reader, result)]:
        raise Violation(NOTHING_LOST, f"the activity is {status} for {reader}, despite {describe(owed[0])}")
    elif status != "unknown" and _sees_ordinary_results(world, reader, patient) is False:
        raise Violation(ONLY_ALLOWED, f"{patient}'s activity is {status} for {reader}, who cannot know that")
    elif (
        status == "unknown"
        and not (is_linked or world.network.faults or is_disturbed())
        and _sees_ordinary_results(world, reader, patient)
    ):
        raise Violation(NOTHING_LOST, f"{patient}'s activity is unknown to {reader}, despite a consent")


def _owed_plans(world: World, reader: str) -> list[Item]:
    items = [world.model.items[marker] for marker in world.state(Plans)]
    is_clinician = bool(world.person(reader).roles & FULL_ROLES)
    return [item for item in items if is_clinician and _can_have_plans(world, item.patient)]


class Start(Action, frozen=True):
    """{clinician} starts a care plan for {patient} ({marker})."""

    weight = 2
    clinician: str
    patient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients), new_marker(rng))

    async def run(self, world: World) -> None:
        require(_can_have_plans(world, self.patient))
        caller, start = (
            world.http(self.clinician),
            dates.day_of(world.model.now_ms()) - timedelta(days=LATE_DAYS),
        )
        definition = {"resourceType": "PlanDefinition", "status": "active", "action": [{"code": [HBA1C]}]}
        parameters = [
            {"name": "subject", "valueString": f"Patient/{world.identity(self.patient).hex()}"},
            {"name": "periodStart", "valueDate": start.isoformat()},
            {"name": "planDefinition", "resource": definition},
        ]
        item = Item(self.marker, self.patient, caller.institution.name, "CarePlan", writer=self.clinician)
        with world.attempt(world.model.allows(self.clinician, item) or None, "a plan"):
            body = {"resourceType": "Parameters", "parameter": parameters}
            draft = (await caller.post("/fhir/PlanDefinition/$apply", body)).accepted().json
            with world.changing(world.add_item(item).stored):
                reply = await caller.post(
                    "/fhir/CarePlan", draft | {"status": "active", "title": self.marker}
                )
                world.state(Plans)[self.marker] = Plan(record_id_in(reply), start)


class Adjust(Action, frozen=True):
    """{clinician} moves the test of the plan {marker} by one day."""

    clinician: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        marker = pick(rng, world.state(Plans))
        return cls(world.model.items[marker].writer, marker)

    async def run(self, world: World) -> None:
        plan, caller = require(world.state(Plans).get(self.marker)), world.http(self.clinician)
        item = world.model.items[self.marker]
        require(world.model.owes(self.clinician, item) and world.model.is_active(item.patient))
        await caller.get(f"/fhir/Patient/{world.identity(item.patient).hex()}")
        resource = (await caller.get(f"/fhir/CarePlan/{plan.id}")).accepted().json
        timing = resource["activity"][0]["detail"]["scheduledTiming"]
        timing["event"] = [(plan.start + timedelta(days=1)).isoformat()]
        item.stored.holds = None  # An erasure would miss a new version that still waits in the gateway.
        with world.changing(item.stored):
            (await caller.put(f"/fhir/CarePlan/{plan.id}", resource)).accepted()


class RecordResult(Action, frozen=True):
    """{clinician} records a {category} HbA1c result for {patient} ({marker})."""

    clinician: str
    patient: str
    category: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient = world.model.items[pick(rng, world.state(Plans))].patient
        return cls(pick(rng, clinicians(world)), patient, rng.choice((GENERAL, "hiv")), new_marker(rng))

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient))
        caller, day = world.http(self.clinician), dates.day_of(world.model.now_ms()) - timedelta(days=1)
        author = caller.institution.name
        item = Item(self.marker, self.patient, author, "Observation", self.category, writer=self.clinician)
        result = {
            "resourceType": "Observation",
            **({} if self.category == GENERAL else {"meta": {"security": [HIV_LABEL]}}),
            "status": "final",
            "code": HBA1C,
            "subject": {"reference": f"Patient/{world.identity(self.patient).hex()}"},
            "effectiveDateTime": day.isoformat(),
            "note": [{"text": self.marker}],
        }
        with world.changing(world.add_item(item).stored):
            world.state(Results)[self.marker] = day
            (await caller.post("/fhir/Observation", result)).accepted()


class Follow(Action, frozen=True):
    """{reader} looks at the progress of {patient}'s plans, and then at the worklist."""

    weight = 4
    reader: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, chart_readers(world)), world.model.items[pick(rng, world.state(Plans))].patient)

    async def run(self, world: World) -> None:
        # A person who has resigned has no role, and cannot log in.
        require(world.model.is_active(self.reader) and world.person(self.reader).roles)
        caller, plans = world.http(self.reader), _owed_plans(world, self.reader)
        path = f"{ROOT}/Patient/{world.identity(self.patient).hex()}"
        reply = await get_from_chart(world, self.reader, self.patient, path)
        patients_plans = [plan for plan in plans if plan.patient == self.patient]
        world.expect(
            NOTHING_LOST, self.reader, patients_plans, reply.body, f"{reply.route} ({reply.text[:200]})"
        )
        for plan in () if reply.status in WITHHELD else reply.accepted().json["plans"]:
            is_own_plan = plan["title"] in world.state(Plans)  # Other groups write plans too.
            if is_own_plan and world.model.items[plan["title"]].patient == self.patient:
                _check_progress(world, self.reader, self.patient, plan)
        reply = await caller.get(f"{ROOT}/worklist")
        if reply.status not in WITHHELD and reply.accepted().json["unchecked"]:
            # A repeated request does not reopen an expired chart, so the reader opens each patient.
            for patient in dict.fromkeys(plan.patient for plan in plans):
                await caller.get(f"/fhir/Patient/{world.identity(patient).hex()}")
            reply = await caller.get(f"{ROOT}/worklist")
        own_plans = [plan for plan in plans if plan.author == caller.institution.name]
        world.expect(NOTHING_LOST, self.reader, own_plans, reply.body, f"{reply.route} ({reply.text[:200]})")


async def _load_schedule(world: World, hospital: str) -> None:
    institution = world.institution(hospital)
    path = institution.config().folder / "schedule.csv"
    path.write_text(SCHEDULE, encoding="utf-8")
    await institution.command("terminology", "load", str(path))


class Remind(Action, frozen=True):
    """{clinician} turns on reminders of vaccinations for {patient}."""

    weight = 0.5
    is_interruptible = False
    clinician: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients))

    async def run(self, world: World) -> None:
        model, hospital, account = (
            world.model,
            world.person(self.clinician).institution,
            world.identity(self.patient),
        )
        require(_can_have_plans(world, self.patient) and not world.network.faults)
        require(model.allows(self.clinician, Item("", self.patient, "another hospital", "Patient")))
        await world.once(_load_schedule, hospital)
        caller = world.http(self.clinician)
        (await caller.put(f"{ROOT}/Patient/{account.hex()}/reminders", {"screening": True})).accepted()
        await world.network.pause(REMINDER_WAIT_S)
        await world.settle()
        chart = await world.call(self.patient, charts.read_chart, world.nodes, "PATRQT", account)
        has_reminder = any(b"Shingles vaccine" in bytes(record.payload) for record in chart)
        is_shared = model.covers(model.consents.values(), self.patient, hospital)
        has_limits = (
            model.other_accounts(self.patient, hospital)
            or model.blocks
            or "erased records" in model.states_of(self.patient)
        )
        latest_birth_date = (dates.day_of(model.now_ms()) - VACCINATION_AGE).isoformat()
        is_old_enough = world.person(self.patient).birth_date <= latest_birth_date
        if is_shared and is_old_enough and not has_limits and not has_reminder:
            raise Violation(NOTHING_LOST, f"{self.patient}'s chart has no reminder of her vaccination")
