"""North disputes South's delivery. Only the arbiter East can release the escrow, and the award is paid once."""

from dataclasses import dataclass, field

from consilium import sdk
from consilium.appkit import hooks
from consilium.client import new_id
from consilium.testkit.simulation.actions.people import DAY_MS, ISSUER
from consilium.testkit.simulation.attempts import Attempt, Procedure, expect_sum, is_before
from consilium.testkit.simulation.declarations import USED_ONCE, require
from consilium.testkit.simulation.model import Fact, all_of, negate

FREQUENCY = 0.15
BUYER, SUPPLIER, ARBITER = "North", "South", "East"
PARTIES = {"buyer": BUYER, "supplier": SUPPLIER, "arbiter": ARBITER}
PRICE, REPORTED_UNITS, ACCEPTED_UNITS, AWARDED_UNITS = 20_00, 9, 4, 6


@dataclass
class Dispute:
    id: bytes = b""
    end_ms: int = 0
    decided: Fact = field(default_factory=Fact)
    paid: Fact = field(default_factory=Fact)


class OpenDispute(Procedure, frozen=True):
    """North orders ten units from South with East as the arbiter, and disputes South's report of nine."""

    async def perform(self, world):
        require(set(PARTIES.values()) <= set(world.members))
        bank, buyer = world.institution(ISSUER).session, world.institution(BUYER).session
        currency = await hooks.ISSUE.provider()(bank, "ISK", 10 * PRICE)
        await hooks.PAYMENTS.provider()(bank, currency.id, [(buyer.identity, 10 * PRICE, new_id())])
        await world.settle()
        end_ms = world.model.now_ms() + 200 * DAY_MS
        agreement, _ = await sdk.agreements.propose(
            buyer,
            sdk.agreements.read_template("arbitrated-order"),
            {role: world.identity(party) for role, party in PARTIES.items()},
            end_ms,
            terms={"price": PRICE, "ordered_units": 10},
            currency=currency.id,
        )
        for party in (ARBITER, BUYER, SUPPLIER):
            await world.settle()
            await sdk.agreements.sign(world.institution(party).session, agreement)
        supplier = world.institution(SUPPLIER).session
        await sdk.agreements.move(supplier, agreement, "report_delivery", {"units": REPORTED_UNITS})
        await world.settle()
        units = {"units": ACCEPTED_UNITS, "disputed_units": REPORTED_UNITS - ACCEPTED_UNITS}
        await sdk.agreements.move(buyer, agreement, "dispute", units)
        dispute = world.state(Dispute)
        dispute.id, dispute.end_ms = agreement, end_ms


class _Step(Attempt, frozen=True):
    @classmethod
    def candidates(cls, world, rng):
        return [cls(party) for party in PARTIES.values() if world.state(Dispute).id]


class Decide(_Step, frozen=True):
    """{actor} tries to decide the dispute."""

    def is_allowed(self, world):
        dispute = world.state(Dispute)
        require(dispute.id)
        return all_of(self.actor == ARBITER, negate(dispute.decided.holds), is_before(world, dispute.end_ms))

    def changes(self, world):
        return [world.state(Dispute).decided]

    async def perform(self, world, session):
        await sdk.agreements.move(session, world.state(Dispute).id, "decide", {"units": AWARDED_UNITS})


class Settle(_Step, frozen=True):
    """{actor} tries to settle the disputed order."""

    invariant_name = USED_ONCE

    def is_allowed(self, world):
        return bool(require(world.state(Dispute).id))

    async def perform(self, world, session):
        dispute = world.state(Dispute)
        can_collect = is_before(world, dispute.end_ms + 14 * DAY_MS)
        is_running = all_of(negate(dispute.decided.holds), is_before(world, dispute.end_ms))
        is_due = all_of(self.actor == SUPPLIER, negate(is_running), negate(dispute.paid.holds), can_collect)
        if is_due is None:
            dispute.paid.holds = None
        with world.changing(*([dispute.paid] if is_due else [])):
            collected, _ = await sdk.agreements.settle(session, dispute.id)
        amounts = [
            (ACCEPTED_UNITS * PRICE, is_due),
            ((AWARDED_UNITS - ACCEPTED_UNITS) * PRICE, all_of(is_due, dispute.decided.holds)),
        ]
        expect_sum(f"the award that {self.actor} collected", collected, amounts)
