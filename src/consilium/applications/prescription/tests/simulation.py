"""Doctors prescribe and cancel, and two pharmacies reserve and dispense, never more than was prescribed."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field

from consilium import sdk
from consilium.applications.prescription.tests.messages import of_type, order, parameters, signature
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    HOSPITALS,
    ISSUER,
    hospitals,
)
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    USED_ONCE,
    Action,
    Skip,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, any_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    PERMIT_MS,
    BlockEmployee,
    SetUp,
    Total,
    attempt_use,
    employ,
    employee,
    may_work_on,
    read_items,
    staff_rule,
    supplied_by_caller,
)

QUANTITY = 20
VALID_MS = 360 * DAY_MS
"""A prescription is valid for a year, and the stories leave it alone during its last days and afterwards."""


@dataclass
class Prescription:
    """`dispenses` has the pharmacy, the amount and the outcome of each dispense, by its name."""

    item: Item
    request: dict
    issued_ms: int
    task: str
    token: str
    cancelled: Fact = field(default_factory=Fact)
    held_by: dict = field(default_factory=lambda: {pharmacy: Fact() for pharmacy in HOSPITALS})
    dispenses: dict = field(default_factory=dict)
    notes: list = field(default_factory=list)
    may_have_died: bool = False
    """The issuer applies a death and its reversal with a delay, so either outcome is right from then on."""

    def dispensed(self):
        return Total((amount, outcome.holds) for _, amount, outcome in self.dispenses.values())


class Prescriptions(dict):
    """The issued prescriptions, by their markers."""


def find(world, marker):
    prescription = require(world.state(Prescriptions).get(marker))
    require(world.model.is_before(prescription.issued_ms + VALID_MS))
    require(prescription.item.author in world.members)
    return prescription


def note_possible_death(world, prescription):
    prescription.may_have_died |= world.model.is_dead(prescription.item.patient) is not False


def can_be_claimed(world, prescription, pharmacy, amount):
    """Return whether a pharmacy can take hold of a prescription that has at least `amount` left."""
    obstacles = [fact.holds for holder, fact in prescription.held_by.items() if holder != pharmacy]
    obstacles += [prescription.cancelled.holds, prescription.dispensed().is_at_least(QUANTITY - amount + 1)]
    note_possible_death(world, prescription)
    obstacles += [None] if prescription.may_have_died else []
    may_work = may_work_on(world, employee(pharmacy, "pharmacist"), prescription.item)
    return all_of(negate(any_of(obstacles)), may_work)


async def present(world, prescription, pharmacy, operation, **arguments):
    """Send a slip's token to a pharmacy's operation. The manual lets a presented slip be shown after an erasure."""
    caller, item = world.http(employee(pharmacy, "pharmacist")), prescription.item
    with supplied_by_caller(world, [item, *prescription.notes] if item.erased.holds else []):
        return (
            await caller.post(f"/fhir/{operation}", parameters(token=prescription.token, **arguments))
        ).accepted()


async def issue(world, hospital, request):
    """Draft and sign a prescription, and return the id of its Task and the patient's token."""
    prescriber = employee(hospital, "prescriber")
    caller, chain_id = world.http(prescriber), world.session(prescriber).chain_id
    # The responses repeat what the prescriber has typed, even if the patient has denied him its category.
    with supplied_by_caller(world, [world.model.items[marker] for marker in markers_in(request)]):
        draft = (await caller.post("/fhir/MedicationRequest/$draft", request)).accepted()
        (task,) = of_type(draft.json, "Task")
        body = signature(task, world.wallets[prescriber], chain_id)
        reply = (await caller.post(f"/fhir/Task/{task['id']}/$sign", body)).accepted()
    return task["id"], reply.json["identifier"][0]["value"]


async def dispense(world, prescription, name, pharmacy, amount, is_allowed, note=""):
    """Dispense an amount. A dispense with a note is also filed in the chart."""
    _, _, outcome = prescription.dispenses.setdefault(name, (pharmacy, amount, Fact()))
    resource = {
        "resourceType": "MedicationDispense",
        "id": name,
        "status": "completed",
        "medicationCodeableConcept": prescription.request["medicationCodeableConcept"],
        "quantity": {"value": amount, "unit": "capsule"},
    }
    arguments = (
        {"dispense": resource | {"note": [{"text": note}]}, "chart": True} if note else {"dispense": resource}
    )
    if is_allowed is not False:
        prescription.held_by[pharmacy].holds = None
    with attempt_use(outcome, is_allowed, f"the dispense {name}"):
        reply = await present(world, prescription, pharmacy, "MedicationDispense/$dispense", **arguments)
        if not reply.body and prescription.item.erased.holds is not False:
            return  # The gateway withholds a result that names an erased patient.
        (task,) = of_type(reply.json, "Task")
        if not world.network.faults and task["status"] != "in-progress":
            prescription.held_by[pharmacy].holds = False


async def check(world, prescription, pharmacy):
    """The pharmacy and the prescriber read a prescription, and both must see what has happened to it."""
    item, pharmacist = prescription.item, employee(pharmacy, "pharmacist")
    with world.attempt(may_work_on(world, pharmacist, item), "a request for a prescription"):
        reply = await present(world, prescription, pharmacy, "Task/$fetch")
        world.expect(NOTHING_LOST, pharmacist, [item], reply.body, reply.route)
        if not world.network.faults and item.erased.holds is False:
            amounts = [
                resource["quantity"]["value"] for resource in of_type(reply.json, "MedicationDispense")
            ]
            prescription.dispensed().check(sum(amounts), f"the dispensed quantity of {item.marker}")
    await read_items(
        world, employee(item.author, "prescriber"), f"/fhir/Task/{prescription.task}/$status", [item]
    )


class Open(SetUp, frozen=True):
    """Both hospitals hire a prescriber and a pharmacist, and all are accredited."""

    async def prepare(self, world):
        board, until_ms = world.institution(ISSUER).session, world.model.now_ms() + PERMIT_MS
        for hospital in HOSPITALS:
            prescriber = await employ(world, hospital, "prescriber", "clinician", "prescription.prescriber")
            pharmacist = await employ(world, hospital, "pharmacist", "prescription.pharmacist")
            await asyncio.gather(
                *(
                    sdk.prescription.accredit(board, subject, task, until_ms)
                    for task, person in (("prescribe", prescriber), ("dispense", pharmacist))
                    for subject in (person, world.identity(hospital))
                )
            )


class Block(BlockEmployee, frozen=True):
    jobs = ("prescriber", "pharmacist")


class Prescribe(Action, frozen=True):
    """{patient}'s hospital prescribes 20 capsules ({marker})."""

    weight = 2
    patient: str
    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Prescriptions) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        return cls(pick(rng, world.model.patients), new_marker(rng))

    async def run(self, world):
        require(Open.has_run(world) and world.model.is_active(self.patient))
        hospital, now_ms = world.institution(self.patient).name, world.model.now_ms()
        prescriber = employee(hospital, "prescriber")
        readers = [prescriber, *(employee(pharmacy, "pharmacist") for pharmacy in HOSPITALS)]
        rule = staff_rule(world, self.patient, readers)
        item = world.add_item(Item(self.marker, self.patient, hospital, "prescription", rule=rule))
        request = order(world.identity(self.patient), now_ms, dosageInstruction=[{"text": self.marker}])
        with attempt_use(item.stored, may_work_on(world, prescriber, item), "a prescription"):
            task, token = await issue(world, hospital, request)
            world.state(Prescriptions)[self.marker] = Prescription(item, request, now_ms, task, token)


class _OnPrescription(Action, frozen=True):
    marker: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.state(Prescriptions)))


class _AtPharmacy(Action, frozen=True):
    marker: str
    pharmacy: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.state(Prescriptions)), pick(rng, hospitals(world)))


class IssueAgain(_OnPrescription, frozen=True):
    """The prescriber tries to issue the order {marker} a second time."""

    weight = 0.5

    async def run(self, world):
        prescription = find(world, self.marker)
        with attempt_use(Fact(), False, f"a second prescription for the order {self.marker}"):
            await issue(
                world, prescription.item.author, prescription.request | {"note": [{"text": "Again."}]}
            )


class Dispense(Action, frozen=True):
    """{pharmacy} tries to dispense {amount} capsules of {marker} ({name})."""

    is_concurrent = True
    weight = 3
    name: str
    marker: str
    pharmacy: str
    amount: int

    @classmethod
    def choose(cls, world, rng):
        marker = pick(rng, world.state(Prescriptions))
        dispenses = world.state(Prescriptions)[marker].dispenses
        if dispenses and rng.random() < 0.25:
            name = pick(rng, dispenses)
            return cls(name, marker, *dispenses[name][:2])
        pharmacy = pick(rng, hospitals(world))
        return cls(f"dispense-{pharmacy}-{len(dispenses) + 1}", marker, pharmacy, rng.choice((5, 10, 20)))

    async def run(self, world):
        prescription = find(world, self.marker)
        is_allowed = all_of(
            can_be_claimed(world, prescription, self.pharmacy, self.amount),
            negate(prescription.item.erased.holds),
        )
        if self.name in prescription.dispenses and prescription.dispenses[self.name][2].holds is not False:
            is_allowed = None  # A repeated request may get its first result, but it must not dispense again.
        await dispense(world, prescription, self.name, self.pharmacy, self.amount, is_allowed)


class Race(_OnPrescription, frozen=True):
    """Both pharmacies try to dispense all of {marker} at the same moment."""

    async def run(self, world):
        prescription = find(world, self.marker)
        require(len(hospitals(world)) == len(HOSPITALS) and not prescription.dispenses)
        require(prescription.item.erased.holds is False)
        await asyncio.gather(
            *(dispense(world, prescription, f"race-{name}", name, QUANTITY, None) for name in HOSPITALS)
        )


class Reserve(_AtPharmacy, frozen=True):
    """{pharmacy} tries to reserve {marker}."""

    async def run(self, world):
        prescription = find(world, self.marker)
        reservation = prescription.held_by[self.pharmacy]
        is_allowed = (
            can_be_claimed(world, prescription, self.pharmacy, 1) if reservation.holds is False else None
        )
        with attempt_use(reservation, is_allowed, f"a reservation of {self.marker}"):
            await present(world, prescription, self.pharmacy, "Task/$accept")
        if world.network.faults and is_allowed is None:
            reservation.holds = None


class Release(_AtPharmacy, frozen=True):
    """{pharmacy} releases {marker}."""

    @classmethod
    def choose(cls, world, rng):
        marker = pick(rng, world.state(Prescriptions))
        held_by = world.state(Prescriptions)[marker].held_by
        return cls(marker, pick(rng, [pharmacy for pharmacy in held_by if held_by[pharmacy].holds]))

    async def run(self, world):
        prescription = find(world, self.marker)
        reservation = prescription.held_by[self.pharmacy]
        require(
            reservation.holds and may_work_on(world, employee(self.pharmacy, "pharmacist"), prescription.item)
        )
        reservation.holds = None
        await present(world, prescription, self.pharmacy, "Task/$release")
        if not world.network.faults:
            reservation.holds = False


class Cancel(_OnPrescription, frozen=True):
    """The prescriber tries to cancel {marker}."""

    weight = 0.7

    async def run(self, world):
        prescription = find(world, self.marker)
        prescriber = employee(prescription.item.author, "prescriber")
        require(prescription.cancelled.holds is False and may_work_on(world, prescriber, prescription.item))
        obstacles = [fact.holds for fact in prescription.held_by.values()]
        is_allowed = negate(any_of([*obstacles, prescription.dispensed().is_at_least(QUANTITY)]))
        with attempt_use(prescription.cancelled, is_allowed, f"the cancellation of {self.marker}"):
            (await world.http(prescriber).post(f"/fhir/Task/{prescription.task}/$cancel")).accepted()


class Read(_AtPharmacy, frozen=True):
    """{pharmacy} and the prescriber look up {marker}."""

    async def run(self, world):
        await check(world, find(world, self.marker), self.pharmacy)


@invariant("step")
async def no_more_is_dispensed_than_prescribed(world):
    for marker, prescription in world.state(Prescriptions).items():
        note_possible_death(world, prescription)
        if prescription.dispensed().least > QUANTITY:
            raise Violation(USED_ONCE, f"more of {marker} was dispensed than prescribed")


@invariant("end")
async def every_prescription_shows_what_was_dispensed(world):
    for marker in world.state(Prescriptions):
        with suppress(Skip):
            await check(world, find(world, marker), "North")
