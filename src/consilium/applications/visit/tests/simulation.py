"""Patients book video visits at North with vouchers. North receives one fee for each visit that took place."""

from dataclasses import dataclass, field

from consilium import sdk
from consilium.applications.accounts import contract as money
from consilium.applications.accounts.model.voucher import Voucher
from consilium.applications.visit import client, contract
from consilium.applications.visit.model import booking_token
from consilium.applications.visit.model.booking_note import Letter
from consilium.applications.visit.model.session_key import derive_session_key
from consilium.client import published_documents
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    ISSUER,
    license_practitioner,
)
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    Action,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import Fact, Item
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    PERMIT_MS,
    BlockEmployee,
    SetUp,
    Total,
    attempt_use,
    employ,
    employee,
    staff_rule,
)

DESK = "/staff/desk/visit"
CLINIC, CODE, FEE = "North", "GBP", 40_00
DOCTOR = employee(CLINIC, "teledoctor")
HOUR_MS = 3_600_000


@dataclass
class Visit:
    item: Item
    offer: client.ListedOffer
    voucher: Voucher
    token: booking_token.BookingToken
    kept: Fact = field(default_factory=Fact)
    cancelled: Fact = field(default_factory=Fact)

    @property
    def start_ms(self):
        return self.offer.offer.from_ms


@dataclass
class Clinic:
    currency: bytes = b""
    last_start_ms: int = 0
    visits: dict = field(default_factory=dict)


def find(world, marker):
    visit = require(world.state(Clinic).visits.get(marker))
    require(visit.item.stored.holds)
    return visit


def upcoming_visits(world):
    visits = world.state(Clinic).visits.values()
    return [
        visit
        for visit in visits
        if visit.item.stored.holds and world.model.is_before(visit.start_ms - HOUR_MS)
    ]


async def read_details(world):
    """The doctor reads the booking details, which the clinic keeps for 30 days after each visit."""
    visits = [
        visit
        for visit in world.state(Clinic).visits.values()
        if visit.item.stored.holds and world.model.is_before(visit.start_ms + 29 * DAY_MS)
    ]
    request = {"visits": [visit.token.visit.hex() for visit in require(visits)]}
    reply = (await world.http(DOCTOR).post(f"{DESK}/comes", request)).accepted()
    items = [visit.item for visit in visits if visit.cancelled.holds is False]
    world.expect(NOTHING_LOST, DOCTOR, items, reply.body, reply.route)


class Open(SetUp, frozen=True):
    """North hires a licensed doctor for video visits and publishes a consent form, and West issues pounds."""

    async def prepare(self, world):
        board, clinic = world.institution(ISSUER).session, world.institution(CLINIC).session
        doctor = await employ(world, CLINIC, "teledoctor", "clinician", "visit.clinician")
        await world.once(license_practitioner, DOCTOR)
        await client.permit(board, doctor, "GB", world.model.now_ms() + PERMIT_MS)
        form, _ = await published_documents.publish(
            clinic, b"I agree to a video visit.", "visit.form", 1, "text/plain"
        )
        await world.settle()
        await client.form(clinic, form)
        await sdk.accounts.open(board, CODE, 1_000 * FEE)
        world.state(Clinic).currency = (await sdk.accounts.currency(board, CODE)).id


class Block(BlockEmployee, frozen=True):
    jobs = ("teledoctor",)


class Book(Action, frozen=True):
    """North offers a slot in two days, and {patient} books it with a voucher ({marker})."""

    weight = 1.5
    patient: str
    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Clinic).visits and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        return cls(pick(rng, world.model.patients), new_marker(rng))

    async def run(self, world):
        require(Open.has_run(world))
        clinic, session, patient = (
            world.state(Clinic),
            world.institution(CLINIC).session,
            world.patient(self.patient),
        )
        start_ms = max(
            (world.model.now_ms() + 2 * DAY_MS) // HOUR_MS * HOUR_MS, clinic.last_start_ms + 2 * HOUR_MS
        )
        clinic.last_start_ms, licence = start_ms, await world.once(license_practitioner, DOCTOR)
        fee = client.Fee(clinic.currency, FEE, HOUR_MS)
        offer_id, _ = await client.offer(
            session, world.wallets[DOCTOR], licence, start_ms, minutes=20, places=1, fee=fee
        )
        offer = client.ListedOffer(offer_id, await session.state(contract.OFFERS, offer_id))
        bank = world.institution(ISSUER).session
        (voucher,), _ = await sdk.accounts.give(bank, clinic.currency, [2 * FEE], start_ms + PERMIT_MS // 5)
        await world.settle()
        rule = staff_rule(world, self.patient, [DOCTOR])
        item = world.add_item(Item(self.marker, self.patient, CLINIC, "booking", rule=rule))
        visit = clinic.visits[self.marker] = Visit(item, offer, voucher, booking_token.new())
        details = Letter(self.patient, reason=self.marker, patient=patient.identity)
        with attempt_use(item.stored, True, "a booking"):
            await client.book(patient, offer, 0, details, region="GB", voucher=voucher.code, own=visit.token)


class _OnVisit(Action, frozen=True):
    marker: str

    @classmethod
    def choose(cls, world, rng):
        return cls(
            pick(
                rng, [visit.item.marker for visit in upcoming_visits(world) if visit.cancelled.holds is False]
            )
        )

    async def run(self, world):
        visit = find(world, self.marker)
        require(visit in upcoming_visits(world) and visit.cancelled.holds is False)
        await self.perform(world, visit, world.session(visit.item.patient))


class BookAgain(_OnVisit, frozen=True):
    """Somebody tries to book the slot of {marker} a second time."""

    weight = 0.6

    async def perform(self, world, visit, patient):
        with attempt_use(Fact(), False, "a second booking of one slot"):
            await client.book(
                patient, visit.offer, 0, Letter("Somebody"), region="GB", voucher=visit.voucher.code
            )


class CancelAsPatient(_OnVisit, frozen=True):
    """The patient cancels the visit {marker} in good time."""

    weight = 0.4

    async def perform(self, world, visit, patient):
        with attempt_use(visit.cancelled, True, "a cancellation"):
            await client.cancel(patient, visit.token)


class CancelAsDoctor(_OnVisit, frozen=True):
    """The doctor cancels the visit {marker}."""

    weight = 0.4

    async def perform(self, world, visit, patient):
        with attempt_use(visit.cancelled, True, "a cancellation"):
            (await world.http(DOCTOR).post(f"{DESK}/cancel", {"visit": visit.token.visit.hex()})).accepted()


class Attend(_OnVisit, frozen=True):
    """Time passes until the visit {marker}. Both sides join and confirm it, and North tries to charge twice."""

    weight = 2

    async def perform(self, world, visit, patient):
        require(not world.network.faults)
        await world.network.jump((visit.start_ms - world.model.now_ms()) / 1_000)
        clinic, visit_id = world.institution(CLINIC).session, visit.token.visit
        session_key = derive_session_key(world.wallets[DOCTOR], clinic.chain_id, visit.offer.id)
        await client.join(patient, visit.token)
        await client.join(clinic, session_key, visit=visit_id)
        await world.settle()
        for is_allowed in (True, False):
            with attempt_use(visit.kept, is_allowed, f"a second end of the visit {self.marker}"):
                confirmation = client.confirming(patient, visit.token, clinic.clock_ms + HOUR_MS)
                await client.end(clinic, session_key, visit_id, confirmed=confirmation)


class Settle(Action, frozen=True):
    """North settles its visits, and the doctor reads the booking details."""

    @classmethod
    def choose(cls, world, rng):
        require(world.state(Clinic).visits)
        return cls()

    async def run(self, world):
        require(Open.has_run(world))
        await client.tidy(world.institution(CLINIC).session)
        await read_details(world)


@invariant("end")
async def only_a_kept_visit_costs_its_fee(world):
    clinic, session = world.state(Clinic), world.institution(CLINIC).session
    if not clinic.visits:
        return
    fees = 0
    for marker, visit in clinic.visits.items():
        fee = 2 * FEE - (await session.state(money.HOLDS, visit.voucher.hold)).amount
        Total([(FEE, visit.kept.holds)]).check(fee, f"the fee for {marker}")
        fees += fee
    income = sum(
        balance.units
        for balance in await sdk.accounts.balance(session)
        if balance.currency.id == clinic.currency
    )
    Total([(fees, True)]).check(income, "North's income from visits")
    await read_details(world)
