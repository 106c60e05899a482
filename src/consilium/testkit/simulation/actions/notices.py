"""Family doctors follow patients, hospitals report results, and clinicians work through their inboxes."""

from __future__ import annotations

from dataclasses import dataclass, replace
from http import HTTPStatus
from random import Random
from typing import Any, Final, Self

from consilium.client.operations.consent import followers
from consilium.testkit.simulation import inboxes
from consilium.testkit.simulation.actions import blocks, consents, critical, operations, people
from consilium.testkit.simulation.actions.charts import record_id_in
from consilium.testkit.simulation.actions.inputs import (
    HL7,
    HL7_TIME,
    URINE_COLOUR,
    hl7_message,
    is_current,
    next_second,
    register_number,
    send_message,
    senders_time,
    stable_id,
)
from consilium.testkit.simulation.actions.people import DAY_MS, hospitals
from consilium.testkit.simulation.declarations import Action, Violation, invariant, pick, require
from consilium.testkit.simulation.facts import note_read
from consilium.testkit.simulation.inboxes import NOTIFIED_ONCE, Inboxes, Notice, working_clinicians
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Fact, Item, all_of
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.3
FHIR: Final = "FHIR"
LOINC_CODES: Final = {GENERAL: "5778-6", "hiv": "75622-1"}
FLAGS: Final = "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation"
URGENCY: Final = 0.6
"""The chance at each step that a missing registration or consent comes next."""


@dataclass
class Report:
    """How a result was first sent, which its corrections repeat. `record_id` is its FHIR id, once that is known."""

    clinician: str
    route: str
    collected: str
    order_id: str = ""
    record_id: str = ""


class Reports(dict[str, Report]):
    """The report of each result, by the marker of its first version."""


async def send_result(world: World, notice: Notice, report: Report) -> None:
    """Send a result, or a correction of one, whose value is its marker."""
    item = notice.item
    caller, facts = world.http(report.clinician), [item.stored]
    if report.route == HL7:
        await world.once(register_number, item.author, item.patient)
    if item.corrects:
        facts.append(item.corrects.replaced)
        next_second(world)
    inboxes.add_notice(world, notice)
    world.state(Reports)[item.first_version.marker] = report
    with world.changing(*facts):
        if report.route == HL7:
            await send_message(caller.institution, _result_message(world, notice, report))
        elif item.corrects:
            observation = _observation(world, notice, report) | {"id": report.record_id}
            (await caller.put(f"/fhir/Observation/{report.record_id}", observation)).accepted()
        else:
            report.record_id = record_id_in(
                await caller.post("/fhir/Observation", _observation(world, notice, report))
            )


def _observation(world: World, notice: Notice, report: Report) -> dict[str, Any]:
    item = notice.item
    return {
        "resourceType": "Observation",
        "status": "corrected" if item.corrects else "final",
        "subject": {"reference": f"Patient/{world.identity(item.patient).hex()}"},
        "code": {"coding": [{"system": "http://loinc.org", "code": LOINC_CODES[item.category]}]},
        "effectiveDateTime": report.collected,
        "valueString": item.marker,
        "interpretation": [{"coding": [{"system": FLAGS, "code": "AA" if notice.is_critical else "N"}]}],
        **({"basedOn": [{"reference": f"ServiceRequest/{report.order_id}"}]} if report.order_id else {}),
    }


def _result_message(world: World, notice: Notice, report: Report) -> bytes:
    item, flag = notice.item, "AA" if notice.is_critical else "N"
    number, status = stable_id(item.first_version.marker), "C" if item.corrects else "F"
    segments = [
        f"OBR|1||{number}|{URINE_COLOUR}|||{report.collected}{'|' * 15}{senders_time(world):{HL7_TIME}}|||{status}",
        f"OBX|1|ST|{URINE_COLOUR}||{item.marker}|||{flag}|||{status}",
    ]
    patient = replace(world.person(item.patient), institution=item.author)
    return hl7_message(world, patient, "ORU^R01^ORU_R01", item.marker, segments)


def _followed(world: World) -> list[tuple[str, str]]:
    """Return each hospital and active patient with a registered family doctor."""
    return sorted(
        (hospital, patient)
        for (hospital, patient), following in world.state(Inboxes).followings.items()
        if following.is_registered and hospital in world.members and world.model.is_active(patient)
    )


class Hire(people.Hire, frozen=True):
    """{employer} hires the clinician {name}."""

    is_preparation = True
    weight = 0


class GrantToFollower(consents.Grant, frozen=True):
    """{patient} lets {grantee} read {scope} records for {days} days ({name})."""

    weight = 1

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return not world.model.consents and rng.random() < URGENCY

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        hospital, patient = pick(rng, _followed(world) or [("South", name) for name in world.model.patients])
        scope = rng.choice((GENERAL, GENERAL, consents.ALL))
        return cls(f"consent {len(world.model.consents) + 1}", patient, hospital, scope, 400)


class BlockFollower(blocks.Block, frozen=True):
    """{patient} denies {reader} {scope} records for {days} days ({name})."""

    weight = 3

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        hospital, patient = pick(rng, _followed(world))
        doctor = world.state(Inboxes).followings[hospital, patient].clinician
        reader, scope = rng.choice((doctor, doctor, hospital)), rng.choice((consents.ALL, "hiv"))
        return cls(f"block {len(world.model.blocks) + 1}", patient, reader, scope, 30)


class BackUp(operations.BackUp, frozen=True):
    """{member} takes a backup."""

    is_preparation = True

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, hospitals(world)))


class Restore(operations.Restore, frozen=True):
    """{member} loses its machine and restores its latest backup."""

    weight = 3


class Register(Action, frozen=True):
    """{clinician} tries to register as {patient}'s family doctor."""

    weight = 2
    is_interruptible = False
    clinician: str
    patient: str

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return not _followed(world) and rng.random() < URGENCY

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        grants = [(entry.grantee, entry.patient) for entry in world.model.consents.values()]
        pairs = [
            (name, patient)
            for name in working_clinicians(world)
            for patient in world.model.patients
            for _ in range(10 if (world.person(name).institution, patient) in grants else 1)
        ]
        return cls(*pick(rng, pairs))

    async def run(self, world: World) -> None:
        model, hospital = world.model, world.institution(self.clinician).name
        require(not world.network.faults and model.is_active(self.patient))
        foreign_record = Item("", self.patient, "", "Observation")
        with world.attempt(model.allows(self.clinician, foreign_record) or None, "a registration"):
            path = f"/staff/following/{world.identity(self.patient).hex()}"
            (await world.http(self.clinician).put(path, {})).accepted()
            following = world.state(Inboxes).followings[hospital, self.patient]
            following.clinician, following.is_registered = self.clinician, True
            for other_following in inboxes.other_followings(world, hospital, self.patient):
                other_following.is_registered = all_of(other_following.is_registered, None)


class StopOrResume(Action, frozen=True):
    """A patient stops a hospital's notices, or allows them again."""

    is_interruptible = False
    patient: str
    hospital: str
    is_stopped: bool

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        hospital, patient = pick(rng, _followed(world))
        return cls(patient, hospital, not world.state(Inboxes).followings[hospital, patient].is_stopped)

    async def run(self, world: World) -> None:
        require(not world.network.faults and self.hospital in hospitals(world))
        session, hospital_id = world.patient(self.patient), world.identity(self.hospital)
        await followers.change(session, hospital_id, is_stopped=self.is_stopped)
        world.state(Inboxes).followings[self.hospital, self.patient].is_stopped = self.is_stopped
        for following in inboxes.other_followings(world, self.hospital, self.patient):
            if following.is_stopped != self.is_stopped:
                following.is_stopped = None

    def sentence(self) -> str:
        return f"{self.patient} {'stops' if self.is_stopped else 'resumes'} {self.hospital}'s notices."


class ReportResult(Action, frozen=True):
    """{clinician} reports a {urgency} {category} result for {patient} through {route} ({marker})."""

    weight = 10
    clinician: str
    patient: str
    category: str
    urgency: str
    route: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        hospital, patient = pick(rng, _followed(world))
        names = working_clinicians(world)
        outsiders = [name for name in names if world.person(name).institution != hospital]
        category, route = rng.choice(((GENERAL, FHIR), (GENERAL, HL7), ("hiv", FHIR)))
        urgency = rng.choice(("critical", "critical", "normal"))
        return cls(pick(rng, names + outsiders * 3), patient, category, urgency, route, new_marker(rng))

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient))
        hospital, now = world.institution(self.clinician).name, senders_time(world)
        item = Item(self.marker, self.patient, hospital, "Observation", self.category, writer=self.clinician)
        report = Report(
            self.clinician, self.route, f"{now:{HL7_TIME}}" if self.route == HL7 else now.isoformat()
        )
        await send_result(world, Notice(item, world.model.now_ms(), self.urgency == "critical"), report)


class CorrectResult(Action, frozen=True):
    """The laboratory corrects the result {marker} to a critical one ({new_marker})."""

    weight = 5
    marker: str
    new_marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        markers = [marker for marker in world.state(Inboxes).notices if cls._is_possible(world, marker)]
        return cls(pick(rng, markers), new_marker(rng))

    @staticmethod
    def _is_possible(world: World, marker: str) -> bool:
        item = require(world.state(Inboxes).notices.get(marker)).item
        report = world.state(Reports).get(item.first_version.marker)
        return (
            report is not None
            and is_current(world, item)
            and world.model.is_active(item.patient)
            and world.model.owes(report.clinician, item)
        )

    async def run(self, world: World) -> None:
        require(self._is_possible(world, self.marker))
        earlier = world.state(Inboxes).notices[self.marker]
        item = replace(
            earlier.item,
            marker=self.new_marker,
            stored=Fact(),
            erased=Fact(),
            replaced=Fact(),
            corrects=earlier.item,
        )
        notice = Notice(item, earlier.sent_ms, is_critical=True, orderer=earlier.orderer)
        await send_result(world, notice, world.state(Reports)[item.first_version.marker])


class Acknowledge(Action, frozen=True):
    """{clinician} acknowledges the first item in the inbox, and looks at the finished ones."""

    weight = 5
    clinician: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(world.state(Inboxes).notices)
        return cls(pick(rng, working_clinicians(world)))

    async def run(self, world: World) -> None:
        caller, views = world.http(self.clinician), await inboxes.list_items(world, self.clinician)
        view = require(next((view for view in views if inboxes.notices_in(world, view)), None))
        critical.note_acknowledgement(world, view)
        for notice in inboxes.notices_in(world, view):
            notice.closed_hospitals.add(caller.institution.name)
            note_read((notice.item.patient, self.clinician))  # An overlapping block hides the item.
        reply = await caller.post(f"/staff/inbox/{view['id']}/acknowledgement", {"version": view["version"]})
        if reply.status != HTTPStatus.CONFLICT:
            reply.accepted()
            world.state(Inboxes).acknowledged_versions[view["id"]] = view["version"]
        await inboxes.list_items(world, self.clinician, "done")


class BeAbsent(Action, frozen=True):
    """{clinician} is absent for {days} days, and the colleagues take over the open items."""

    is_interruptible = False
    clinician: str
    days: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults and world.state(Inboxes).notices)
        return cls(pick(rng, working_clinicians(world)), rng.choice((1, 14)))

    async def run(self, world: World) -> None:
        require(not world.network.faults)
        model, caller = world.model, world.http(self.clinician)
        views = await inboxes.list_items(world, self.clinician)
        path = f"/staff/absences/{world.identity(self.clinician).hex()}"
        (await caller.put(path, {"until_ms": model.now_ms() + self.days * DAY_MS})).accepted()
        for colleague in working_clinicians(world, caller.institution.name):
            item_ids = {view["id"] for view in await inboxes.list_items(world, colleague)}
            for view in views:
                notices = inboxes.notices_in(world, view)
                if view["id"] not in item_ids and any(model.owes(colleague, entry.item) for entry in notices):
                    raise Violation(
                        NOTIFIED_ONCE, f"{colleague} lacks the absent {self.clinician}'s item {view}"
                    )


@invariant("step")
async def new_records_reach_the_right_people(world: World) -> None:
    """Check each new record's notices as soon as no fault is in effect."""
    notices = world.state(Inboxes).notices.values()
    for notice in notices:
        inboxes.observe(world, notice)
    if not world.network.faults and any(notice.is_pending for notice in notices):
        await inboxes.check_inboxes(world)


@invariant("end")
async def no_notice_is_lost_or_doubled(world: World) -> None:
    """Every clinician looks at their inbox once more."""
    if world.state(Inboxes).notices:
        await inboxes.check_inboxes(world)
