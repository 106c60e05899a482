"""What there is: currencies, balances, programmes, and what is held. Anybody may ask about anybody: every node has it.

Balances come from state. What is held is followed through events, because a list of it in state would have to be short;
a node whose chain began with a snapshot knows what was held since.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

from consilium.appkit import Standing, active_items_of as standing
from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import Booked
from consilium.applications.accounts.errors import NO_MONEY, SEVERAL_CURRENCIES
from consilium.client import Cursor, EventAt, Session, events_of, first_position
from consilium.formats import money
from consilium.ledger.api import EVENT_BYTES_MAX, codec


@dataclass(frozen=True, slots=True)
class Currency:
    """A currency, and how much of it is out after so many entries of its issuer. Amounts are whole minor units."""

    id: bytes
    code: str
    digits: int
    issuer: bytes
    limit: int
    out: int
    entries: int

    def written(self, units: int) -> str:
        """A sum of it, as people read and type it: `120.50 USD`."""
        return f"{money.written(units, self.digits)} {self.code}"


@dataclass(frozen=True, slots=True)
class Balance:
    """What a holder has of a currency, after so many entries. Its issuer's is what it owes, below zero."""

    currency: Currency
    holder: bytes
    units: int
    entries: int


@dataclass(frozen=True, slots=True)
class Waiting:
    """A hold, and what is left of it."""

    id: bytes
    currency: Currency
    held: contract.Held


@dataclass(frozen=True, slots=True)
class Pledged:
    """So much that waits for somebody and a thing, out of a hold. `is_part` says whether it is a part of a voucher, or
    an institution's own hold."""

    id: bytes
    currency: Currency
    to: bytes
    units: int
    fact: contract.Awaited
    until_ms: int
    is_part: bool


@dataclass(frozen=True, slots=True)
class Move:
    """So much of a hold went to somebody."""

    currency: Currency
    units: int
    to: bytes
    time_ms: int
    transaction: bytes


async def currencies(session: Session) -> list[Currency]:
    """All that issuers opened on this network, oldest first."""
    listed = await session.state(contract.LISTED)
    ids = [contract.currency_of(one.issuer, one.code) for one in (listed.listed if listed else ())]
    found = zip(ids, await session.states(contract.CURRENCIES, ids) if ids else (), strict=True)
    return [
        Currency(id_, one.code, one.digits, one.issuer, one.limit, one.out, one.entries)
        for id_, one in found
        if one is not None
    ]


async def balance(session: Session, holder: bytes | None = None) -> list[Balance]:
    """What somebody has, or had, of each currency: an institution or a programme; without one, the session's."""
    who = holder or session.identity
    known = await currencies(session)
    accounts = await _accounts(session, known, who)
    found = []
    for currency, account in zip(known, accounts, strict=True):
        if currency.issuer == who:
            found.append(Balance(currency, who, -currency.out, currency.entries))
        elif account is not None:
            found.append(Balance(currency, who, account.balance, account.entries))
    return found


async def currency(
    session: Session,
    code: str | None = None,
    partner: bytes | None = None,
    *,
    issuer: bytes | None = None,
    holder: bytes | None = None,
) -> Currency:
    """The currency of this code in which somebody has an account, or for which they stand: the session's identity, or
    `holder`. Where there are several, the one in which the partner has one too.

    Raises Refused `accounts.no_money`, `accounts.several_currencies`.
    """
    named = [
        one.currency
        for one in await balance(session, holder)
        if code in (None, one.currency.code) and issuer in (None, one.currency.issuer)
    ]
    if len(named) > 1 and partner is not None:
        theirs = await _accounts(session, named, partner)
        common = [
            one
            for one, account in zip(named, theirs, strict=True)
            if account is not None or one.issuer == partner
        ]
        named = common or named
    if len(named) > 1:
        raise SEVERAL_CURRENCIES(", ".join(f"{one.code} of {one.issuer.hex()}" for one in named))
    if not named:
        others = [one for one in await currencies(session) if code in (None, one.code)]
        told = ", ".join(f"{one.code} of {one.issuer.hex()}" for one in others[:3])
        raise NO_MONEY(f"{code or 'any currency'}; there is {told or 'none of that code'}")
    return named[0]


async def programmes(session: Session, owner: bytes | None = None) -> list[Standing[contract.Programme]]:
    """The programmes of an institution, until a year after their end; without one, the session's."""
    return await standing(session, contract.OWN, contract.PROGRAMMES, owner or session.identity)


async def holds(session: Session, holder: bytes | None = None) -> list[Waiting]:
    """What is held of somebody's money, or for them, oldest first: also what is over, and waits to go back. Or, by the
    id of a thing, what waits for a fact about it."""
    ids = [one for one, units in (await left(session, holder or session.identity)).items() if units]
    known = {one.id: one for one in await currencies(session)}
    found = zip(ids, await session.states(contract.HOLDS, ids) if ids else (), strict=True)
    return [Waiting(id_, known[held.currency], held) for id_, held in found if held is not None]


async def left(session: Session, subject: bytes) -> dict[bytes, int]:
    """How much is left of each hold that somebody, or a thing, ever had a part in: in minor units, by the hold's id."""
    found: dict[bytes, int] = {}
    async for item in events_of(
        session.rpc, (contract.HELD.name,), subject, await first_position(session.rpc)
    ):
        told = codec.decode(item.event.data, contract.HoldChanged, EVENT_BYTES_MAX)
        found[told.hold] = told.left
    return found


async def hold(session: Session, identifier: bytes) -> Waiting | None:
    """One of which something is left."""
    held = await session.state(contract.HOLDS, identifier)
    known = {one.id: one for one in await currencies(session)}
    return None if held is None else Waiting(identifier, known[held.currency], held)


async def pledged(session: Session, subject: bytes) -> list[Pledged]:
    """What waits for a fact about this thing, and is not over: parts of vouchers, and holds."""
    time_ms, found = await session.tip_ms(), []
    for one in await holds(session, subject):
        fact, to = one.held.fact, one.held.to
        if fact is not None and to is not None and time_ms < one.held.until_ms:
            found.append(Pledged(one.id, one.currency, to, one.held.amount, fact, one.held.until_ms, False))
        found += [
            Pledged(one.id, one.currency, part.to, part.amount, part.fact, part.until_ms, True)
            for part in contract.waiting(one.held, time_ms)
            if part.fact.subject == subject
        ]
    return found


async def moves(session: Session, identifier: bytes) -> AsyncIterator[Move]:
    """What went on from a hold, or back, in order."""
    known = {one.id: one for one in await currencies(session)}
    async for item, told in entries(session, identifier):
        units = change(told, known[told.currency])
        if units > 0:
            yield Move(known[told.currency], units, told.holder, item.event.time_ms, item.event.transaction)


# --- what statements take too ---------------------------------------------------------------------------------------


async def entries(
    session: Session, subject: bytes, after: Cursor | None = None
) -> AsyncIterator[tuple[EventAt, Booked]]:
    """All entries that somebody has a part in, or that are about a hold, from a place on: the first that this node
    knows."""
    after = after or await first_position(session.rpc)
    async for item in events_of(session.rpc, (contract.BOOKED.name,), subject, after):
        yield item, codec.decode(item.event.data, Booked, EVENT_BYTES_MAX)


async def at(session: Session, subject: bytes, time_ms: int) -> Cursor:
    """A place before all events about somebody from that block time on, and behind nearly all others: found by halving
    the chain, one event at a time."""
    low = await first_position(session.rpc)
    if not time_ms:
        return low
    lowest, highest = max(low.height, 0), int((await session.rpc.status())["height"]) + 1
    while lowest < highest:
        middle = (lowest + highest) // 2
        found = await session.rpc.events(Cursor(middle, -1), 1, None, subject)
        if found and found[0].event.time_ms < time_ms:
            lowest = found[0].cursor.height + 1
        else:
            highest = middle
    return max(low, Cursor(lowest, -1), key=lambda one: (one.height, one.index))


def change(told: Booked, currency: Currency) -> int:
    """So much more its holder has after an entry, or less."""
    more = told.after - told.before
    return -more if told.holder == currency.issuer else more


async def _accounts(session: Session, of: Sequence[Currency], holder: bytes) -> list[contract.Account | None]:
    found = await session.rpc.states([contract.ACCOUNTS.key(one.id, holder) for one in of]) if of else []
    return [None if raw is None else contract.ACCOUNTS.decode(raw) for raw in found]
