"""North's nurse assigns pulse monitors, whose readings must reach only their own patient's trend, once each."""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime
from urllib.parse import urlencode

from joserfc import jwt
from joserfc.jwk import ECKey

from consilium.client import new_id
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
)
from consilium.testkit.simulation.declarations import (
    DRAINED,
    ONLY_ALLOWED,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.model import Disclosure, Fact, all_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    BlockEmployee,
    SetUp,
    Total,
    attempt_use,
    employ,
    employee,
    staff_rule,
)
from consilium.testkit.simulation.world import DRAIN_POLL

APP = "/apps/devices"
CLINIC, HUB, PLAN = "North", "device-hub", "heart"
NURSE = employee(CLINIC, "monitor")
SERIALS = ("PULSE-1", "PULSE-2")
NORMAL_PULSE, HIGH_PULSE, READINGS_MAX = 50, 130, 60
TREND_MS = 89 * DAY_MS


@dataclass
class Reading:
    """A reading has no text for a marker, so its unique value identifies it."""

    patient: str
    time_ms: int
    stored: Fact = field(default_factory=Fact)


@dataclass
class Ward:
    """`patients` has each device's patient. That is empty for a free device, and None after an interrupted change."""

    key: ECKey | None = None
    patients: dict = field(default_factory=lambda: dict.fromkeys(SERIALS, ""))
    assigned_ms: int = 0
    readings: dict = field(default_factory=dict)
    alerted_patients: set = field(default_factory=set)


def may_see(world, patient):
    rule = staff_rule(world, patient, [NURSE], needs_all_categories=True)
    return all_of(rule(world.person(NURSE)), negate(world.person(patient).erased.holds))


async def upload(world, resource):
    """Send an Observation as the hub's backend service."""
    clinic, key = world.institution(CLINIC), world.state(Ward).key
    claims = {"iss": HUB, "sub": HUB, "aud": f"{clinic.gateway_url}/smart/token", "jti": new_id().hex()}
    claims["exp"] = world.gateway_time_ms(CLINIC) // 1_000 + 240
    form = {
        "grant_type": "client_credentials",
        "scope": "__devices.submit",
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
        "client_assertion": jwt.encode({"alg": "ES384", "kid": key.kid}, claims, key, algorithms=["ES384"]),
    }
    hub = world.caller(HUB, clinic)
    reply = await hub.post(
        "/smart/token", urlencode(form), {"Content-Type": "application/x-www-form-urlencoded"}
    )
    hub.token = reply.accepted().json["access_token"]
    (await hub.post("/fhir/Observation/$submit", resource)).accepted()


async def check_trend(world, patient):
    readings, is_allowed = world.state(Ward).readings, may_see(world, patient)
    with world.attempt(is_allowed, f"the nurse's request for {patient}'s trend"):
        reply = await world.http(NURSE).get(f"{APP}/patients/{world.identity(patient).hex()}/trends?days=90")
        values = [int(value) for trend in reply.accepted().json["trends"] for value in trend["values"]]
        if values:
            world.model.disclosures.append(Disclosure(NURSE, patient, world.model.now_ms(), reply.route))
        merged_accounts = world.model.merged_with(patient, CLINIC)
        owners = {patient, *(name for name in merged_accounts if may_see(world, name) is not False)}
        if any(readings[value].patient not in owners for value in values):
            raise Violation(ONLY_ALLOWED, f"{patient}'s trend {values} has a reading that is not theirs")
        for value, reading in readings.items():
            if (
                may_see(world, patient)  # An erasure may have overlapped the request.
                and reading.patient == patient
                and world.model.is_before(reading.time_ms + TREND_MS)
            ):
                Total([(1, reading.stored.holds)]).check(
                    values.count(value), f"the count of {patient}'s pulse {value}"
                )


async def open_alerts(world, patient):
    alerts = (await world.http(NURSE).get(f"{APP}/alerts")).accepted().json["alerts"]
    return [
        alert for alert in alerts if alert["patient"] == world.identity(patient).hex() and alert["responder"]
    ]


async def wait_for_alerts(world, patient):
    """Return a patient's alerts after they have reached the ledger."""
    if not (alerts := await DRAIN_POLL.poll(lambda: open_alerts(world, patient))):
        raise Violation(DRAINED, f"{patient}'s high pulse has raised no alert")
    return alerts


class Open(SetUp, frozen=True):
    """North hires a monitoring nurse, registers a device hub, and defines a plan for a high pulse."""

    async def prepare(self, world):
        clinic, key_file = world.institution(CLINIC), world.network.folder / "hub.json"
        nurse = await employ(world, CLINIC, "monitor", "devices.monitoring-nurse")
        key = world.state(Ward).key = ECKey.generate_key("P-384", auto_kid=True)
        key_file.write_text(json.dumps({"keys": [key.as_dict(private=False)]}))
        options = (
            "--name",
            HUB,
            "--keys",
            str(key_file),
            "--answers",
            nurse.hex(),
            "--scope",
            "__devices.submit",
        )
        await clinic.command("gateway", "clients", "add", HUB, *options)
        await clinic.command(
            "devices", "plan", PLAN, "pulse above 120", "--ask", clinic.identity.hex(), "--yes"
        )


class Block(BlockEmployee, frozen=True):
    jobs = ("monitor",)


class Assign(Action, frozen=True):
    """The nurse takes back {serial} if it is in use, clears it, and assigns it to {patient}."""

    serial: str
    patient: str

    @classmethod
    def is_due(cls, world, rng):
        return not any(world.state(Ward).patients.values()) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        return cls(rng.choice(SERIALS), pick(rng, world.model.patients))

    async def run(self, world):
        require(Open.has_run(world) and world.model.is_active(self.patient) and may_see(world, self.patient))
        ward, nurse = world.state(Ward), world.http(NURSE)
        # After a clock has been set back, the change would be backdated, and would move earlier readings.
        times_ms = [ward.assigned_ms, *(reading.time_ms for reading in ward.readings.values())]
        require(world.gateway_time_ms(CLINIC) > max(times_ms))
        try:
            await self._reassign(world, nurse)
        finally:
            ward.assigned_ms = world.gateway_time_ms(CLINIC)

    async def _reassign(self, world, nurse):
        patients = world.state(Ward).patients
        previous_patient, patients[self.serial] = patients[self.serial], None
        if previous_patient != "":
            is_assigned = previous_patient and world.model.is_active(previous_patient)
            with world.attempt(is_assigned or None, "a release"):
                (await nurse.post(f"{APP}/releases", {"serial": self.serial})).accepted()
        assignment = {
            "serial": self.serial,
            "patient": world.identity(self.patient).hex(),
            "plan": PLAN,
            "is_cleared": True,
        }
        (await nurse.post(f"{APP}/assignments", assignment)).accepted()
        patients[self.serial] = self.patient


class Measure(Action, frozen=True):
    """{serial} sends a {level} pulse twice."""

    weight = 3
    serial: str
    level: str

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        return cls(rng.choice(SERIALS), rng.choice(("normal", "normal", "high")))

    async def run(self, world):
        ward, patient = world.state(Ward), world.state(Ward).patients[self.serial]
        require(Open.has_run(world) and patient is not None and len(ward.readings) < READINGS_MAX)
        await world.network.pause(0.01)  # The reading is taken after the assignment.
        value = (HIGH_PULSE if self.level == "high" else NORMAL_PULSE) + len(ward.readings)
        now_ms = world.gateway_time_ms(CLINIC)  # The gateway sets the devices' clocks.
        require(now_ms > ward.assigned_ms)  # A clock may have been set back.
        resource = {
            "resourceType": "Observation",
            "id": new_id().hex(),
            "status": "final",
            "code": {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]},
            "device": {"identifier": {"system": "urn:serial", "value": self.serial}},
            "effectiveDateTime": datetime.fromtimestamp(now_ms / 1_000, UTC).isoformat(),
            "valueQuantity": {"value": value, "code": "/min", "system": "http://unitsofmeasure.org"},
        }
        reading = ward.readings[value] = Reading(patient, now_ms)
        is_allowed = bool(patient) and negate(world.person(patient).erased.holds)
        if patient and (world.network.faults or world.model.is_dead(patient) is not False):
            is_allowed = None  # A gateway that cannot reach its node may not know of an erasure.
        with attempt_use(reading.stored, is_allowed, f"a reading from {self.serial}, which has no patient"):
            for _ in range(2):
                await upload(world, resource)
        if reading.stored.holds and self.level == "high":
            ward.alerted_patients.add(patient)


class _ForPatient(Action, frozen=True):
    patient: str

    @classmethod
    def choose(cls, world, rng):
        return cls(
            pick(rng, [reading.patient for reading in world.state(Ward).readings.values() if reading.patient])
        )


class ReadTrend(_ForPatient, frozen=True):
    """The nurse tries to read {patient}'s trend."""

    weight = 1.5

    async def run(self, world):
        require(any(reading.patient == self.patient for reading in world.state(Ward).readings.values()))
        await check_trend(world, self.patient)


class Respond(_ForPatient, frozen=True):
    """The nurse acknowledges and closes {patient}'s alerts."""

    is_interruptible = False

    async def run(self, world):
        alerted_patients = world.state(Ward).alerted_patients
        require(
            self.patient in alerted_patients and may_see(world, self.patient) and not world.network.faults
        )
        for alert in await wait_for_alerts(world, self.patient):
            for step, body in (("acknowledgement", None), ("closure", {"note": "The patient is well."})):
                (await world.http(NURSE).post(f"{APP}/alerts/{alert['id']}/{step}", body)).accepted()
        alerted_patients.remove(self.patient)


@invariant("end")
async def every_reading_is_stored_and_every_high_pulse_has_an_alert(world):
    ward = world.state(Ward)
    for patient in sorted({reading.patient for reading in ward.readings.values()} - {""}):
        await check_trend(world, patient)
        if patient in ward.alerted_patients and may_see(world, patient):
            await wait_for_alerts(world, patient)
