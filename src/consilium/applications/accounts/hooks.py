"""Hooks that let other applications move money in the same transaction as their own operations (`appkit.hooks`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

from consilium.appkit import Budget, Currency, Earned, Funds, Priced, Waits, hooks
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.client import queries, voucher_holder
from consilium.applications.accounts.client.queries import OpenPledge
from consilium.applications.accounts.contract import CURRENCIES, Awaited, Part, Pledge, currency_of, free
from consilium.applications.accounts.errors import NO_MONEY
from consilium.applications.accounts.model import voucher
from consilium.client import Carried, Session, contract_version
from consilium.contracts.api import INSTALMENT_SUFFIX
from consilium.formats import money
from consilium.ledger.api import Refused


@hooks.CURRENCY.implement
async def currency(session: Session, code: str | None, partner: bytes) -> Currency:
    """Return the currency in which the caller can pay `partner`.

    Raises Refused `accounts.no_money`, `accounts.several_currencies`.
    """
    found = await client.currency(session, code, partner)
    return Currency(found.id, found.digits)


@hooks.CURRENCY_OF_PRICE.implement
async def currency_of_price(session: Session, code: str | None) -> Currency:
    """Return the currency in which the caller would be paid: one that it holds, or else the only one with this code.

    Raises the same errors as `currency`.
    """
    try:
        found = await client.currency(session, code)
    except Refused as refusal:
        named = [one for one in await client.currencies(session) if code in (None, one.code)]
        if refusal.code != NO_MONEY.code or len(named) != 1:
            raise
        found = named[0]
    return Currency(found.id, found.digits)


@hooks.PRICES.implement
async def prices(session: Session) -> dict[bytes, Priced]:
    """Return the code and decimal places of every currency, by currency id."""
    return {one.id: Priced(one.code, one.digits) for one in await client.currencies(session)}


@hooks.ISSUER_OF.implement
async def issuer_of(session: Session, currency: bytes) -> bytes | None:
    """Return the institution that backs a currency."""
    known = await session.state(CURRENCIES, currency)
    return known.issuer if known else None


@hooks.GIFT.implement
async def gift(session: Session, code: str, amount: str, until_ms: int) -> str:
    """Issue a voucher in the caller's own currency and return its code.

    Opens the currency or raises its limit if needed.
    """
    known = await session.state(CURRENCIES, currency_of(session.identity, code))
    digits = money.digits_of(code) if known is None else known.digits
    units = money.minor_units(amount, digits)
    if known is None or known.out + units > known.limit:
        await client.open(session, code, units + (0 if known is None else known.out), digits=digits)
    (made,), _ = await client.give(session, currency_of(session.identity, code), [units], until_ms)
    return made.code


@hooks.PAYMENTS.implement
async def payments(session: Session, currency: bytes, parts: Sequence[tuple[bytes, int, bytes]]) -> None:
    """Pay each (receiver, minor units, payment reference) in one transfer."""
    await client.transfer(session, currency, [Part(*one) for one in parts])


@hooks.ISSUE.implement
async def issue(session: Session, code: str, limit: int) -> Currency:
    """Open a currency that the caller backs, with a limit in minor units."""
    await client.open(session, code, limit)
    return await currency(session, code, session.identity)


@hooks.TAKE.implement
async def take(session: Session, code: str) -> None:
    """Redeem the full available value of a voucher for the caller. Raises Refused `accounts.bad_code`."""
    await client.take(session, voucher.read(code))


@hooks.FUNDS.implement
async def funds(session: Session, code: str) -> Funds | None:
    """Return a voucher's unpledged value, or None if it has no hold. Raises Refused `accounts.bad_code`."""
    found = await queries.hold(session, voucher.read(code).hold)
    if found is None:
        return None
    time_ms, currency = await session.tip_ms(), found.currency
    there = free(found.held, time_ms) if time_ms < found.held.until_ms else 0
    return Funds(Currency(currency.id, currency.digits), currency.code, there, found.held.until_ms)


@hooks.PLEDGE.implement
def pledge(code: str, chain_id: bytes, waits: Waits, not_after_ms: int) -> Carried[Pledge]:
    """Sign a pledge of part of a voucher, which an attestation by the receiver unlocks.

    Raises Refused `accounts.bad_code`.
    """
    fact = Awaited(waits.fact, waits.to, waits.subject)
    return voucher_holder.pledge(
        voucher.read(code), chain_id, waits.to, waits.amount, fact, waits.until_ms, not_after_ms
    )


@hooks.COLLECT.implement
async def collect(
    session: Session, subject: bytes, *, is_seen: bool = True, programme: bytes | None = None
) -> bool:
    """Collect the money that is pledged to the caller or its `programme` for `subject`.

    Return whether there was any.
    """
    found = await _waiting(session, subject, programme)
    if found is not None and found.is_part:
        await client.collect(session, found.id, subject, is_seen=is_seen)
    elif found is not None:
        await client.take(session, found.id, found.units, is_seen=is_seen)
    return found is not None


@hooks.WAIVE.implement
async def waive(session: Session, subject: bytes) -> bool:
    """Waive the money that is pledged to the caller for `subject`. Return whether there was any."""
    found = await _waiting(session, subject)
    if found is not None:
        await (
            client.waive(session, found.id, subject) if found.is_part else client.release(session, found.id)
        )
    return found is not None


async def _waiting(session: Session, subject: bytes, programme: bytes | None = None) -> OpenPledge | None:
    """Return the first matching pledge. Only one can be collected, because an attestation is single-use."""
    to = programme or session.identity
    return next((one for one in await client.pledged(session, subject) if one.to == to), None)


@hooks.SET_ASIDE.implement
async def set_aside(session: Session, currency: bytes, waits: Waits, maker: bytes) -> None:
    """Hold the caller's money until `maker` makes the awaited attestation."""
    if waits.fact.endswith(INSTALMENT_SUFFIX) and await contract_version(session, "accounts") < 2:
        raise Refused("transaction.unknown_operation", "instalments need version 2 of the accounts contract")
    fact = Awaited(waits.fact, maker, waits.subject)
    await client.hold(session, currency, waits.amount, waits.to, waits.until_ms, rule="fact", fact=fact)


class _Escrow(NamedTuple):
    """Implements `appkit.HeldEscrow`."""

    amount: int
    hold: bytes
    has_instalments: bool

    async def pay_out(self, session: Session, left: int) -> None:
        await (
            client.draw(session, self.hold, left) if self.has_instalments else client.take(session, self.hold)
        )

    async def refund(self, session: Session) -> None:
        await client.release(session, self.hold)


@hooks.FIND_ESCROW.implement
async def find_escrow(session: Session, payer: bytes, currency: bytes, waits: Waits) -> _Escrow | None:
    """Return the largest hold with these terms from the payer or one of its programmes."""
    terms = (currency, waits.to, Awaited(waits.fact, waits.to, waits.subject), waits.until_ms)
    found = []
    for one in await queries.holds(session, waits.subject):
        held = one.held
        if (held.currency, held.to, held.fact, held.until_ms) == terms:
            programme = await session.state(contract.PROGRAMMES, held.source)
            if payer == (programme.owner if programme else held.source):
                found.append(_Escrow(held.amount, one.id, waits.fact.endswith(INSTALMENT_SUFFIX)))
    return max(found, default=None)


@hooks.WAITING.implement
async def waiting(session: Session, subject: bytes) -> int:
    """Return the total that is held for `subject`, including expired holds."""
    return sum(one.held.amount for one in await queries.holds(session, subject))


@hooks.GIVE_BACK.implement
async def give_back(session: Session, *subjects: bytes) -> int:
    """Refund the holds for these subjects and return their total. Before expiry, only the receiver can do this."""
    found = [one for subject in subjects for one in await queries.holds(session, subject)]
    if found:
        await client.release(session, *(one.id for one in found))
    return sum(one.held.amount for one in found)


@hooks.VOUCHERS.implement
async def vouchers(
    session: Session,
    currency: bytes,
    amounts: Sequence[int],
    until_ms: int,
    programme: bytes,
    keep: Callable[[Sequence[str]], None],
    codes: Sequence[str] = (),
) -> list[str]:
    """Issue vouchers from a programme and return their codes. The programme may be funded in the same transaction."""
    made = [voucher.read(one) for one in codes] or [voucher.new() for _ in amounts]
    codes = [one.code for one in made]
    keep(codes)
    await client.give(session, currency, amounts, until_ms, source=programme, vouchers=made, is_there=False)
    return codes


@hooks.START_PROGRAMME.implement
async def start_programme(session: Session, name: str, until_ms: int) -> None:
    """Start or extend a programme. A later end stays, because money that is still owed may depend on it."""
    known = await session.state(contract.PROGRAMMES, contract.programme_of(session.identity, name))
    await client.start(session, name, max(until_ms, known.until_ms if known else 0))


@hooks.EARNED.implement
def earned(
    secret: bytes, chain_id: bytes, programme: bytes, currency: bytes, amount: int, not_after_ms: int
) -> Earned:
    """Create a voucher for an earned reward, with the signed operation that funds it."""
    new = voucher.Voucher(secret)
    signed = voucher_holder.grant(new, chain_id, programme, currency, amount, not_after_ms)
    return Earned(new.code, new.link, new.hold, new.signing.public, signed)


@hooks.BIND.implement
async def bind(
    session: Session, name: str, until_ms: int, fact: str, places: Sequence[bytes], lifetime_ms: int
) -> None:
    """Start a programme for the caller that pays out only as earned vouchers."""
    await client.bind(session, name, until_ms, fact=fact, places=places, lifetime_ms=lifetime_ms)


@hooks.BUDGET.implement
async def budget(session: Session, programme: bytes, currency: bytes) -> Budget | None:
    """Return a restricted programme's remaining balance and the institutions that accept its vouchers."""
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
