"""An appointment at North becomes an Encounter and one draft claim, which is billed once on a shared card."""

from contextlib import suppress
from dataclasses import dataclass, field

from consilium import sdk
from consilium.applications.claims.tests import simulation as claims, x12_messages
from consilium.applications.claims.tests.simulation import APP, CLERK, PAYERS, PROVIDER, UNATTENDED_JOBS
from consilium.applications.visit.tests import simulation as visits
from consilium.applications.visit.tests.simulation import DOCTOR, HOUR_MS
from consilium.testkit.simulation.actions.filing import filing, read_as_colleague
from consilium.testkit.simulation.actions.people import DAY_MS, license_practitioner
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    USED_ONCE,
    Action,
    Skip,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.facts import is_contended
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    BlockEmployee,
    SetUp,
    Total,
    attempt_use,
    employee,
    may_work_on,
    staff_rule,
)

APPOINTMENTS = "/apps/visit/appointments"
DIAGNOSIS = {"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "J06.9"}
FIRST_CODE = 99_220
"""Each visit has its own service code, so that the ledger does not take two visits for one service."""
KEPT_MS = 29 * DAY_MS
NEXT_STEP_CHANCE = 0.35
"""The chance at each step that a visit moves on, so that most visits are billed within a story."""


@dataclass
class Appointment:
    """`service` names the performed service, and is stored once the Encounter is finished."""

    id: str
    start_ms: int
    code: str
    is_self_paid: bool
    service: Item
    billed: Fact = field(default_factory=Fact)


@dataclass
class Card:
    card: claims.cards.Card
    shared: Fact = field(default_factory=Fact)


@dataclass
class Clinic:
    """The appointments by their services' markers, and each patient's card."""

    appointments: dict = field(default_factory=dict)
    cards: dict = field(default_factory=dict)
    last_start_ms: int = 0


def appointments_within(world, period_ms):
    appointments = world.state(Clinic).appointments.values()
    return [entry for entry in appointments if world.model.is_before(entry.start_ms + period_ms)]


def unfinished_appointments(world):
    return [entry for entry in appointments_within(world, 0) if not entry.service.stored.holds]


def unbilled_appointments(world, *, has_card):
    """Return the finished, insured visits of active patients who have, or have not, shared a card."""
    cards = world.state(Clinic).cards
    return [
        entry
        for entry in appointments_within(world, KEPT_MS)
        if entry.service.stored.holds
        and not (entry.is_self_paid or entry.billed.holds)
        and world.model.is_active(patient := entry.service.patient)
        and world.model.allows(CLERK, entry.service)
        and has_card == bool(patient in cards and cards[patient].shared.holds)
    ]


def find(world, marker, period_ms):
    appointment = require(world.state(Clinic).appointments.get(marker))
    require(appointment in appointments_within(world, period_ms))
    return appointment


def service_rule(world, patient, is_self_paid, billed):
    """The doctor reads a visit's service. Only an insured visit reaches the clerk, and only a billed one the payer."""
    reviewers = [employee(payer, "reviewer") for payer in PAYERS]
    readers, other_jobs = ([DOCTOR], ()) if is_self_paid else ([DOCTOR, CLERK, *reviewers], UNATTENDED_JOBS)
    staff_may_read = staff_rule(world, patient, readers, other_jobs=other_jobs)

    def rule(reader):
        has_claim = billed.holds if reader.name in (patient, *reviewers) else True
        return all_of(has_claim, reader.name == patient or staff_may_read(reader))

    return rule


async def rows_with(world, reader, path, name, marker):
    rows = (await world.http(reader).get(f"{APP}/{path}")).accepted().json[name]
    return [row for row in rows if marker in markers_in(row)]


async def check_billing(world, appointment):
    """Check that a finished, insured visit has either one draft or one claim, and return the draft or None."""
    service, marker = appointment.service, appointment.service.marker
    drafts = await rows_with(world, CLERK, "drafts", "drafts", marker)
    sent_claims = await rows_with(world, CLERK, "desk/claims", "rows", marker)
    if len(drafts) > 1 or len(sent_claims) > 1:
        raise Violation(USED_ONCE, f"{marker} has {len(drafts)} drafts and {len(sent_claims)} claims")
    if world.model.owes(CLERK, service) and not world.network.faults:
        Total([(1, appointment.billed.holds)]).check(len(sent_claims), f"the number of claims for {marker}")
        if not drafts and not sent_claims:
            raise Violation(NOTHING_LOST, f"{marker} has neither a draft nor a claim")
    return drafts[0] if drafts else None


class Open(SetUp, frozen=True):
    """North opens a clinic with a doctor and a billing clerk, and two payers publish their plans."""

    async def prepare(self, world):
        await visits.Open.ensure(world)
        await claims.Open.ensure(world)


class Block(BlockEmployee, frozen=True):
    jobs = ("teledoctor", "clerk", "reviewer")


class Book(Action, frozen=True):
    """North books a visit in person for {patient}, with a reason ({reason}) and a service ({marker})."""

    weight = 2
    patient: str
    is_self_paid: bool
    reason: str
    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Clinic).appointments and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        return cls(pick(rng, world.model.patients), rng.random() < 0.25, new_marker(rng), new_marker(rng))

    async def run(self, world):
        require(Open.has_run(world))
        clinic, patient, now_ms = world.state(Clinic), world.patient(self.patient), world.model.now_ms()
        # The video visits of the group `visit` begin on the hour.
        start_ms = max((now_ms // HOUR_MS + 1) * HOUR_MS + HOUR_MS // 2, clinic.last_start_ms + HOUR_MS)
        require(start_ms < now_ms + 20 * HOUR_MS)
        clinic.last_start_ms, licence = start_ms, await world.once(license_practitioner, DOCTOR)
        offer, _ = await sdk.visit.offer(
            world.institution(PROVIDER).session,
            world.wallets[DOCTOR],
            licence,
            start_ms,
            minutes=20,
            places=1,
        )
        await world.settle()
        rule = staff_rule(world, self.patient, [DOCTOR])
        reason = world.add_item(Item(self.reason, self.patient, PROVIDER, "booking", rule=rule))
        booking = {"patient": patient.identity.hex(), "offer": offer.hex(), "place": 0, "region": "GB"}
        booking |= {"reason": self.reason, "is_self_paid": self.is_self_paid}
        with attempt_use(reason.stored, may_work_on(world, DOCTOR, reason), "a booking"):
            visit_id = (await world.http(DOCTOR).post(APPOINTMENTS, booking)).accepted().json["id"]
            billed, erased = Fact(), world.person(self.patient).erased
            rule = service_rule(world, self.patient, self.is_self_paid, billed)
            service = Item(self.marker, self.patient, PROVIDER, "service", erased=erased, rule=rule)
            code = str(FIRST_CODE + len(clinic.appointments))
            clinic.appointments[self.marker] = Appointment(
                visit_id, start_ms, code, self.is_self_paid, service, billed
            )

    def sentence(self):
        return super().sentence() + (" It is self-paid." if self.is_self_paid else "")


class Finish(Action, frozen=True):
    """The doctor tries to check the patient in and to finish the Encounter of {marker}, perhaps for a second time."""

    weight = 0.7
    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return bool(unfinished_appointments(world)) and rng.random() < NEXT_STEP_CHANCE

    @classmethod
    def choose(cls, world, rng):
        appointments = unfinished_appointments(world) or appointments_within(world, KEPT_MS)
        return cls(pick(rng, appointments).service.marker)

    async def run(self, world):
        appointment = find(world, self.marker, KEPT_MS)
        service, caller, path = appointment.service, world.http(DOCTOR), f"{APPOINTMENTS}/{appointment.id}"
        is_allowed = all_of(
            negate(service.erased.holds),
            may_work_on(world, DOCTOR, service),
            world.model.is_active(service.patient) or None,
            # The clinic may have cancelled a visit whose time has passed.
            service.stored.holds or world.model.is_before(appointment.start_ms) or None,
        )
        code = {"system": x12_messages.CPT, "code": appointment.code, "display": self.marker}
        with (
            filing(world, service, "Encounter") as entry,
            attempt_use(service.stored, is_allowed, "the end of a visit"),
        ):
            (await caller.post(f"{path}/check-in", {})).accepted()
            (await caller.post(f"{path}/finish", {"diagnoses": [DIAGNOSIS], "service": code})).accepted()
        await read_as_colleague(world, DOCTOR, entry)
        await check_billing(world, appointment)


class ShareCard(Action, frozen=True):
    """{patient} gets a card from {payer} if necessary, and shares it with North."""

    weight = 0.3
    patient: str
    payer: str

    @classmethod
    def is_due(cls, world, rng):
        return bool(unbilled_appointments(world, has_card=False)) and rng.random() < NEXT_STEP_CHANCE

    @classmethod
    def choose(cls, world, rng):
        appointments = (
            unbilled_appointments(world, has_card=False) or world.state(Clinic).appointments.values()
        )
        return cls(pick(rng, appointments).service.patient, rng.choice(PAYERS))

    async def run(self, world):
        require(Open.has_run(world))
        session, cards = world.patient(self.patient), world.state(Clinic).cards
        if self.patient not in cards:
            member = x12_messages.Person(f"SHARED{self.patient}".upper(), self.patient, "Simulated")
            cards[self.patient] = Card((await claims.issue_card(world, self.patient, self.payer, member))[0])
        with world.changing(cards[self.patient].shared):
            await sdk.claims.share_card(session, world.identity(PROVIDER), cards[self.patient].card.shown)


class WithdrawCard(Action, frozen=True):
    """{patient} withdraws the shared card."""

    weight = 0.3
    patient: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.state(Clinic).cards))

    async def run(self, world):
        session, card = world.patient(self.patient), require(world.state(Clinic).cards.get(self.patient))
        with world.changing(card.shared, to=False):
            await sdk.claims.share_card(session, world.identity(PROVIDER), card.card.shown, is_shared=False)


class SubmitDraft(Action, frozen=True):
    """The clerk adds the price to the draft of {marker}, and submits it twice if it has the patient's card."""

    marker: str

    @classmethod
    def is_due(cls, world, rng):
        return bool(unbilled_appointments(world, has_card=True)) and rng.random() < NEXT_STEP_CHANCE

    @classmethod
    def choose(cls, world, rng):
        appointments = (
            unbilled_appointments(world, has_card=True) or world.state(Clinic).appointments.values()
        )
        return cls(pick(rng, appointments).service.marker)

    async def run(self, world):
        appointment = find(world, self.marker, claims.RETENTION_MS)
        card = require(world.state(Clinic).cards.get(appointment.service.patient))
        payer = require(next((name for name in world.members if world.identity(name) == card.card.payer), ""))
        await claims.await_current_keys(world, payer)
        if (draft := await check_billing(world, appointment)) is None:
            return
        reference = card.card.shown.reference.hex()
        has_card = reference in [coverage["id"] for coverage in draft["coverages"]]
        if has_card and card.shared.holds is False:
            raise Violation(ONLY_ALLOWED, f"the draft of {self.marker} uses a card that is not shared")
        if not has_card and card.shared.holds and not world.network.faults and not is_contended():
            raise Violation(NOTHING_LOST, f"the draft of {self.marker} lacks the shared card")
        if has_card and not appointment.billed.holds:
            await self.submit(world, appointment, draft, reference)
            await check_billing(world, appointment)

    async def submit(self, world, appointment, draft, coverage):
        caller, path = world.http(CLERK), f"{APP}/drafts/{draft['id']}"
        line = {"code": appointment.code, "description": self.marker, "charge": "150"}
        changes = {"version": draft["version"], "coverage": coverage, "lines": [line]}
        approval = {"version": (await caller.post(f"{path}/changes", changes)).accepted().json["version"]}
        for _ in range(2):
            with attempt_use(appointment.billed, True, "a draft"):
                (await caller.post(f"{path}/submit", approval)).accepted()


@invariant("end")
async def each_visit_is_billed_at_most_once(world):
    for appointment in appointments_within(world, claims.RETENTION_MS):
        await check_billing(world, appointment)
        marker, claim_count, may_be_hidden = appointment.service.marker, 0, False
        for reviewer in (employee(payer, "reviewer") for payer in PAYERS):
            is_listed = False
            with suppress(Skip):
                rows = await rows_with(world, reviewer, "desk/claims?view=undecided", "rows", marker)
                claim_count, is_listed = (
                    claim_count + len(rows),
                    world.model.allows(reviewer, appointment.service),
                )
            may_be_hidden |= not is_listed
        is_billed = all_of(appointment.billed.holds, not may_be_hidden or None)
        Total([(1, is_billed)]).check(claim_count, f"the number of claims that the payers have for {marker}")
