"""What other applications do with money in one transaction with their own acts (`appkit.hooks`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from consilium.appkit import Budget, Currency, Earned, Funds, Priced, Waits
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.contract import CURRENCIES, Awaited, Part, Pledge, currency_of, free
from consilium.applications.accounts.errors import NO_MONEY
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.operations import queries, voucher_holder
from consilium.applications.accounts.operations.queries import Pledged
from consilium.client import Carried, Session
from consilium.formats import money
from consilium.ledger.api import Refused


async def currency(session: Session, code: str | None, partner: bytes) -> Currency:
    """The currency in which the session's institution can pay the partner. Raises Refused `accounts.no_money`,
    `accounts.several_currencies`."""
    found = await client.currency(session, code, partner)
    return Currency(found.id, found.digits)


async def currency_of_price(session: Session, code: str | None) -> Currency:
    """The currency in which the session's institution would be paid: one that it has, or else the only one of this code
    that there is. Raises Refused as `currency`."""
    try:
        found = await client.currency(session, code)
    except Refused as refusal:
        named = [one for one in await client.currencies(session) if code in (None, one.code)]
        if refusal.code != NO_MONEY.code or len(named) != 1:
            raise
        found = named[0]
    return Currency(found.id, found.digits)


async def prices(session: Session) -> dict[bytes, Priced]:
    """All currencies, by their ids."""
    return {one.id: Priced(one.code, one.digits) for one in await client.currencies(session)}


async def gift(session: Session, code: str, amount: str, until_ms: int) -> str:
    """A voucher in a currency of the session's own institution, which stands for it."""
    known = await session.state(CURRENCIES, currency_of(session.identity, code))
    digits = money.digits_of(code) if known is None else known.digits
    units = money.minor_units(amount, digits)
    if known is None or known.out + units > known.limit:
        await client.open(session, code, units + (0 if known is None else known.out), digits=digits)
    (made,), _ = await client.give(session, currency_of(session.identity, code), [units], until_ms)
    return made.code


async def payments(session: Session, currency: bytes, parts: Sequence[tuple[bytes, int, bytes]]) -> None:
    """Pay each receiver so many minor units, under a name that the payment's application relies on."""
    await client.transfer(session, currency, [Part(*one) for one in parts])


async def issue(session: Session, code: str, limit: int) -> Currency:
    """Open a currency of the session's institution, which stands for so many minor units of it."""
    await client.open(session, code, limit)
    return await currency(session, code, session.identity)


async def take(session: Session, code: str) -> None:
    """Take all the money of a voucher that the session's institution is shown. Raises Refused `accounts.bad_code`."""
    await client.take(session, voucher.read(code))


async def funds(session: Session, code: str) -> Funds | None:
    """What a voucher has that nobody waits for. Raises Refused `accounts.bad_code`."""
    found = await queries.hold(session, voucher.read(code).hold)
    if found is None:
        return None
    time_ms, currency = await session.tip_ms(), found.currency
    there = free(found.held, time_ms) if time_ms < found.held.until_ms else 0
    return Funds(Currency(currency.id, currency.digits), currency.code, there, found.held.until_ms)


def pledge(code: str, chain_id: bytes, waits: Waits, not_after_ms: int) -> Carried[Pledge]:
    """Some of a voucher waits for a fact that its receiver makes. Raises Refused `accounts.bad_code`."""
    fact = Awaited(waits.fact, waits.to, waits.subject)
    return voucher_holder.pledge(
        voucher.read(code), chain_id, waits.to, waits.amount, fact, waits.until_ms, not_after_ms
    )


async def collect(
    session: Session, subject: bytes, *, is_seen: bool = True, programme: bytes | None = None
) -> bool:
    """Take what waits for the session's institution, or a programme of its own, and this thing, out of a voucher or a
    hold."""
    found = await _waiting(session, subject, programme)
    if found is not None and found.is_part:
        await client.collect(session, found.id, subject, is_seen=is_seen)
    elif found is not None:
        await client.take(session, found.id, found.units, is_seen=is_seen)
    return found is not None


async def waive(session: Session, subject: bytes) -> bool:
    """Give up what waits for the session's institution and this thing."""
    found = await _waiting(session, subject)
    if found is not None:
        await (
            client.waive(session, found.id, subject) if found.is_part else client.release(session, found.id)
        )
    return found is not None


async def _waiting(session: Session, subject: bytes, programme: bytes | None = None) -> Pledged | None:
    """The first: a fact serves once."""
    to = programme or session.identity
    return next((one for one in await client.pledged(session, subject) if one.to == to), None)


async def set_aside(session: Session, currency: bytes, waits: Waits, maker: bytes) -> None:
    """Let money of the session's institution wait for a fact that `maker` makes."""
    fact = Awaited(waits.fact, maker, waits.subject)
    await client.hold(session, currency, waits.amount, waits.to, waits.until_ms, rule="fact", fact=fact)


async def waiting(session: Session, subject: bytes) -> int:
    """How much is held for this thing, over or not."""
    return sum(one.held.amount for one in await queries.holds(session, subject))


async def give_back(session: Session, *subjects: bytes) -> int:
    """Let go back what is held for these things: as its receiver, or as anybody once it is over."""
    found = [one for subject in subjects for one in await queries.holds(session, subject)]
    if found:
        await client.release(session, *(one.id for one in found))
    return sum(one.held.amount for one in found)


async def vouchers(
    session: Session,
    currency: bytes,
    amounts: Sequence[int],
    until_ms: int,
    programme: bytes,
    keep: Callable[[Sequence[str]], None],
) -> list[str]:
    """Make vouchers of a programme's money, which may come in the same transaction."""
    made = [voucher.new() for _ in amounts]
    codes = [one.code for one in made]
    keep(codes)
    await client.give(session, currency, amounts, until_ms, source=programme, vouchers=made, is_there=False)
    return codes


async def start_programme(session: Session, name: str, until_ms: int) -> None:
    """Begin one, or give it another end."""
    await client.start(session, name, until_ms)


def earned(
    secret: bytes, chain_id: bytes, programme: bytes, currency: bytes, amount: int, not_after_ms: int
) -> Earned:
    """A new voucher for what somebody earned of a programme, and what makes it one."""
    new = voucher.Voucher(secret)
    signed = voucher_holder.grant(new, chain_id, programme, currency, amount, not_after_ms)
    return Earned(new.code, new.link, new.hold, new.signing.public, signed)


async def bind(
    session: Session, name: str, until_ms: int, fact: str, places: Sequence[bytes], lifetime_ms: int
) -> None:
    """Begin a programme of the session's institution whose money people earn."""
    await client.bind(session, name, until_ms, fact=fact, places=places, lifetime_ms=lifetime_ms)


async def budget(session: Session, programme: bytes, currency: bytes) -> Budget | None:
    """What a programme whose money people earn has left, and where they spend it."""
    known, bound, issued = await asyncio.gather(
        session.state(contract.ACCOUNTS, currency, programme),
        session.state(contract.BOUND, programme),
        session.state(contract.CURRENCIES, currency),
    )
    if bound is None or issued is None:
        return None
    left = 0 if known is None else known.balance
    return Budget(
        Currency(currency, issued.digits), issued.code, left, tuple(bound.places), bound.lifetime_ms
    )
