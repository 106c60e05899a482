"""Members pay each other, give vouchers and place money in escrow. No franc is created, lost or spent twice."""

import asyncio
from dataclasses import dataclass, field

from consilium import sdk
from consilium.applications.accounts import contract
from consilium.applications.accounts.model import voucher
from consilium.client import new_id
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    ISSUER,
)
from consilium.testkit.simulation.declarations import (
    ERASED,
    NOTHING_LOST,
    USED_ONCE,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    SetUp,
    Total,
    attempt_use,
)

CODE = "CHF"
HOLDERS = ("North", "South", "East")
FUNDS = 100_00
AMOUNTS = (10_00, 25_00, 60_00, 150_00)


@dataclass
class Movement:
    """A payment between two accounts, each of which is a member or a hold."""

    source: str
    target: str
    amount: int
    done: Fact = field(default_factory=Fact)


@dataclass
class Hold:
    """A voucher has a `secret`, and an escrow has a `payee`."""

    id: bytes
    payer: str
    amount: int
    until_ms: int
    secret: voucher.Voucher | None
    payee: str


@dataclass
class Books:
    currency: bytes = b""
    movements: list = field(default_factory=list)
    holds: dict = field(default_factory=dict)
    notes: list = field(default_factory=list)

    def balance(self, account):
        return Total(
            (
                movement.amount * ((movement.target == account) - (movement.source == account)),
                movement.done.holds,
            )
            for movement in self.movements
        )


def holders(world):
    require(Open.has_run(world))
    return [name for name in HOLDERS if name in world.members]


def moving(world, source, target, amount, is_allowed=True):
    """Return the context for a payment, which must be accepted exactly if its source has the money."""
    books, movement = world.state(Books), Movement(source, target, amount)
    is_allowed = all_of(is_allowed, books.balance(source).is_at_least(amount))
    books.movements.append(movement)
    return attempt_use(movement.done, is_allowed, f"a payment of {amount} from {source} to {target}")


class Open(SetUp, frozen=True):
    """West issues francs, and credits each other member with 100."""

    async def prepare(self, world):
        bank, books = world.institution(ISSUER).session, world.state(Books)
        await sdk.accounts.open(bank, CODE, len(HOLDERS) * FUNDS)
        books.currency = (await sdk.accounts.currency(bank, CODE)).id
        deposits = [contract.Part(world.identity(name), FUNDS, None) for name in HOLDERS]
        await sdk.accounts.transfer(bank, books.currency, deposits)
        books.movements += [Movement(ISSUER, name, FUNDS, Fact(True)) for name in HOLDERS]


class Transfer(Action, frozen=True):
    """{payer} tries to pay {payee} {amount} centimes."""

    payer: str
    payee: str
    amount: int

    @classmethod
    def choose(cls, world, rng):
        return cls(*rng.sample(holders(world), 2), rng.choice(AMOUNTS))

    async def run(self, world):
        require({self.payer, self.payee} <= {*holders(world)})
        parts = [contract.Part(world.identity(self.payee), self.amount, None)]
        with moving(world, self.payer, self.payee, self.amount):
            await sdk.accounts.transfer(
                world.institution(self.payer).session, world.state(Books).currency, parts
            )


class PayInvoice(Action, frozen=True):
    """North tries to pay {payee} one franc, with a note about {patient} ({marker})."""

    weight = 0.7
    payee: str
    patient: str
    marker: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, holders(world)[1:]), pick(rng, world.model.patients), new_marker(rng))

    async def run(self, world):
        require(self.payee in holders(world) and world.model.is_active(self.patient))
        item = world.add_item(
            Item(self.marker, self.patient, "North", "payment note", rule=lambda reader: False)
        )
        world.state(Books).notes.append(item)
        options = (
            "--to",
            world.identity(self.payee).hex(),
            "--note",
            self.marker,
            "--patient",
            world.identity(self.patient).hex(),
        )
        with moving(world, "North", self.payee, 1_00):
            await world.institution("North").command("accounts", "transfer", "1", CODE, *options, "--yes")
            item.stored.holds = True


class Reserve(Action, frozen=True):
    """{payer} tries to put {amount} centimes into a {kind} for {days} days ({name})."""

    weight = 1.5
    name: str
    kind: str
    payer: str
    payee: str
    amount: int
    days: int

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Books).holds and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        name, kind = f"hold {len(world.state(Books).holds) + 1}", rng.choice(("voucher", "voucher", "hold"))
        return cls(name, kind, *rng.sample(holders(world), 2), rng.choice(AMOUNTS[:3]), rng.choice((7, 90)))

    async def run(self, world):
        require({self.payer, self.payee} <= {*holders(world)})
        books, session = world.state(Books), world.institution(self.payer).session
        secret, until_ms = (
            voucher.new() if self.kind == "voucher" else None,
            session.clock_ms + self.days * DAY_MS,
        )
        hold = Hold(
            secret.hold if secret else new_id(), self.payer, self.amount, until_ms, secret, self.payee
        )
        books.holds[self.name] = hold
        with moving(world, self.payer, self.name, self.amount):
            if secret:
                await sdk.accounts.give(session, books.currency, [self.amount], until_ms, vouchers=[secret])
            else:
                payee = world.identity(self.payee)
                await sdk.accounts.hold(
                    session, books.currency, self.amount, payee, until_ms, rule="receiver", identifier=hold.id
                )


class Take(Action, frozen=True):
    """Members try to take the money of a voucher or a hold at the same moment."""

    weight = 2
    name: str
    takers: tuple[str, ...]

    @classmethod
    def choose(cls, world, rng):
        return cls(
            pick(rng, world.state(Books).holds), tuple(rng.sample(holders(world), rng.choice((1, 1, 2))))
        )

    async def run(self, world):
        books = world.state(Books)
        hold = require(books.holds.get(self.name))
        require({*self.takers} <= {*holders(world)})

        async def take(taker):
            is_entitled, is_alone = bool(hold.secret) or taker == hold.payee, len(self.takers) == 1 or None
            with moving(
                world,
                self.name,
                taker,
                hold.amount,
                all_of(is_entitled, is_alone, world.model.is_before(hold.until_ms)),
            ):
                await sdk.accounts.take(world.institution(taker).session, hold.secret or hold.id, hold.amount)

        await asyncio.gather(*map(take, self.takers))
        if books.balance(self.name).greatest < 0:
            raise Violation(USED_ONCE, f"{self.name} was paid out twice")

    def sentence(self):
        return (
            f"{' and '.join(self.takers)} {'tries' if len(self.takers) == 1 else 'try'} to take {self.name}."
        )


class Refund(Action, frozen=True):
    """West tries to return {name} to its payer, which is allowed after it has expired."""

    name: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.state(Books).holds))

    async def run(self, world):
        hold = require(world.state(Books).holds.get(self.name))
        with moving(world, self.name, hold.payer, hold.amount, negate(world.model.is_before(hold.until_ms))):
            await sdk.accounts.release(world.institution(ISSUER).session, hold.id)


@invariant("end")
async def money_is_conserved(world):
    if not Open.has_run(world):
        return
    books, session, amounts = world.state(Books), world.institution(ISSUER).session, {}
    for name in (ISSUER, *HOLDERS):
        balances = await sdk.accounts.balance(session, world.identity(name))
        amounts[name] = sum(balance.units for balance in balances if balance.currency.id == books.currency)
    for name, hold in books.holds.items():
        entry = await session.state(contract.HOLDS, hold.id)
        amounts[name] = entry.amount if entry else 0
    for name, amount in amounts.items():
        books.balance(name).check(amount, f"the balance of {name}")
    Total([]).check(sum(amounts.values()), "the sum of all balances")


@invariant("end")
async def the_statement_has_every_note_that_was_not_erased(world):
    if not (notes := world.state(Books).notes):
        return
    markers = markers_in(
        await world.institution("North").command("accounts", "statement", "--currency", CODE)
    )
    for item in notes:
        if item.marker in markers and item.erased.holds:
            raise Violation(ERASED, f"North's statement still has the note {item.marker}")
        if item.marker not in markers and item.stored.holds and item.erased.holds is False:
            raise Violation(NOTHING_LOST, f"North's statement lacks the note {item.marker}")
