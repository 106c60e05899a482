"""A fund rewards kept appointments. Each earns once within the limits, and each voucher is spent once."""

from collections import defaultdict
from dataclasses import dataclass, field

from consilium import sdk
from consilium.appkit import hooks
from consilium.applications.rewards import contract
from consilium.applications.rewards.model import codes
from consilium.client import Wallet, new_id
from consilium.contracts.api import programme_of
from consilium.testkit.simulation.actions.people import DAY_MS, HOSPITALS, ISSUER
from consilium.testkit.simulation.attempts import Attempt, Procedure, expect_sum, is_before, is_below
from consilium.testkit.simulation.declarations import NOTHING_LOST, USED_ONCE, Violation, invariant, require
from consilium.testkit.simulation.model import Fact, all_of, any_of, negate

FREQUENCY = 0.15
FUND = "North"
SHOPS = ("South", "East")
MEMBERS = ("member 1", "member 2")
NAME = "Kept appointments"
REWARD = 5_00
REWARDS_MAX = 3
"""The number of rewards that the budget covers."""
YEARLY_MAX = 2
INTERVAL_MS = 36 * 3_600_000
VOUCHER_MS = 45 * DAY_MS
PROGRAMME_MS = 300 * DAY_MS
"""The programme ends within the story's first calendar year."""


@dataclass
class Claim:
    member: str
    appointment: str
    time_ms: int
    earned: Fact = field(default_factory=Fact)


@dataclass
class Appointment:
    """An attendance code. `voucher` is the code of the reward that it has earned."""

    clinic: str
    code: str = field(default_factory=codes.new_attendance_code)
    confirmed: Fact = field(default_factory=Fact)
    voucher: str = ""
    spent: Fact = field(default_factory=Fact)


class Programme:
    def __init__(self):
        self.id = self.currency = self.until_ms = None
        self.secrets = defaultdict(codes.new_member)
        self.admitted = defaultdict(Fact)
        self.appointments = {}
        self.claims = []


def programme_in(world):
    require(world.state(Programme).id)
    return world.state(Programme)


class Open(Procedure, frozen=True):
    """North opens a programme that pays three rewards for appointments at the hospitals."""

    is_preparation = True

    async def perform(self, world):
        programme, fund, bank = world.state(Programme), world.institution(FUND), world.institution(ISSUER)
        programme.currency = (await hooks.ISSUE.provider()(bank.session, "SEK", REWARDS_MAX * REWARD)).id
        programme.until_ms = world.model.now_ms() + PROGRAMME_MS
        await world.settle()
        clinics, shops = list(map(world.identity, HOSPITALS)), list(map(world.identity, SHOPS))
        kinds = [contract.Kind(contract.KEPT.name, REWARD, YEARLY_MAX, INTERVAL_MS)]
        rules = contract.Open(
            name=NAME,
            currency=programme.currency,
            kinds=kinds,
            year_max=10 * REWARD,
            seers=clinics,
            admitters=clinics,
            scheme=None,
            until_ms=programme.until_ms,
        )
        await sdk.rewards.open(fund.session, rules, sdk.rewards.Places(shops, VOUCHER_MS))
        await world.settle()
        programme.id = programme_of(fund.identity, NAME)
        budget = programme.id, REWARDS_MAX * REWARD, new_id()
        await hooks.PAYMENTS.provider()(bank.session, programme.currency, [budget])


class Admit(Attempt, frozen=True):
    """{actor} tries to admit {member} to the programme."""

    weight = 0.3
    urgency = 0.2
    invariant_name = USED_ONCE
    member: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(actor, member) for actor in world.members for member in MEMBERS]

    def is_allowed(self, world):
        programme = programme_in(world)
        is_new = negate(programme.admitted[self.member].holds)
        return all_of(self.actor in HOSPITALS, is_new, is_before(world, programme.until_ms))

    def changes(self, world):
        return [programme_in(world).admitted[self.member]]

    async def perform(self, world, session):
        programme = programme_in(world)
        await sdk.rewards.admit(session, programme.id, programme.secrets[self.member].id)


class Confirm(Attempt, frozen=True):
    """{actor} issues the attendance code for {appointment}."""

    opening = 1
    appointment: str

    @classmethod
    def candidates(cls, world, rng):
        name = f"appointment {len(programme_in(world).appointments) + 1}"
        return [cls(actor, name) for actor in (*HOSPITALS * 2, ISSUER)]

    def changes(self, world):
        appointment = programme_in(world).appointments[self.appointment] = Appointment(self.actor)
        return [appointment.confirmed]

    async def perform(self, world, session):
        code = programme_in(world).appointments[self.appointment].code
        await sdk.rewards.confirm(session, [codes.attendance_key(code).public])


class Earn(Attempt, frozen=True):
    """At {actor}'s node, {member} tries to claim the reward for {appointment}."""

    weight = 2
    invariant_name = USED_ONCE
    member: str
    appointment: str

    @classmethod
    def candidates(cls, world, rng):
        node = rng.choice(world.members)
        return [cls(node, member, name) for member in MEMBERS for name in programme_in(world).appointments]

    def is_repeated(self, world):
        """Return whether the member has this reward already. The claim then returns the same voucher."""
        return any_of(
            claim.earned.holds
            for claim in programme_in(world).claims
            if (claim.member, claim.appointment) == (self.member, self.appointment)
        )

    def is_allowed(self, world):
        programme = programme_in(world)
        appointment = require(programme.appointments.get(self.appointment))
        own_claims = [claim for claim in programme.claims if claim.member == self.member]
        is_too_soon = any_of(
            all_of(claim.earned.holds, is_before(world, claim.time_ms + INTERVAL_MS)) for claim in own_claims
        )
        is_earned = all_of(
            programme.admitted[self.member].holds,
            appointment.confirmed.holds,
            appointment.clinic in HOSPITALS,
            is_below(
                1, (claim.earned.holds for claim in programme.claims if claim.appointment == self.appointment)
            ),
            is_below(YEARLY_MAX, (claim.earned.holds for claim in own_claims)),
            is_below(REWARDS_MAX, (claim.earned.holds for claim in programme.claims)),
            negate(is_too_soon),
            is_before(world, programme.until_ms),
        )
        return any_of((self.is_repeated(world), is_earned))

    def changes(self, world):
        is_repeated = self.is_repeated(world)
        if is_repeated:
            return []
        programme_in(world).claims.append(claim := Claim(self.member, self.appointment, world.model.now_ms()))
        if is_repeated is None:
            # An earlier claim may have earned the reward instead, at its own time.
            claim.earned.holds = None
            return []
        return [claim.earned]

    async def perform(self, world, session):
        programme = programme_in(world)
        appointment = programme.appointments[self.appointment]
        visitor = world.network.session(world.institution(self.actor), Wallet.create("visitor"))
        reward = await sdk.rewards.earn(
            visitor, programme.secrets[self.member], codes.attendance_key(appointment.code)
        )
        if appointment.voucher not in ("", reward.code):
            raise Violation(USED_ONCE, f"{self.appointment} has earned two vouchers")
        appointment.voucher = reward.code


class Redeem(Attempt, frozen=True):
    """{actor} tries to redeem the voucher for {appointment}."""

    invariant_name = USED_ONCE
    appointment: str

    @classmethod
    def candidates(cls, world, rng):
        appointments = programme_in(world).appointments
        return [
            cls(actor, name) for actor in world.members for name in appointments if appointments[name].voucher
        ]

    def is_allowed(self, world):
        programme = programme_in(world)
        appointment = require(programme.appointments.get(self.appointment))
        require(appointment.voucher)
        is_valid = any_of(
            all_of(claim.earned.holds, is_before(world, claim.time_ms + VOUCHER_MS, DAY_MS))
            for claim in programme.claims
            if claim.appointment == self.appointment
        )
        return all_of(self.actor in SHOPS, is_valid, negate(appointment.spent.holds))

    def changes(self, world):
        return [programme_in(world).appointments[self.appointment].spent]

    async def perform(self, world, session):
        await hooks.TAKE.provider()(session, programme_in(world).appointments[self.appointment].voucher)


@invariant("end")
async def members_find_their_vouchers_and_money_is_conserved(world):
    programme, session = programme_in(world), world.institution(FUND).session
    vouchers = [
        reward.code
        for secret in programme.secrets.values()
        async for reward in sdk.rewards.earned(session, secret)
    ]
    expect_sum(
        "the number of rewards", len(vouchers), [(1, claim.earned.holds) for claim in programme.claims]
    )
    for name, appointment in programme.appointments.items():
        if appointment.voucher and appointment.voucher not in vouchers:
            raise Violation(NOTHING_LOST, f"no member finds the voucher for {name}")

    async def balance_of(holder):
        accounts = await sdk.accounts.balance(session, holder)
        return sum(account.units for account in accounts if account.currency.id == programme.currency)

    takings = sum([await balance_of(world.identity(shop)) for shop in SHOPS])
    spent_vouchers = [(REWARD, appointment.spent.holds) for appointment in programme.appointments.values()]
    expect_sum("the shops' takings", takings, spent_vouchers)
    unspent = sum(hold.held.amount for hold in await sdk.accounts.holds(session, programme.id))
    total = await balance_of(programme.id) + unspent + takings
    expect_sum("the sum of the programme's money", total, [(REWARDS_MAX * REWARD, True)])
