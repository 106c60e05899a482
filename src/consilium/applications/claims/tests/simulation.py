"""North bills two payers, who decide and pay. No service is billed or paid twice."""

from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date

from consilium import sdk
from consilium.applications.accounts.contract import Part
from consilium.applications.claims.model import cards
from consilium.applications.claims.tests import x12_messages
from consilium.applications.claims.workflows import patient_claims
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    ISSUER,
)
from consilium.testkit.simulation.callers import HttpRefusal
from consilium.testkit.simulation.declarations import (
    DRAINED,
    NOTHING_LOST,
    Action,
    Skip,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, any_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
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
    today,
)
from consilium.testkit.simulation.world import DRAIN_POLL

APP = "/apps/claims"
PROVIDER, PAYERS = "North", ("South", "East")
CLERK = employee(PROVIDER, "clerk")
UNATTENDED_JOBS = ("biller", "assessor")
CODES = ("99213", "80053")
FUNDS = 100_000_00
RETENTION_MS = 360 * DAY_MS
"""The stories leave a claim alone after this period, because its filing limit and its retention end."""


@dataclass
class Coverage:
    id: str
    card: cards.Card
    member: x12_messages.Person


@dataclass
class Claim:
    """An X12 claim is `item.stored` once it is queued, and `submitted` once it is on the ledger."""

    item: Item
    payer: str
    code: str
    day: date
    route: str
    dollars: int
    created_ms: int
    provider_key: bytes
    submitted: Fact = field(default_factory=Fact)
    granted: Fact = field(default_factory=Fact)
    denied: Fact = field(default_factory=Fact)
    voided: Fact = field(default_factory=Fact)
    paid: Fact = field(default_factory=Fact)


class Coverages(dict):
    """The coverages whose cards North has registered, by patient and payer."""


class Claims(dict):
    """The claims by their markers, which are also their numbers."""


def current_claims(world):
    return [
        claim
        for claim in world.state(Claims).values()
        if world.model.is_before(claim.created_ms + RETENTION_MS)
    ]


def is_new_service(world, new_claim):
    """Return whether no active claim, to either payer, has the same service."""
    duplicates = [
        # An 837 and a form may differ in the performer, and the payer reviews such a pair.
        all_of(
            claim.submitted.holds,
            negate(claim.voided.holds),
            claim.route == new_claim.route or None,
            # The manual promises to detect a duplicate only if the provider has used the same keys for both claims.
            claim.provider_key == new_claim.provider_key or None,
            claim.denied.holds is False or None,
        )
        for claim in world.state(Claims).values()
        if (claim.item.patient, claim.code, claim.day)
        == (new_claim.item.patient, new_claim.code, new_claim.day)
    ]
    return negate(any_of(duplicates))


async def send_form(world, claim, coverage):
    line = {
        "code": claim.code,
        "day": claim.day,
        "charge": str(claim.dollars),
        "description": claim.item.marker,
    }
    form = {"number": claim.item.marker, "lines": [line]}
    (await world.http(CLERK).post(f"{APP}/desk/members/{coverage.id}/claims", form)).accepted()
    claim.item.stored.holds = True


async def send_837(world, claim, coverage):
    billed = x12_messages.Billed(
        claim.item.marker, coverage.member, [(claim.code, str(claim.dollars))], claim.day
    )
    message = x12_messages.claims(billed, control=len(world.state(Claims))).decode()
    message = message.replace(f"{x12_messages.TODAY:%Y%m%d}", f"{today(world):%Y%m%d}")
    with supplied_by_caller(world, [claim.item]):
        reply = await world.http(CLERK).post(f"{APP}/x12", message, {"Content-Type": "application/edi-x12"})
    status = reply.accepted().text.rpartition("STC*")[2][:2]
    claim.item.stored.holds = status in ("A1", "A2")
    if status == "A1":  # The ledger decides later, when the claim may no longer be a duplicate.
        claim.submitted.holds = None
    if status != "A2":
        raise HttpRefusal(reply)


async def wait_for_keys(world, *keys):
    """Let the gateways notice replaced keys, because they cache identities for ten seconds."""
    await world.network.jump(15)


async def await_current_keys(world, payer):
    await world.once(wait_for_keys, *(world.institution(name).wallet.point for name in (PROVIDER, payer)))


async def issue_card(world, patient, payer, member):
    """Let a payer cover a patient, and return the card and its code for providers."""
    reviewer = world.http(employee(payer, "reviewer"))
    request = {
        "patient": world.identity(patient).hex(),
        "plan": "northstar-gold",
        "resource": member.coverage() | {"period": {"start": "2030-01-01"}},
        "payor": "Northstar Health",
    }
    codes = (await reviewer.post(f"{APP}/coverages", request)).accepted().json
    await world.settle()
    return cards.Card(world.identity(payer), cards.read(codes["patient_code"])), codes["code"]


async def submit(world, marker, patient, payer, code, day, route):
    coverage = require(world.state(Coverages).get((patient, payer)))
    provider_key = world.institution(PROVIDER).wallet.point
    readers = (CLERK, employee(payer, "reviewer"))
    staff_may_read = staff_rule(
        world, patient, readers, needs_all_categories=route == "an 837", other_jobs=UNATTENDED_JOBS
    )
    await await_current_keys(world, payer)
    item = Item(
        marker,
        patient,
        PROVIDER,
        "claim",
        rule=lambda reader: reader.name == patient or staff_may_read(reader),
    )
    world.add_item(item)
    claim = Claim(
        item, payer, code, day, route, 100 + len(world.state(Claims)), world.model.now_ms(), provider_key
    )
    is_erased = world.person(patient).erased.holds
    is_allowed = all_of(is_new_service(world, claim), negate(is_erased), may_work_on(world, CLERK, item))
    world.state(Claims)[marker] = claim
    with attempt_use(claim.submitted, is_allowed, f"the claim {marker}"):
        await (send_837 if route == "an 837" else send_form)(world, claim, coverage)


async def list_claims(world, reader):
    """Read an employee's worklist, and return each claim's ledger id by its marker."""
    employer = world.institution(reader).name
    items = [
        claim.item
        for claim in current_claims(world)
        if claim.submitted.holds and employer in (PROVIDER, claim.payer)
    ]
    reply = await read_items(world, reader, f"{APP}/claims?all=true&limit=500", items)
    return {row["number"]: row["claim"] for row in reply.accepted().json["claims"]}


async def read_bills(world, patient, payer):
    card = require(world.state(Coverages).get((patient, payer))).card
    require(world.person(patient).erased.holds is False)
    bills = await world.call(patient, patient_claims.mine, card)
    items = [
        claim.item
        for claim in current_claims(world)
        if claim.submitted.holds and (claim.item.patient, claim.payer) == (patient, payer)
    ]
    world.expect(NOTHING_LOST, patient, items, bills, "the member card")


class Open(SetUp, frozen=True):
    """North hires a billing clerk. South and East each hire a reviewer, publish a plan and deposit dollars."""

    async def prepare(self, world):
        bank = world.institution(ISSUER).session
        await sdk.accounts.open(bank, "USD", len(PAYERS) * FUNDS)
        deposits = [Part(world.identity(payer), FUNDS, None) for payer in PAYERS]
        await sdk.accounts.transfer(bank, (await sdk.accounts.currency(bank, "USD")).id, deposits)
        await employ(world, PROVIDER, "clerk", "claims.billing-clerk")
        for payer in PAYERS:
            await employ(world, payer, "reviewer", "claims.claims-reviewer")
            plan = x12_messages.PLAN | {"from": "2030-01-01"}
            (await world.http(employee(payer, "reviewer")).post(f"{APP}/plans", plan)).accepted()


class Block(BlockEmployee, frozen=True):
    jobs = ("clerk", "reviewer")


class Cover(Action, frozen=True):
    """{payer} covers {patient}, and North registers the card."""

    patient: str
    payer: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Coverages) and not world.network.faults

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        pairs = [
            (patient, payer) for patient in world.model.patients for payer in PAYERS if payer in world.members
        ]
        return cls(*pick(rng, [pair for pair in pairs if pair not in world.state(Coverages)]))

    async def run(self, world):
        require(Open.has_run(world) and world.model.is_active(self.patient))
        member = x12_messages.Person(f"{self.payer}{self.patient}".upper(), self.patient, "Simulated")
        card, code = await issue_card(world, self.patient, self.payer, member)
        registration = (await world.http(CLERK).post(f"{APP}/cards", {"code": code})).accepted().json
        world.state(Coverages)[self.patient, self.payer] = Coverage(registration["id"], card, member)


class Submit(Action, frozen=True):
    """North bills {payer} for {patient}'s service {code} today, with {route} ({marker})."""

    weight = 2.5
    marker: str
    patient: str
    payer: str
    code: str
    route: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Claims) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        patient, payer = pick(rng, world.state(Coverages))
        return cls(new_marker(rng), patient, payer, rng.choice(CODES), rng.choice(("the form", "an 837")))

    async def run(self, world):
        await submit(world, self.marker, self.patient, self.payer, self.code, today(world), self.route)


class SubmitAgain(Action, frozen=True):
    """North tries to bill {payer} for the service of {original} again ({marker})."""

    marker: str
    original: str
    payer: str

    @classmethod
    def choose(cls, world, rng):
        item = pick(rng, current_claims(world)).item
        payers = [payer for patient, payer in world.state(Coverages) if patient == item.patient]
        return cls(new_marker(rng), item.marker, pick(rng, payers))

    async def run(self, world):
        original = require(world.state(Claims).get(self.original))
        require(original in current_claims(world))
        await submit(
            world, self.marker, original.item.patient, self.payer, original.code, original.day, original.route
        )


class _OnClaim(Action, frozen=True):
    marker: str

    @classmethod
    def choose(cls, world, rng):
        return cls(
            pick(rng, [claim.item.marker for claim in current_claims(world) if cls.is_possible(claim)])
        )

    @classmethod
    def is_possible(cls, claim):
        return claim.submitted.holds

    def actor(self, claim):
        return employee(claim.payer, "reviewer")

    async def run(self, world):
        claim = require(world.state(Claims).get(self.marker))
        require(self.is_possible(claim) and claim in current_claims(world) and claim.payer in world.members)
        claim_id = (await list_claims(world, self.actor(claim))).get(self.marker)
        if claim_id:
            await self.perform(world.http(self.actor(claim)), claim, claim_id)


class _Decide(_OnClaim, frozen=True):
    @classmethod
    def is_possible(cls, claim):
        return claim.submitted.holds and any_of((claim.granted.holds, claim.denied.holds)) is False

    async def decide(self, caller, claim, claim_id, decision, outcome):
        with attempt_use(
            outcome, negate(claim.voided.holds), f"a decision on the voided claim {self.marker}"
        ):
            request = {"decision": decision, "reason": "The reviewer has compared the claims."}
            (await caller.post(f"{APP}/claims/{claim_id}/decision", request)).accepted()


class Grant(_Decide, frozen=True):
    """The payer tries to approve {marker}."""

    weight = 2

    async def perform(self, caller, claim, claim_id):
        await self.decide(caller, claim, claim_id, "grant", claim.granted)


class Deny(_Decide, frozen=True):
    """The payer tries to deny {marker}."""

    weight = 0.5

    async def perform(self, caller, claim, claim_id):
        await self.decide(caller, claim, claim_id, "deny", claim.denied)


class Pay(_OnClaim, frozen=True):
    """The payer tries to pay {marker} from its ledger account."""

    weight = 2

    @classmethod
    def is_possible(cls, claim):
        # The payment for a paid and voided claim would be a recoupment, which the model does not have.
        return claim.granted.holds is not False and all_of(claim.paid.holds, claim.voided.holds) is False

    async def perform(self, caller, claim, claim_id):
        is_due = all_of(claim.granted.holds, negate(claim.voided.holds), negate(claim.paid.holds))
        with attempt_use(claim.paid, is_due, f"a payment for {self.marker}"):
            reply = await caller.post(f"{APP}/payments", {"claims": [claim_id], "from_account": "USD"})
            if not reply.accepted().json:
                raise HttpRefusal(reply)


class Void(_OnClaim, frozen=True):
    """North voids {marker}."""

    weight = 0.6

    def actor(self, claim):
        return CLERK

    async def perform(self, caller, claim, claim_id):
        with attempt_use(claim.voided, True, "a void"):
            (await caller.post(f"{APP}/claims/{claim_id}/void")).accepted()


class ReadBills(Action, frozen=True):
    """{patient} reads the bills on the card from {payer}."""

    patient: str
    payer: str

    @classmethod
    def choose(cls, world, rng):
        return cls(*pick(rng, world.state(Coverages)))

    async def run(self, world):
        await read_bills(world, self.patient, self.payer)


@invariant("end")
async def the_queue_drains_and_no_claim_is_lost(world):
    if not world.state(Claims):
        return
    queue = await DRAIN_POLL.poll(
        lambda: world.http(CLERK).get(f"{APP}/queue"), lambda reply: not reply.accepted().json["waiting"]
    )
    if queue.json["waiting"]:
        raise Violation(DRAINED, f"{queue.json['waiting']} claims stay in North's queue")
    await world.settle()
    content = [await list_claims(world, CLERK), queue.body]
    world.expect(
        NOTHING_LOST,
        CLERK,
        [claim.item for claim in current_claims(world)],
        content,
        "the worklist or the queue",
    )
    for payer in PAYERS:
        with suppress(Skip):
            await list_claims(world, employee(payer, "reviewer"))
    for patient, payer in world.state(Coverages):
        with suppress(Skip):
            await read_bills(world, patient, payer)


@invariant("end")
async def each_claim_is_paid_once(world):
    if not world.state(Claims):
        return
    session, dollars = world.institution(ISSUER).session, {}
    for name in (PROVIDER, *PAYERS):
        balances = await sdk.accounts.balance(session, world.identity(name))
        dollars[name] = sum(balance.units for balance in balances if balance.currency.code == "USD")
    for payer in PAYERS:
        payments = Total(
            (100 * claim.dollars, claim.paid.holds)
            for claim in world.state(Claims).values()
            if claim.payer == payer
        )
        payments.check(FUNDS - dollars[payer], f"the sum that {payer} has paid")
    Total([(len(PAYERS) * FUNDS, True)]).check(sum(dollars.values()), "the sum of the dollar balances")
