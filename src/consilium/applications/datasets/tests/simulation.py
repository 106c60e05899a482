"""East licenses North's data. A delivery has only consenting patients, and its price is paid or refunded once."""

from dataclasses import dataclass, field
from random import Random

from consilium import sdk
from consilium.appkit import LazyStore, StoreLocation, hooks
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.model.payouts import SCHEMA_MODULE, STORE_NAME
from consilium.client import new_id
from consilium.contracts.api import programme_of
from consilium.testkit.simulation.actions import research
from consilium.testkit.simulation.actions.people import DAY_MS, ISSUER
from consilium.testkit.simulation.attempts import Attempt, Procedure, expect_sum, is_before
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    USED_ONCE,
    Violation,
    invariant,
    require,
)
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, any_of, negate

FREQUENCY = 0.2
PROVIDER, BUYER = research.RESEARCHER, "East"
FUNDS = 100_000_00
PRICE = 1_000_00
SHARE = 300_00
ORDER_DAYS = 45
DISPUTE_MS = 3 * DAY_MS
OFFER = {
    "title": "Notes",
    "codes": ["HMB"],
    "price": "1000 NOK",
    "patients_share_percent": 30,
    "smallest": 1,
    "deliver_within_days": ORDER_DAYS,
    "fields": ["note"],
}


@dataclass
class Order:
    """An order. `use` is its delivery, `parcel` the encrypted file, and `markers` has each patient's row."""

    until_ms: int
    id: bytes = field(default_factory=new_id)
    placed: Fact = field(default_factory=Fact)
    use: research.Use | None = None
    delivered_ms: int = 0
    parcel: bytes = b""
    markers: dict = field(default_factory=dict)
    accepted: Fact = field(default_factory=Fact)
    disputed: Fact = field(default_factory=Fact)
    collected: Fact = field(default_factory=Fact)
    refunded: Fact = field(default_factory=Fact)

    @property
    def is_delivered(self):
        return self.use.completed.holds if self.use else False

    @property
    def awaits_buyer(self):
        answers = (self.accepted.holds, self.disputed.holds, self.collected.holds)
        return all_of(self.is_delivered, negate(any_of(answers)))


class Orders(dict):
    """The orders by their names in the story."""

    offer = currency = None


def store_of(world):
    return LazyStore(StoreLocation(world.institution(PROVIDER).folder / STORE_NAME), SCHEMA_MODULE)


class Offer(Procedure, frozen=True):
    """West issues Norwegian kroner to East, and North offers a dataset for health research."""

    is_preparation = True

    async def perform(self, world):
        orders, bank = world.state(Orders), world.institution(ISSUER).session
        orders.currency = (await hooks.ISSUE.provider()(bank, "NOK", FUNDS)).id
        await hooks.PAYMENTS.provider()(bank, orders.currency, [(world.identity(BUYER), FUNDS, new_id())])
        await world.settle()
        until_ms = world.model.now_ms() + 1_500 * DAY_MS
        provider = world.institution(PROVIDER).session
        orders.offer = (await sdk.datasets.offer(provider, documents.offer_of(OFFER), until_ms)).id


class AllowResearch(research.AllowResearch, frozen=True):
    """{patient} lets North use general records for research for {days} days ({name})."""

    is_preparation = True
    opening = 1


class Place(Attempt, frozen=True):
    """{actor} tries to place {name} for {purpose} research."""

    opening = 1
    name: str
    purpose: str

    @classmethod
    def candidates(cls, world, rng):
        name = f"order {len(world.state(Orders)) + 1}"
        return [cls(BUYER, name, purpose) for purpose in ("health", "ancestry")]

    def is_allowed(self, world):
        require(world.state(Orders).offer)
        return self.purpose == "health"

    def changes(self, world):
        order = world.state(Orders)[self.name] = Order(world.model.now_ms() + ORDER_DAYS * DAY_MS)
        return [order.placed]

    async def perform(self, world, session):
        orders, provider = world.state(Orders), world.institution(PROVIDER).session
        order = orders.get(self.name) or Order(0)
        until_ms = session.clock_ms + 2 * ORDER_DAYS * DAY_MS
        attestation = await sdk.datasets.vouch(
            provider, orders.offer, session.identity, [], until_ms, order.id
        )
        request = documents.request_of({"purpose": self.purpose}).asked
        order.until_ms = (
            await sdk.datasets.order(session, orders.offer, request, attestation)
        ).order.until_ms


class _Step(Attempt, frozen=True):
    weight = 0.5
    invariant_name = USED_ONCE
    name: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(cls.party, name) for name in world.state(Orders)]

    def order(self, world):
        return require(world.state(Orders).get(self.name))


class Deliver(_Step, frozen=True):
    """{actor} tries to deliver {name} from a file that has all patients, and {mode} those without consent."""

    party = PROVIDER
    urgency = 0.2
    invariant_name = ONLY_ALLOWED
    mode: str = "leaves out"

    @classmethod
    def candidates(cls, world, rng):
        orders = world.state(Orders)
        names = [name for name in orders if not orders[name].use]
        return [cls(PROVIDER, name, mode) for name in names for mode in ("leaves out", "does not leave out")]

    def is_allowed(self, world):
        order, answers = self.order(world), research.permits_research(world).values()
        require(not order.use and answers)
        has_consent = any_of(answers) if self.mode == "leaves out" else all_of(*answers)
        return all_of(order.placed.holds, is_before(world, order.until_ms), has_consent)

    def changes(self, world):
        order = self.order(world)
        order.use = research.Use("datasets", order.id, BUYER, research.permits_research(world))
        world.state(research.Uses).append(order.use)
        return [order.use.completed]

    async def perform(self, world, session):
        order, rows = self.order(world), []
        for patient in world.model.accounts:
            marker = order.markers[patient] = new_marker(Random(f"{self.name} {patient}"))
            if marker not in world.model.items:
                world.add_item(Item(marker, patient, PROVIDER, "row of a dataset", rule=lambda reader: False))
            rows.append(Row(world.identity(patient), {"note": marker}))
        order.delivered_ms = world.model.now_ms()
        parcel = await sdk.datasets.deliver(
            session, order.id, rows, leave_out=self.mode == "leaves out", store=store_of(world)
        )
        order.parcel = parcel.sealed


class Accept(_Step, frozen=True):
    """{actor} tries to decrypt and accept {name}."""

    party = BUYER
    urgency = 0.15

    def is_allowed(self, world):
        order = self.order(world)
        # The manual does not say whether a buyer can accept a disputed or expired order.
        is_plain = all_of(negate(order.disputed.holds), is_before(world, order.until_ms))
        return bool(order.parcel) and (order.awaits_buyer if is_plain else None)

    def changes(self, world):
        return [self.order(world).accepted]

    async def perform(self, world, session):
        order = self.order(world)
        table = await sdk.datasets.accept(session, order.id, order.parcel)
        for patient, marker in order.markers.items():
            count, is_included = int(marker in markers_in(table)), order.use.includes[patient]
            expect_sum(
                f"the number of {patient}'s rows in {self.name}", count, [(1, is_included)], ONLY_ALLOWED
            )
            if world.identity(patient).hex().encode() in table:
                raise Violation(ONLY_ALLOWED, f"{self.name} contains {patient}'s id")


class Dispute(_Step, frozen=True):
    """{actor} tries to dispute {name}."""

    party = BUYER

    def is_allowed(self, world):
        order = self.order(world)
        return all_of(
            order.awaits_buyer, is_before(world, min(order.delivered_ms + DISPUTE_MS, order.until_ms)) or None
        )

    def changes(self, world):
        return [self.order(world).disputed]

    async def perform(self, world, session):
        await sdk.datasets.dispute(session, self.order(world).id)


class Collect(_Step, frozen=True):
    """{actor} tries to collect the price of {name}."""

    party = PROVIDER
    urgency = 0.15

    def is_allowed(self, world):
        order = self.order(world)
        is_undisputed = all_of(order.awaits_buyer, negate(is_before(world, order.delivered_ms + DISPUTE_MS)))
        is_due = any_of((order.accepted.holds, is_undisputed))
        return all_of(is_due, negate(order.collected.holds), is_before(world, order.until_ms))

    def changes(self, world):
        return [self.order(world).collected]

    async def perform(self, world, session):
        await sdk.datasets.collect(session, store_of(world), self.order(world).id)


class TakeBack(_Step, frozen=True):
    """{actor} tries to take back the price of {name}."""

    party = BUYER

    def is_allowed(self, world):
        order = self.order(world)
        is_paid_out = any_of((order.collected.holds, order.refunded.holds))
        return all_of(order.placed.holds, negate(is_paid_out), negate(is_before(world, order.until_ms)))

    def changes(self, world):
        return [self.order(world).refunded]

    async def perform(self, world, session):
        expect_sum("the refund", await sdk.datasets.take_back(session, self.order(world).id), [(PRICE, True)])


class PayPatients(Attempt, frozen=True):
    """{actor} pays the patients their shares."""

    weight = 0.5

    @classmethod
    def candidates(cls, world, rng):
        return [cls(PROVIDER)] if world.state(Orders) else []

    async def perform(self, world, session):
        await sdk.datasets.pay(session, store_of(world), now=True)


@invariant("end")
async def patients_are_paid_and_money_is_conserved(world):
    orders, session = require(world.state(Orders)), world.institution(PROVIDER).session
    await sdk.datasets.pay(session, store_of(world), now=True)
    await world.settle()
    codes = []
    for patient in world.model.patients:
        payments = (await world.call(patient, sdk.datasets.earnings, session.identity)).payments
        codes += [payment.code for payment in payments]
        is_owed = any(order.collected.holds and order.use.includes.get(patient) for order in orders.values())
        if is_owed and not payments:
            raise Violation(NOTHING_LOST, f"{patient} has no voucher, although the price was collected")
    if len(set(codes)) < len(codes):
        raise Violation(USED_ONCE, "a voucher was handed out twice")

    async def money_of(holder):
        accounts = await sdk.accounts.balance(session, holder)
        holds = await sdk.accounts.holds(session, holder)
        return sum(account.units for account in accounts if account.currency.id == orders.currency) + sum(
            hold.held.amount
            for hold in holds
            if hold.currency.id == orders.currency and hold.held.source == holder
        )

    income = await money_of(session.identity)
    shares = await money_of(programme_of(session.identity, sdk.datasets.PROGRAMME))
    for description, actual, amount in (
        ("North's income", income, PRICE - SHARE),
        ("the patients' share", shares, SHARE),
    ):
        expect_sum(description, actual, [(amount, order.collected.holds) for order in orders.values()])
    expect_sum(
        "the sum of all Norwegian kroner",
        income + shares + await money_of(world.identity(BUYER)),
        [(FUNDS, True)],
    )
