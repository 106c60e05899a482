"""An insurer, a hospital and an auditor agree on a bonus. It is paid at most once, and only if it was earned."""

from dataclasses import dataclass, field

from consilium import sdk
from consilium.appkit import hooks
from consilium.client import new_id
from consilium.testkit.simulation.actions.people import DAY_MS, ISSUER
from consilium.testkit.simulation.attempts import Attempt, Procedure, expect_sum, is_before
from consilium.testkit.simulation.declarations import USED_ONCE, invariant, require
from consilium.testkit.simulation.model import Fact, all_of, negate

FREQUENCY = 0.15
INSURER, HOSPITAL, AUDITOR = "North", "South", "East"
PARTIES = {"insurer": INSURER, "hospital": HOSPITAL, "auditor": AUDITOR}
CURRENCY = "DKK"
FUNDS = 100_000_00
BONUS = 1_000_00
COLLECTION_MS = 14 * DAY_MS
READMISSIONS_MAX = 8
"""The target for a cohort of 100 patients."""


@dataclass
class Agreement:
    end_ms: int
    id: bytes = field(default_factory=new_id)
    proposed: Fact = field(default_factory=Fact)
    signed: dict = field(default_factory=lambda: {party: Fact() for party in PARTIES.values()})
    declined: Fact = field(default_factory=Fact)
    reported: Fact = field(default_factory=Fact)
    earned: Fact = field(default_factory=Fact)
    paid: Fact = field(default_factory=Fact)

    @property
    def is_signed(self):
        return all_of(*(fact.holds for fact in self.signed.values()))

    @property
    def is_proposal(self):
        return all_of(self.proposed.holds, negate(self.declined.holds), negate(self.is_signed))


class Agreements(dict):
    """The agreements by their names in the story."""

    currency = None


class FundInsurer(Procedure, frozen=True):
    """West issues Danish kroner to the insurer North."""

    is_preparation = True

    async def perform(self, world):
        bank = world.institution(ISSUER).session
        currency = await hooks.ISSUE.provider()(bank, CURRENCY, FUNDS)
        await hooks.PAYMENTS.provider()(bank, currency.id, [(world.identity(INSURER), FUNDS, new_id())])
        world.state(Agreements).currency = currency.id


class Propose(Attempt, frozen=True):
    """{actor} tries to propose {name}: North pays South a bonus if East reports success within {days} days."""

    opening = 1
    weight = 0.5
    name: str
    days: int

    @classmethod
    def candidates(cls, world, rng):
        name = f"agreement {len(world.state(Agreements)) + 1}"
        return [cls(member, name, rng.choice((20, 200))) for member in world.members]

    def is_allowed(self, world):
        require(world.state(Agreements).currency and set(PARTIES.values()) <= set(world.members))
        return self.actor in PARTIES.values()

    def changes(self, world):
        agreement = world.state(Agreements)[self.name] = Agreement(world.model.now_ms() + self.days * DAY_MS)
        return [agreement.proposed]

    async def perform(self, world, session):
        agreements = world.state(Agreements)
        agreement = agreements.get(self.name) or Agreement(session.clock_ms + DAY_MS)
        await sdk.agreements.propose(
            session,
            sdk.agreements.read_template("readmission-bonus"),
            {role: world.identity(party) for role, party in PARTIES.items()},
            agreement.end_ms,
            terms={"bonus": BONUS},
            currency=agreements.currency,
            identifier=agreement.id,
        )


class _Step(Attempt, frozen=True):
    weight = 0.6
    name: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(member, name) for name in world.state(Agreements) for member in world.members]

    def agreement(self, world):
        return require(world.state(Agreements).get(self.name))


class Sign(_Step, frozen=True):
    """{actor} tries to sign {name}."""

    urgency = 0.3

    def is_allowed(self, world):
        agreement = self.agreement(world)
        has_not_signed = self.actor in agreement.signed and negate(agreement.signed[self.actor].holds)
        return all_of(has_not_signed, agreement.is_proposal, is_before(world, agreement.end_ms))

    def changes(self, world):
        return [self.agreement(world).signed[self.actor]]

    async def perform(self, world, session):
        await sdk.agreements.sign(session, self.agreement(world).id)


class Decline(_Step, frozen=True):
    """{actor} tries to decline {name}."""

    weight = 0.2

    def is_allowed(self, world):
        agreement = self.agreement(world)
        return all_of(self.actor in agreement.signed, agreement.is_proposal)

    def changes(self, world):
        return [self.agreement(world).declined]

    async def perform(self, world, session):
        await sdk.agreements.decline(session, self.agreement(world).id)


class Report(_Step, frozen=True):
    """{actor} tries to report under {name} that the target was {result}, with {readmissions} readmissions in 100."""

    urgency = 0.15
    result: str = "met"
    readmissions: int = READMISSIONS_MAX

    @classmethod
    def candidates(cls, world, rng):
        reports = (("met", 8), ("met", 3), ("met", 9), ("missed", 9))
        return [
            cls(step.actor, step.name, *report)
            for step in super().candidates(world, rng)
            for report in reports
        ]

    def is_allowed(self, world):
        agreement = self.agreement(world)
        is_true = (self.result == "met") == (self.readmissions <= READMISSIONS_MAX)
        is_running = all_of(
            agreement.is_signed, negate(agreement.reported.holds), is_before(world, agreement.end_ms)
        )
        return all_of(self.actor == AUDITOR, is_true, is_running)

    def changes(self, world):
        agreement = self.agreement(world)
        return [agreement.reported, *([agreement.earned] if self.result == "met" else [])]

    async def perform(self, world, session):
        arguments = {"patients": 100, "readmissions": self.readmissions}
        await sdk.agreements.move(
            session, self.agreement(world).id, f"report_target_{self.result}", arguments
        )


class Settle(_Step, frozen=True):
    """{actor} tries to settle {name}."""

    weight = 1.5
    invariant_name = USED_ONCE

    def is_allowed(self, world):
        return all_of(self.agreement(world).proposed.holds, self.actor in PARTIES.values())

    async def perform(self, world, session):
        agreement = self.agreement(world)
        can_collect = is_before(world, agreement.end_ms + COLLECTION_MS)
        is_due = all_of(
            self.actor == HOSPITAL, agreement.earned.holds, negate(agreement.paid.holds), can_collect
        )
        if is_due is None:
            agreement.paid.holds = None
        with world.changing(*([agreement.paid] if is_due else [])):
            collected, _ = await sdk.agreements.settle(session, agreement.id)
        expect_sum(f"the amount that {self.actor} collected under {self.name}", collected, [(BONUS, is_due)])


@invariant("end")
async def only_earned_bonuses_are_paid_and_money_is_conserved(world):
    agreements = world.state(Agreements)
    if not agreements:
        return
    session, balances = world.institution(INSURER).session, {}
    for party in PARTIES.values():
        accounts = await sdk.accounts.balance(session, world.identity(party))
        balances[party] = sum(
            account.units for account in accounts if account.currency.id == agreements.currency
        )
    holds = await sdk.accounts.holds(session)
    escrow = sum(hold.held.amount for hold in holds if hold.currency.id == agreements.currency)
    expect_sum("the sum of all Danish kroner", sum(balances.values()) + escrow, [(FUNDS, True)])
    expect_sum(
        "South's bonus", balances[HOSPITAL], [(BONUS, entry.paid.holds) for entry in agreements.values()]
    )
