"""Queries for currencies, balances, programmes and holds. This data is public to every node.

Balances are read from state. Holds are found through events, because a list in state would have to be short. A node
that started from a snapshot therefore finds only the holds that have changed since then.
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
    """A currency with its limit, its amount in circulation (`out`) and the issuer's entry count, in minor units."""

    id: bytes
    code: str
    digits: int
    issuer: bytes
    limit: int
    out: int
    entries: int

    def written(self, units: int) -> str:
        """Format minor units as an amount such as `120.50 USD`."""
        return f"{money.written(units, self.digits)} {self.code}"


@dataclass(frozen=True, slots=True)
class Balance:
    """A holder's balance and entry count in one currency. The issuer's balance is negative, because it is a debt."""

    currency: Currency
    holder: bytes
    units: int
    entries: int


@dataclass(frozen=True, slots=True)
class OpenHold:
    """A hold with its id, its currency and its current state."""

    id: bytes
    currency: Currency
    held: contract.Held


@dataclass(frozen=True, slots=True)
class OpenPledge:
    """An amount that is reserved for a receiver until an attestation is made.

    `is_part` is True for a pledge on a voucher and False for an institution's own hold.
    """

    id: bytes
    currency: Currency
    to: bytes
    units: int
    fact: contract.Awaited
    until_ms: int
    is_part: bool


@dataclass(frozen=True, slots=True)
class HoldPayout:
    """A payout or refund from a hold."""

    currency: Currency
    units: int
    to: bytes
    time_ms: int
    transaction: bytes


async def currencies(session: Session) -> list[Currency]:
    """Return all currencies in the network, oldest first."""
    listed = await session.state(contract.LISTED)
    ids = [contract.currency_of(one.issuer, one.code) for one in (listed.listed if listed else ())]
    found = zip(ids, await session.states(contract.CURRENCIES, ids) if ids else (), strict=True)
    return [
        Currency(id_, one.code, one.digits, one.issuer, one.limit, one.out, one.entries)
        for id_, one in found
        if one is not None
    ]


async def balance(session: Session, holder: bytes | None = None) -> list[Balance]:
    """Return the balances of an institution or programme, including empty accounts. The default is the caller."""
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
    """Find a currency that `holder` (by default the caller) has an account in or issues.

    Args:
        code: The ISO 4217 code, or None for any.
        partner: If several currencies match, prefer the one in which this party also has an account.
        issuer: Consider only this issuer's currencies.

    Raises:
        Refused: `accounts.no_money` if none matches, `accounts.several_currencies` if several do.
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
        raise NO_MONEY(f"{code or 'any currency'}; available: {told or 'none with that code'}")
    return named[0]


async def programmes(session: Session, owner: bytes | None = None) -> list[Standing[contract.Programme]]:
    """Return an institution's programmes, including those that ended in the past year. The default is the caller."""
    return await standing(session, contract.OWN, contract.PROGRAMMES, owner or session.identity)


async def holds(session: Session, holder: bytes | None = None) -> list[OpenHold]:
    """Return the holds from or for `holder`, oldest first, including expired holds that are not yet refunded.

    `holder` can also be the subject of an awaited attestation.
    """
    ids = [one for one, units in (await left(session, holder or session.identity)).items() if units]
    known = {one.id: one for one in await currencies(session)}
    found = zip(ids, await session.states(contract.HOLDS, ids) if ids else (), strict=True)
    return [OpenHold(id_, known[held.currency], held) for id_, held in found if held is not None]


async def left(session: Session, subject: bytes) -> dict[bytes, int]:
    """Return the remaining minor units of every hold that has ever involved `subject`, by hold id."""
    found: dict[bytes, int] = {}
    async for item in events_of(
        session.rpc, (contract.HELD.name,), subject, await first_position(session.rpc)
    ):
        told = codec.decode(item.event.data, contract.HoldChanged, EVENT_BYTES_MAX)
        found[told.hold] = told.left
    return found


async def hold(session: Session, identifier: bytes) -> OpenHold | None:
    """Return a hold, or None if it does not exist or is empty."""
    held = await session.state(contract.HOLDS, identifier)
    known = {one.id: one for one in await currencies(session)}
    return None if held is None else OpenHold(identifier, known[held.currency], held)


async def pledged(session: Session, subject: bytes) -> list[OpenPledge]:
    """Return the active pledges and holds that await an attestation about `subject`."""
    time_ms, found = await session.tip_ms(), []
    for one in await holds(session, subject):
        fact, to = one.held.fact, one.held.to
        if fact is not None and to is not None and time_ms < one.held.until_ms:
            found.append(
                OpenPledge(one.id, one.currency, to, one.held.amount, fact, one.held.until_ms, False)
            )
        found += [
            OpenPledge(one.id, one.currency, part.to, part.amount, part.fact, part.until_ms, True)
            for part in contract.waiting(one.held, time_ms)
            if part.fact.subject == subject
        ]
    return found


async def moves(session: Session, identifier: bytes) -> AsyncIterator[HoldPayout]:
    """Yield the payouts and refunds of a hold in order."""
    known = {one.id: one for one in await currencies(session)}
    async for item, told in entries(session, identifier):
        units = change(told, known[told.currency])
        if units > 0:
            yield HoldPayout(
                known[told.currency], units, told.holder, item.event.time_ms, item.event.transaction
            )


# --- shared with statements -------------------------------------------------------------------------------------------


async def entries(
    session: Session, subject: bytes, after: Cursor | None = None
) -> AsyncIterator[tuple[EventAt, Booked]]:
    """Yield the entries that involve a holder or a hold, from `after` or else from the node's first event."""
    after = after or await first_position(session.rpc)
    async for item in events_of(session.rpc, (contract.BOOKED.name,), subject, after):
        yield item, codec.decode(item.event.data, Booked, EVENT_BYTES_MAX)


async def at(session: Session, subject: bytes, time_ms: int) -> Cursor:
    """Return a cursor before all of the subject's events from `time_ms` on, and after nearly all earlier ones.

    This is a binary search over block heights that fetches one event for each step.
    """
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
    """Return the signed change that an entry makes to its holder's balance."""
    more = told.after - told.before
    return -more if told.holder == currency.issuer else more


async def _accounts(session: Session, of: Sequence[Currency], holder: bytes) -> list[contract.Account | None]:
    found = await session.rpc.states([contract.ACCOUNTS.key(one.id, holder) for one in of]) if of else []
    return [None if raw is None else contract.ACCOUNTS.decode(raw) for raw in found]
