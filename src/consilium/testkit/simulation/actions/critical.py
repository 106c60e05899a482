"""Laboratories report critical results in many forms, and each must reach a person or set off an alarm.

For example, North's laboratory flags a potassium as `Panic`, nine days after the specimen was taken. The model knows
only that the value was sent, and whether a clinician has acknowledged it. It has no rule about who must get it.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from http import HTTPStatus
from random import Random
from typing import Any, Final, Self

from consilium.testkit.simulation import inboxes
from consilium.testkit.simulation.actions import blocks, consents, inputs
from consilium.testkit.simulation.actions.inputs import HL7_TIME, employing_hospitals, senders_time
from consilium.testkit.simulation.callers import HttpRefusal
from consilium.testkit.simulation.declarations import REACHES_A_PERSON, Action, invariant, pick, require
from consilium.testkit.simulation.facts import note_read
from consilium.testkit.simulation.inboxes import View, working_clinicians
from consilium.testkit.simulation.model import Fact
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.25
UNKNOWN_FLAG: Final = "XQ"
"""A laboratory's own flag, which no operator has mapped. Its item need not be marked as critical."""
FLAGS: Final = ("HH", "LL", "AA", "CRIT", "Panic", "C^Critical^L", UNKNOWN_FLAG)
AGES_DAYS: Final = (0, 0, 9, 20)
ROUTES: Final = (
    "HL7 v2",
    "HL7 v2 with a wrong birth date",
    "HL7 v2 as an incomplete result",
    "FHIR",
    "a file",
)


@dataclass
class Result:
    """A critical result, and the hospital whose laboratory has sent it."""

    patient: str
    hospital: str
    flag: str
    accepted: Fact = field(default_factory=Fact)
    is_acknowledged: bool = False


class Results(dict[str, Result]):
    """The results by their values, each of which is unique."""


def _values_in(world: World, view: View) -> list[str]:
    return [value for value in world.state(Results) if any(value in part["value"] for part in view["parts"])]


def note_acknowledgement(world: World, view: View) -> None:
    """Remember that a clinician is about to acknowledge an item."""
    for value in _values_in(world, view):
        world.state(Results)[value].is_acknowledged = True


class Report(Action, frozen=True):
    """{hospital}'s laboratory reports {value} for {patient} through {route}, flagged {flag} and {age_days} days old."""

    weight = 8
    hospital: str
    patient: str
    route: str
    flag: str
    age_days: int
    value: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        hospital, patient = pick(rng, employing_hospitals(world)), pick(rng, world.model.patients)
        value = f"7.{len(world.state(Results)):03}1"
        return cls(hospital, patient, rng.choice(ROUTES), rng.choice(FLAGS), rng.choice(AGES_DAYS), value)

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and self.hospital in employing_hospitals(world))
        institution = world.institution(self.hospital)
        await world.once(inputs.register_number, self.hospital, self.patient)
        inputs.next_second(world)
        result = world.state(Results)[self.value] = Result(self.patient, self.hospital, self.flag)
        with world.changing(result.accepted):
            if self.route == "FHIR":
                subject = {"subject": {"reference": f"Patient/{world.identity(self.patient).hex()}"}}
                caller = world.http(require(working_clinicians(world, self.hospital))[0])
                (await caller.post("/fhir/Observation", self._observation(world) | subject)).accepted()
            elif self.route == "a file":
                content = inputs.bundle_file(
                    world, self.patient, self.hospital, (self.value, self._observation(world))
                )
                await inputs.import_file(world, institution, self.patient, content)
            else:
                await inputs.send_message(institution, self._message(world))

    def _observation(self, world: World) -> dict[str, Any]:
        code, _, display = self.flag.removesuffix("^L").partition("^")
        return {
            "resourceType": "Observation",
            "status": "final",
            "code": {"coding": [{"system": "http://loinc.org", "code": "2823-3"}], "text": "Potassium"},
            "effectiveDateTime": (senders_time(world) - timedelta(days=self.age_days)).isoformat(),
            "valueQuantity": {"value": float(self.value), "unit": "mmol/L"},
            "interpretation": [{"coding": [{"code": code, "display": display or code}]}],
        }

    def _message(self, world: World) -> bytes:
        collected = senders_time(world) - timedelta(days=self.age_days)
        status = "I" if "incomplete" in self.route else "F"
        segments = [
            f"OBR|1||{inputs.stable_id(self.value)}|2823-3^Potassium^LN|||{collected:{HL7_TIME}}{'|' * 18}{status}",
            f"OBX|1|NM|2823-3^Potassium^LN||{self.value}|mmol/L||{self.flag}|||{status}",
        ]
        patient = replace(world.person(self.patient), institution=self.hospital)
        if "wrong" in self.route:
            patient = replace(patient, birth_date="1931-11-27")
        return inputs.hl7_message(world, patient, "ORU^R01^ORU_R01", self.value, segments)


class BlockClinician(blocks.Block, frozen=True):
    """{patient} denies {reader} {scope} records for {days} days ({name})."""

    weight = 2

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        result = pick(rng, world.state(Results).values())
        clinician = pick(rng, working_clinicians(world, result.hospital))
        return cls(f"block {len(world.model.blocks) + 1}", result.patient, clinician, consents.ALL, 30)


class Acknowledge(Action, frozen=True):
    """{clinician} acknowledges the first of these results in the inbox."""

    weight = 4
    clinician: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, working_clinicians(world, pick(rng, world.state(Results).values()).hospital)))

    async def run(self, world: World) -> None:
        require(self.clinician in working_clinicians(world))
        views = await inboxes.list_items(world, self.clinician)
        view = require(
            next(
                (view for view in views if _values_in(world, view) and not inboxes.notices_in(world, view)),
                None,
            )
        )
        note_acknowledgement(world, view)
        for value in _values_in(world, view):  # An overlapping block hides the item.
            note_read((world.state(Results)[value].patient, self.clinician))
        path = f"/staff/inbox/{view['id']}/acknowledgement"
        if (
            reply := await world.http(self.clinician).post(path, {"version": view["version"]})
        ).status != HTTPStatus.CONFLICT:
            reply.accepted()


def _awaited(world: World) -> dict[str, Result]:
    """Return the unacknowledged results, unless the patient may be erased or the writer has left the network."""
    return {
        value: result
        for value, result in world.state(Results).items()
        if result.accepted.holds
        and not result.is_acknowledged
        and result.hospital in employing_hospitals(world)
        and world.person(result.patient).erased.holds is False
    }


async def _silent_result(world: World) -> str:
    """Describe a result that is in no inbox, and whose hospital's health report has no alarm for it."""
    views: list[View] = []
    for name in world.model.staff:
        person = world.person(name)
        if name in working_clinicians(world):
            views += await inboxes.list_items(world, name)
        elif "clinician" in person.roles and person.institution in world.members:
            with suppress(HttpRefusal):  # Another group may have suspended or dismissed this employee.
                views += await inboxes.list_items(world, name)
    shown_values = {
        value
        for view in views
        for value in _values_in(world, view)
        if view["is_critical"] or world.state(Results)[value].flag == UNKNOWN_FLAG
    }
    silent_results = {value: result for value, result in _awaited(world).items() if value not in shown_values}
    for value, result in silent_results.items():
        # Each result arrives in a message of its own, and so has an alarm of its own.
        silent_count = sum(other.hospital == result.hospital for other in silent_results.values())
        caller = world.http(next(iter(working_clinicians(world, result.hospital))))
        if (await caller.get("/health")).json.get("undelivered_critical_results", 0) < silent_count:
            return (
                f"{result.patient}'s critical {value} from {result.hospital} is in no inbox, and has no alarm"
            )
    return ""


@invariant("step")
async def each_result_is_open_or_acknowledged(world: World) -> None:
    """Look for every unacknowledged result as soon as no fault is in effect."""
    if not world.network.faults and _awaited(world):
        await inboxes.eventually(world, lambda: _silent_result(world), REACHES_A_PERSON)


at_the_end = invariant("end")(each_result_is_open_or_acknowledged.check)
