"""A prescription is filed in the chart, reaches its patient, is ordered from a pharmacy, dispensed and refilled."""

import secrets
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus

from consilium.applications.prescription import client
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.delivery import reference_of
from consilium.applications.prescription.tests import simulation as prescriptions
from consilium.applications.prescription.tests.messages import of_type, order, parameters
from consilium.applications.prescription.tests.simulation import Prescription, Prescriptions, find
from consilium.contracts.writing.reasons import REASON_MS
from consilium.testkit.simulation.actions.charts import get_from_chart
from consilium.testkit.simulation.actions.filing import (
    SecretCodes,
    filing,
    has_declined,
    read_as_colleague,
)
from consilium.testkit.simulation.actions.people import DAY_MS, HOSPITALS, hospitals
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    Action,
    Skip,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.facts import is_contended
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import GENERAL, Fact, Item, all_of, any_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    SetUp,
    attempt_use,
    employee,
    may_work_on,
    staff_rule,
)

APP = "/apps/prescription"
MEDICINES = {GENERAL: "Amoxicillin 500 mg", "hiv": "Dolutegravir 50 mg"}
PERMIT_MS = 30 * DAY_MS
PREPARE_CHANCE = 0.4


@dataclass
class Order:
    """`operation_count` is the prescription's when the order was sent. Any later operation ends the permit."""

    allergy: Item
    operation_count: int
    until_ms: int


class Orders(dict):
    """The orders that no pharmacist has looked at yet, by the prescription's marker and the pharmacy."""


class GuardianAccess(dict):
    """Whether each filed prescription was neither sensitive nor declined when it was issued, by its marker."""


def register_item(world, marker, patient, author, kind, category, readers):
    """Return an item that these employees read in the application, until the patient erases everything."""
    rule = staff_rule(world, patient, readers, needs_all_categories=category != GENERAL)
    return Item(marker, patient, author, kind, category, erased=world.person(patient).erased, rule=rule)


def readers_of(issuer):
    return [employee(issuer, "prescriber"), *(employee(pharmacy, "pharmacist") for pharmacy in HOSPITALS)]


def choose_marker(world, rng):
    return pick(rng, world.state(GuardianAccess))


async def prescribe(world, patient, hospital, category, marker, request, **options):
    require(Open.has_run(world) and world.model.is_active(patient) and hospital in world.members)
    prescriber, now_ms = employee(hospital, "prescriber"), world.model.now_ms()
    item = register_item(world, marker, patient, hospital, "prescription", category, readers_of(hospital))
    request = request | {"dosageInstruction": [{"text": marker}]}
    with (
        filing(world, item, "MedicationRequest") as entry,
        attempt_use(item.stored, may_work_on(world, prescriber, item), "a prescription"),
    ):
        body = parameters(request=request, **{"chart": True, **options})
        task, token = await prescriptions.issue(world, hospital, body)
        world.state(Prescriptions)[marker] = Prescription(item, request, now_ms, task, token)
        is_declined = has_declined(world, patient, hospital, "medications")
        world.state(GuardianAccess)[marker] = all_of(category == GENERAL, negate(is_declined))
        world.state(SecretCodes).update((token, slips.read(token).view.code))
    await read_as_colleague(world, prescriber, entry)


@contextmanager
def changing_dosage(world, original, hospital, marker):
    """End a prescription if the block issues its copy at the same hospital, because each copy has another dosage.

    A prescription that a pharmacy holds is only suspended, which the model treats as uncertain.
    """
    if hospital != original.item.author or original.cancelled.holds:
        yield
        return

    def can_be_ended():
        is_held = any_of(reservation.holds for reservation in original.held_by.values())
        return all_of(negate(is_held), may_work_on(world, employee(hospital, "prescriber"), original.item))

    could_be_ended, original.cancelled.holds = can_be_ended(), None
    yield
    if marker in world.state(Prescriptions) and could_be_ended and can_be_ended():
        original.cancelled.holds = True


async def had_basis(world, session, entry):
    """Return whether an entry's author certainly had a basis for writing it. An enrolment is one for a year."""
    enrolled_ms = (await session.identity_of(world.identity(entry.patient))).since_ms
    is_recent = world.model.is_before(enrolled_ms + REASON_MS)
    return entry.author == world.person(entry.patient).institution and is_recent


def may_receive_code(world, reader, item):
    """The patient receives every code, and a guardian those of the prescriptions that the chart would show."""
    model = world.model
    is_guardian = model.represents(reader, item.patient, as_guardian=True)
    if world.network.is_on_old_protocol:  # A block suspends a guardian only from protocol version 7.
        is_appointed = model.covers(model.guardians, item.patient, reader)
        is_guardian = is_guardian or all_of(is_appointed, negate(model.is_dead(reader)), None)
    as_guardian = all_of(
        is_guardian,
        world.state(GuardianAccess).get(item.marker),
        negate(has_declined(world, item.patient, item.author, "medications")),
    )
    is_available = all_of(negate(model.is_dead(item.patient)), negate(item.erased.holds))
    return all_of(reader == item.patient or as_guardian, is_available)


async def read_inbox(world, reader, patient, issuer):
    """Fetch a patient's prescriptions from their issuer, and compare the codes with the model."""
    issued = [
        prescription
        for marker, prescription in world.state(Prescriptions).items()
        if prescription.item.author == issuer and marker in world.state(GuardianAccess)
    ]
    owed = [
        prescription
        for prescription in issued
        if prescription.item.patient == patient
        and may_receive_code(world, reader, prescription.item)
        and world.model.is_before(prescription.issued_ms + prescriptions.VALID_MS)
    ]
    with world.attempt(bool(owed) or None, "a request for prescriptions"):
        identities = world.institution(issuer).identity, world.identity(patient)
        codes = {entry.code for entry in (await world.call(reader, client.inbox, *identities)).prescriptions}
        for prescription in issued:
            item, is_received = prescription.item, prescription.token in codes
            if is_received and may_receive_code(world, reader, item) is False:
                raise Violation(ONLY_ALLOWED, f"{reader} received the code of {item.marker}")
            if not is_received and prescription in owed and not world.network.faults and not is_contended():
                raise Violation(NOTHING_LOST, f"{reader} did not receive the code of {item.marker}")


class Open(SetUp, frozen=True):
    """Both hospitals' accredited prescribers and pharmacists begin to work from the charts."""

    async def prepare(self, world):
        await prescriptions.Open.ensure(world)


class Block(prescriptions.Block, frozen=True):
    pass


class Cancel(prescriptions.Cancel, frozen=True):
    """The prescriber tries to cancel {marker}."""


class Read(prescriptions.Read, frozen=True):
    """{pharmacy} and the prescriber look up {marker}."""


class Prescribe(Action, frozen=True):
    """{hospital} prescribes a {category} medicine for {patient} from the chart ({marker})."""

    weight = 3
    patient: str
    hospital: str
    category: str
    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(GuardianAccess) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        category = rng.choice((GENERAL, *MEDICINES))
        return cls(pick(rng, world.model.patients), pick(rng, hospitals(world)), category, new_marker(rng))

    async def run(self, world):
        medicine = {"text": MEDICINES[self.category]}
        request = order(
            world.identity(self.patient), world.model.now_ms(), medicationCodeableConcept=medicine
        )
        await prescribe(world, self.patient, self.hospital, self.category, self.marker, request)


class Refill(Action, frozen=True):
    """{hospital} copies {original} from the chart if it finds it there, and signs the refill ({marker})."""

    original: str
    hospital: str
    marker: str

    @classmethod
    def choose(cls, world, rng):
        return cls(choose_marker(world, rng), pick(rng, hospitals(world)), new_marker(rng))

    async def run(self, world):
        require(self.original in world.state(GuardianAccess))
        entry, prescriber = world.model.items[self.original], employee(self.hospital, "prescriber")
        caller, patient_id = world.http(prescriber), world.patient(entry.patient).identity.hex()
        path = f"/fhir/MedicationRequest?patient={patient_id}&_count=500"
        reply = await get_from_chart(world, prescriber, entry.patient, path)
        world.expect(NOTHING_LOST, prescriber, [entry], reply.body, reply.route)
        orders = [
            resource
            for resource in of_type(reply.json, "MedicationRequest")
            if self.original in markers_in(resource)
        ]
        if not orders:
            return
        if world.model.allows(prescriber, entry) is False:
            raise Violation(ONLY_ALLOWED, f"{prescriber} found {self.original} in the chart")
        query = {"patient": patient_id, "order": f"MedicationRequest/{orders[0]['id']}"}
        reply = await caller.post(f"{APP}/refills", query)
        # An order is unconfirmed, and cannot be refilled, if its author had no basis for writing to the chart.
        session = caller.institution.session
        if reply.status == HTTPStatus.NOT_FOUND and not await had_basis(world, session, entry):
            return
        if markers_in(reply.accepted().body) != {self.original}:
            raise Violation(NOTHING_LOST, f"the refill is not a copy of {self.original}")
        request = reply.json["parameters"]["parameter"][0]["resource"]
        request["identifier"] = [{"system": "https://practice.example/orders", "value": secrets.token_hex(4)}]
        options = {"not-duplicate": "This is a refill."}
        with changing_dosage(world, world.state(Prescriptions)[self.original], self.hospital, self.marker):
            await prescribe(
                world, entry.patient, self.hospital, entry.category, self.marker, request, **options
            )


class ReadInbox(Action, frozen=True):
    """{reader} asks {issuer} for {patient}'s prescriptions."""

    weight = 1.5
    reader: str
    patient: str
    issuer: str

    @classmethod
    def choose(cls, world, rng):
        model = world.model
        entry = model.items[choose_marker(world, rng)]
        representatives = [
            appointment.grantee
            for appointment in (*model.guardians, *model.delegates)
            if appointment.patient == entry.patient
        ]
        reader = pick(rng, [entry.patient, pick(rng, model.accounts), *representatives * 3])
        return cls(reader, entry.patient, entry.author)

    async def run(self, world):
        await read_inbox(world, self.reader, self.patient, self.issuer)


class SendOrder(Action, frozen=True):
    """The patient sends {marker} to {pharmacy}, and shares an allergy ({allergy})."""

    weight = 1.5
    marker: str
    pharmacy: str
    allergy: str

    @classmethod
    def choose(cls, world, rng):
        return cls(choose_marker(world, rng), pick(rng, hospitals(world)), new_marker(rng))

    async def run(self, world):
        prescription, pharmacy = find(world, self.marker), world.institution(self.pharmacy)
        item, session = prescription.item, world.patient(prescription.item.patient)
        require(prescription.cancelled.holds is False and not prescription.dispenses)
        readers = [employee(self.pharmacy, "pharmacist")]
        allergy = world.add_item(
            register_item(world, self.allergy, item.patient, self.pharmacy, "allergy", item.category, readers)
        )
        status = await client.look(session, slips.read(prescription.token))
        until_ms = world.model.now_ms() + PERMIT_MS
        permit = await client.allow(session, status, pharmacy.identity, until_ms)
        world.state(Orders)[self.marker, self.pharmacy] = Order(allergy, status.number, until_ms)
        with attempt_use(allergy.stored, True, "an order"):
            await client.send(session, pharmacy.identity, permit, allergies=[self.allergy])


class PrepareOrder(Action, frozen=True):
    """{pharmacy} opens its worklist, and tells the patient that {marker} is ready if it is listed."""

    weight = 0
    marker: str
    pharmacy: str

    @classmethod
    def is_due(cls, world, rng):
        return bool(world.state(Orders)) and rng.random() < PREPARE_CHANCE

    @classmethod
    def choose(cls, world, rng):
        marker, pharmacy = pick(rng, world.state(Orders))
        find(world, marker)
        require(pharmacy in world.members)
        return cls(marker, pharmacy)

    async def run(self, world):
        orders = world.state(Orders)
        patient_order = require(orders.get((self.marker, self.pharmacy)))
        prescription, pharmacist = find(world, self.marker), employee(self.pharmacy, "pharmacist")
        caller, slip, item = world.http(pharmacist), slips.read(prescription.token), prescription.item
        is_owed = all_of(
            patient_order.allergy.stored.holds,
            world.model.is_before(patient_order.until_ms),
            (await client.look(caller.institution.session, slip)).number == patient_order.operation_count,
            prescriptions.can_be_claimed(world, prescription, self.pharmacy, 1),
            negate(item.erased.holds),
        )
        for marker, pharmacy in orders:  # The pharmacy accepts all of its new orders.
            if pharmacy == self.pharmacy:
                world.state(Prescriptions)[marker].held_by[pharmacy].holds = None
        worklist = (await caller.post(f"{APP}/worklist")).accepted().json
        if world.network.faults:
            return
        del orders[self.marker, self.pharmacy]
        is_owed = is_owed and not is_contended()
        if slip.view.code not in [entry["slip"] for entry in worklist]:
            if is_owed:
                raise Violation(NOTHING_LOST, f"{self.pharmacy}'s worklist lacks the order for {self.marker}")
        elif is_owed:
            prescription.held_by[self.pharmacy].holds = True
            reply = (await caller.post(f"{APP}/details", {"token": slip.view.code})).accepted()
            world.expect(NOTHING_LOST, pharmacist, [item, patient_order.allergy], reply.body, reply.route)
            (await caller.post("/fhir/Task/$ready", parameters(token=slip.view.code))).accepted()
            inbox = await client.inbox(world.patient(item.patient), caller.institution.identity)
            states = [status.state for status in inbox.orders if status.prescription == reference_of(slip)]
            if states != ["ready"]:
                raise Violation(NOTHING_LOST, f"{item.patient} sees {states} for the order of {self.marker}")


class Dispense(Action, frozen=True):
    """{pharmacy} tries to dispense half of {marker}, and files that with a note that has the code ({note})."""

    weight = 2
    marker: str
    pharmacy: str
    note: str

    @classmethod
    def choose(cls, world, rng):
        marker = choose_marker(world, rng)
        held_by = world.state(Prescriptions)[marker].held_by
        holders = [pharmacy for pharmacy in hospitals(world) if held_by[pharmacy].holds]
        return cls(marker, pick(rng, [*hospitals(world), *holders * 3]), new_marker(rng))

    async def run(self, world):
        prescription, amount = find(world, self.marker), prescriptions.QUANTITY // 2
        item, name = prescription.item, f"dispense-{len(prescription.dispenses) + 1}"
        require(self.pharmacy in world.members and item.erased.holds is False)
        is_allowed = prescriptions.can_be_claimed(world, prescription, self.pharmacy, amount)
        note = register_item(
            world, self.note, item.patient, self.pharmacy, "dispense", item.category, readers_of(item.author)
        )
        prescription.dispenses[name] = (self.pharmacy, amount, note.stored)
        prescription.notes.append(note)
        text = f"{self.note}: the patient showed {prescription.token}."
        with filing(world, note, "MedicationDispense") as entry:
            await prescriptions.dispense(world, prescription, name, self.pharmacy, amount, is_allowed, text)
        if note.stored.holds is False:
            entry.filed = Fact()
        await read_as_colleague(world, employee(self.pharmacy, "prescriber"), entry)


@invariant("end")
async def every_patient_receives_their_codes(world):
    entries = [world.model.items[marker] for marker in world.state(GuardianAccess)]
    for patient, issuer in dict.fromkeys((entry.patient, entry.author) for entry in entries):
        with suppress(Skip):
            await read_inbox(world, patient, patient, issuer)
