"""Prescribers end prescribed medicines, and no pharmacy that can know of it may dispense them afterwards."""

from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from http import HTTPStatus

from consilium import sdk
from consilium.applications.prescription.tests import simulation as prescriptions
from consilium.applications.prescription.tests.messages import of_type, order, parameters
from consilium.applications.prescription.tests.simulation_decisions import are_all_alive, marked_state
from consilium.testkit.simulation.actions import consents
from consilium.testkit.simulation.actions.charts import get_from_chart
from consilium.testkit.simulation.actions.filing import wait_for_batches
from consilium.testkit.simulation.actions.people import hospitals
from consilium.testkit.simulation.declarations import (
    ONE_STATE,
    Action,
    Skip,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.model import GENERAL, Fact, Item
from consilium.testkit.simulation.workplaces import FIRST_ITEM_CHANCE, SetUp, employee

FREQUENCY = 0.2
MEDICINES = (
    "Ramipril 5 mg",
    "Pantoprazole 20 mg",
    "Cetirizine 10 mg",
    "Atenolol 50 mg",
    "Allopurinol 100 mg",
)
"""No other group uses these, and a story prescribes each of them once."""
CONSENT_CHANCE, ENDING_CHANCE = 0.7, 0.7
JOB_ROUNDS, JOB_ROUND_S = 3, 5
RETRY_ROUNDS = 3
MERGE_PATCH = {"Content-Type": "application/merge-patch+json"}


@dataclass
class Slip:
    """`refusing_pharmacies` are those that must not dispense any longer, each with the reason."""

    item: Item
    token: str
    issued_ms: int
    is_ended: bool = False
    refusing_pharmacies: dict = field(default_factory=dict)


class Slips(dict):
    """The prescriptions, by their medicines."""


def open_slips(world):
    return [medicine for medicine, slip in world.state(Slips).items() if not slip.is_ended]


def is_plain(world, hospital, patient):
    """Return whether no fault and no death is in effect."""
    return (
        not world.network.faults
        and world.model.is_active(patient)
        and are_all_alive(world, hospital, patient)
    )


async def entry_of(world, hospital, medicine, *, is_expected=False):
    """Return the chart entry of a prescription as a hospital's prescriber sees it, or skip the action."""
    item, prescriber = require(world.state(Slips).get(medicine)).item, employee(hospital, "prescriber")
    require(hospital in hospitals(world) and item.author in hospitals(world))
    require(is_plain(world, hospital, item.patient) and world.model.owes(prescriber, item))
    path = f"/fhir/MedicationRequest?patient={world.identity(item.patient).hex()}&_count=500"
    entries = of_type(
        (await get_from_chart(world, prescriber, item.patient, path)).accepted().json, "MedicationRequest"
    )
    entry = next(
        (entry for entry in entries if entry.get("medicationCodeableConcept") == {"text": medicine}), None
    )
    if entry is None and is_expected:
        raise Violation(ONE_STATE, f"a search at {hospital} no longer finds {medicine}")
    return require(entry)


async def let_jobs_run(world):
    for _ in range(JOB_ROUNDS):
        await world.settle()
        await world.network.pause(JOB_ROUND_S)


async def present_everywhere(world, medicine, *, except_at=""):
    slip = world.state(Slips)[medicine]
    require(
        (except_at or not world.network.faults)
        and world.model.is_before(slip.issued_ms + prescriptions.VALID_MS)
    )
    for pharmacy, reason in slip.refusing_pharmacies.items():
        if pharmacy in hospitals(world) and pharmacy != except_at:
            caller = world.http(employee(pharmacy, "pharmacist"))
            reply = await caller.post("/fhir/MedicationDispense/$dispense", parameters(token=slip.token))
            if reply.status < HTTPStatus.BAD_REQUEST:
                raise Violation(ONE_STATE, f"{pharmacy} dispensed {medicine}, although {reason}")
            if reply.status < HTTPStatus.INTERNAL_SERVER_ERROR and "prescription." not in reply.text:
                raise Violation(ONE_STATE, f"{pharmacy} refused {medicine} for another reason: {reply.text}")


@asynccontextmanager
async def without_gateway(world, hospital):
    if hospital:
        await world.institution(hospital).gateway.stop()
    try:
        yield
    finally:
        if hospital:
            await world.institution(hospital).start_gateway()


class Open(SetUp, frozen=True):
    """Both hospitals' prescribers and pharmacists begin their shifts."""

    async def prepare(self, world):
        await prescriptions.Open.ensure(world)


class Prescribe(Action, frozen=True):
    """{patient}'s hospital prescribes {medicine} from the chart."""

    is_interruptible = False
    patient: str
    medicine: str

    @classmethod
    def is_due(cls, world, rng):
        return not open_slips(world) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world) and not world.network.faults)
        medicines = [medicine for medicine in MEDICINES if medicine not in world.state(Slips)]
        return cls(pick(rng, world.model.patients), pick(rng, medicines))

    async def run(self, world):
        require(
            Open.has_run(world)
            and world.model.is_active(self.patient)
            and self.medicine not in world.state(Slips)
        )
        hospital, account = world.institution(self.patient), world.identity(self.patient)
        item = Item("", self.patient, hospital.name, "MedicationRequest", stored=Fact(True))
        require(hospital.name in hospitals(world) and is_plain(world, hospital.name, self.patient))
        require(world.model.owes(employee(hospital.name, "prescriber"), item))
        require(not await sdk.writing.lacks_reason(hospital.session, hospital.identity, account))
        request = order(account, world.model.now_ms(), medicationCodeableConcept={"text": self.medicine})
        with world.attempt(None, "a prescription"):
            _, token = await prescriptions.issue(
                world, hospital.name, parameters(request=request, chart=True)
            )
            world.state(Slips)[self.medicine] = Slip(item, token, world.model.now_ms())
            await wait_for_batches(world)


class GrantToColleague(consents.Grant, frozen=True):
    """{patient} lets {grantee} read {scope} records for {days} days ({name})."""

    weight = 0

    @classmethod
    def is_due(cls, world, rng):
        return bool(open_slips(world)) and not world.network.faults and rng.random() < CONSENT_CHANCE

    @classmethod
    def choose(cls, world, rng):
        item = world.state(Slips)[pick(rng, open_slips(world))].item
        consents_given = world.model.consents.values()
        others = [
            name for name in hospitals(world) if not world.model.covers(consents_given, item.patient, name)
        ]
        grantee = pick(rng, [name for name in others if name != item.author])
        return cls(f"consent {len(world.model.consents) + 1}", item.patient, grantee, GENERAL, 400)


class Stop(Action, frozen=True):
    """{hospital}'s prescriber stops {medicine} while the issuer's gateway is {issuer_state}."""

    weight = 3
    is_interruptible = False
    medicine: str
    hospital: str
    issuer_state: str

    @classmethod
    def is_due(cls, world, rng):
        return bool(open_slips(world)) and not world.network.faults and rng.random() < ENDING_CHANCE

    @classmethod
    def choose(cls, world, rng):
        item = world.state(Slips)[medicine := pick(rng, open_slips(world))].item
        readers = [name for name in hospitals(world) if world.model.owes(employee(name, "prescriber"), item)]
        hospital = pick(rng, [name for name in readers if name != item.author] * 3 + readers)
        return cls(
            medicine, hospital, "up" if hospital == item.author else rng.choice(("up", "down", "down"))
        )

    async def run(self, world):
        entry, slip = await entry_of(world, self.hospital, self.medicine), world.state(Slips)[self.medicine]
        session, account = world.institution(self.hospital).session, world.identity(slip.item.patient)
        require(not slip.is_ended and not await sdk.writing.lacks_reason(session, session.identity, account))
        decision = {
            "patient": account.hex(),
            "record": f"MedicationRequest/{entry['id']}",
            "kind": "stop",
            "reason": "Angioedema",
        }
        offline_issuer = (
            slip.item.author if self.issuer_state == "down" and self.hospital != slip.item.author else ""
        )
        async with without_gateway(world, offline_issuer):
            caller = world.http(employee(self.hospital, "prescriber"))
            outcome = (await caller.post("/apps/prescription/decisions", decision)).accepted().json
            slip.is_ended = True
            if not outcome["is_pending"]:
                if offline_issuer:
                    raise Violation(
                        ONE_STATE,
                        f"the doctor was told that {self.medicine} is blocked, but its issuer is offline",
                    )
                slip.refusing_pharmacies = dict.fromkeys(
                    hospitals(world), "the doctor was told that it is blocked"
                )
            elif world.model.owes(employee(self.hospital, "pharmacist"), slip.item) or world.model.covers(
                world.model.consents.values(), slip.item.patient, self.hospital
            ):
                slip.refusing_pharmacies = {self.hospital: "its own hospital's doctor has stopped it"}
            await world.network.pause(2)
            await present_everywhere(world, self.medicine, except_at=offline_issuer)
            if outcome["is_pending"]:
                slip.refusing_pharmacies = {}  # The patient may later withdraw the access that the pharmacy needs.
        await let_jobs_run(world)
        entry = await entry_of(world, self.hospital, self.medicine, is_expected=True)
        if (state := marked_state(entry)) != "stopped":
            raise Violation(
                ONE_STATE, f"a search at {self.hospital} shows the stopped {self.medicine} as {state}"
            )
        if offline_issuer and world.model.covers(
            world.model.consents.values(), slip.item.patient, offline_issuer
        ):
            for _ in range(RETRY_ROUNDS):
                await let_jobs_run(world)
            slip.refusing_pharmacies = dict.fromkeys(hospitals(world), "its issuer is back online")
            await present_everywhere(world, self.medicine)


class Withdraw(Action, frozen=True):
    """The issuer gives the chart entry of {medicine} the status {status}."""

    is_interruptible = False
    medicine: str
    status: str

    @classmethod
    def is_due(cls, world, rng):
        return bool(open_slips(world)) and not world.network.faults and rng.random() < ENDING_CHANCE / 2

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, open_slips(world)), rng.choice(("entered-in-error", "stopped", "cancelled")))

    async def run(self, world):
        slip = require(world.state(Slips).get(self.medicine))
        entry = await entry_of(world, slip.item.author, self.medicine)
        require(not slip.is_ended)
        caller, path = (
            world.http(employee(slip.item.author, "prescriber")),
            f"/fhir/MedicationRequest/{entry['id']}",
        )
        (await caller.request("PATCH", path, {"status": self.status}, MERGE_PATCH)).accepted()
        slip.is_ended = True
        await let_jobs_run(world)
        slip.refusing_pharmacies = dict.fromkeys(hospitals(world), f"its order is {self.status}")
        await present_everywhere(world, self.medicine)


@invariant("end")
async def no_ended_prescription_is_dispensed(world):
    for medicine in world.state(Slips):
        with suppress(Skip):
            await present_everywhere(world, medicine)
