"""Hooks that let other applications move money in the same transaction as their own operations (`appkit.hooks`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

from consilium.appkit import Budget, Currency, Earned, Funds, Priced, Waits, hooks
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.client import queries, voucher_holder
from consilium.applications.accounts.client.queries import OpenPledge
from consilium.applications.accounts.contract import (
    CURRENCIES,
    Awaited,
    Part,
    Pledge,
    currency_of,
    unpledged_amount,
)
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
    payment_currency = await client.currency(session, code, partner)
    return Currency(payment_currency.id, payment_currency.digits)


@hooks.CURRENCY_OF_PRICE.implement
async def currency_of_price(session: Session, code: str | None) -> Currency:
    """Return the currency in which the caller would be paid.

    This is a currency in which the caller has an account, or else the network's only currency with this code. Raises
    the same errors as `currency`.
    """
    try:
        price_currency = await client.currency(session, code)
    except Refused as refusal:
        matching_currencies = [
            network_currency
            for network_currency in await client.currencies(session)
            if code in (None, network_currency.code)
        ]
        if refusal.code != NO_MONEY.code or len(matching_currencies) != 1:
            raise
        price_currency = matching_currencies[0]
    return Currency(price_currency.id, price_currency.digits)


@hooks.PRICES.implement
async def prices(session: Session) -> dict[bytes, Priced]:
    """Return the code and decimal places of every currency, by currency id."""
    return {
        network_currency.id: Priced(network_currency.code, network_currency.digits)
        for network_currency in await client.currencies(session)
    }


@hooks.ISSUER_OF.implement
async def issuer_of(session: Session, currency: bytes) -> bytes | None:
    """Return the institution that backs a currency."""
    currency_state = await session.state(CURRENCIES, currency)
    return currency_state.issuer if currency_state else None


@hooks.GIFT.implement
async def gift(session: Session, code: str, amount: str, until_ms: int) -> str:
    """Issue a voucher in the caller's own currency and return its code.

    Opens the currency or raises its limit if needed.
    """
    currency_state = await session.state(CURRENCIES, currency_of(session.identity, code))
    digits = money.digits_of(code) if currency_state is None else currency_state.digits
    units = money.minor_units(amount, digits)
    if currency_state is None or currency_state.out + units > currency_state.limit:
        await client.open(
            session, code, units + (0 if currency_state is None else currency_state.out), digits=digits
        )
    (new_voucher,), _ = await client.give(session, currency_of(session.identity, code), [units], until_ms)
    return new_voucher.code


@hooks.PAYMENTS.implement
async def payments(session: Session, currency: bytes, parts: Sequence[tuple[bytes, int, bytes]]) -> None:
    """Pay each (receiver, minor units, payment reference) in one transfer."""
    await client.transfer(session, currency, [Part(*part) for part in parts])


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
    voucher_hold = await queries.hold(session, voucher.read(code).hold)
    if voucher_hold is None:
        return None
    time_ms, currency = await session.tip_ms(), voucher_hold.currency
    available_amount = (
        unpledged_amount(voucher_hold.held, time_ms) if time_ms < voucher_hold.held.until_ms else 0
    )
    return Funds(
        Currency(currency.id, currency.digits), currency.code, available_amount, voucher_hold.held.until_ms
    )


@hooks.PLEDGE.implement
def pledge(code: str, chain_id: bytes, waits: Waits, not_after_ms: int) -> Carried[Pledge]:
    """Sign a pledge that reserves part of a voucher until the receiver makes the awaited attestation.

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
    open_pledge = await _find_pledge(session, subject, programme)
    if open_pledge is not None and open_pledge.is_part:
        await client.collect(session, open_pledge.id, subject, is_seen=is_seen)
    elif open_pledge is not None:
        await client.take(session, open_pledge.id, open_pledge.units, is_seen=is_seen)
    return open_pledge is not None


@hooks.WAIVE.implement
async def waive(session: Session, subject: bytes) -> bool:
    """Waive the money that is pledged to the caller for `subject`. Return whether there was any."""
    open_pledge = await _find_pledge(session, subject)
    if open_pledge is not None:
        await (
            client.waive(session, open_pledge.id, subject)
            if open_pledge.is_part
            else client.release(session, open_pledge.id)
        )
    return open_pledge is not None


async def _find_pledge(
    session: Session, subject: bytes, programme_id: bytes | None = None
) -> OpenPledge | None:
    """Return the first matching pledge. Only one can be collected, because an attestation is single-use."""
    receiver = programme_id or session.identity
    return next(
        (open_pledge for open_pledge in await client.pledged(session, subject) if open_pledge.to == receiver),
        None,
    )


@hooks.SET_ASIDE.implement
async def set_aside(session: Session, currency: bytes, waits: Waits, maker: bytes) -> None:
    """Put the caller's money in escrow until `maker` makes the awaited attestation."""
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
    escrows = []
    for open_hold in await queries.holds(session, waits.subject):
        hold_state = open_hold.held
        if (hold_state.currency, hold_state.to, hold_state.fact, hold_state.until_ms) == terms:
            programme = await session.state(contract.PROGRAMMES, hold_state.source)
            if payer == (programme.owner if programme else hold_state.source):
                escrows.append(
                    _Escrow(hold_state.amount, open_hold.id, waits.fact.endswith(INSTALMENT_SUFFIX))
                )
    return max(escrows, default=None)


@hooks.WAITING.implement
async def waiting(session: Session, subject: bytes) -> int:
    """Return the total amount in the holds that await an attestation about `subject`, in minor units, including expired
    holds.
    """
    return sum(open_hold.held.amount for open_hold in await queries.holds(session, subject))


@hooks.GIVE_BACK.implement
async def give_back(session: Session, *subjects: bytes) -> int:
    """Refund the holds that await attestations about these subjects, and return their total. Before expiry, only the
    receiver can do this.
    """
    open_holds = [open_hold for subject in subjects for open_hold in await queries.holds(session, subject)]
    if open_holds:
        await client.release(session, *(open_hold.id for open_hold in open_holds))
    return sum(open_hold.held.amount for open_hold in open_holds)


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
    new_vouchers = [voucher.read(code) for code in codes] or [voucher.new() for _ in amounts]
    codes = [new_voucher.code for new_voucher in new_vouchers]
    keep(codes)
    await client.give(
        session, currency, amounts, until_ms, source=programme, vouchers=new_vouchers, is_there=False
    )
    return codes


@hooks.START_PROGRAMME.implement
async def start_programme(session: Session, name: str, until_ms: int) -> None:
    """Start or extend a programme. This never shortens it, because money that is still owed may depend on its end
    date.
    """
    existing_programme = await session.state(
        contract.PROGRAMMES, contract.programme_of(session.identity, name)
    )
    await client.start(session, name, max(until_ms, existing_programme.until_ms if existing_programme else 0))


@hooks.EARNED.implement
def earned(
    secret: bytes, chain_id: bytes, programme: bytes, currency: bytes, amount: int, not_after_ms: int
) -> Earned:
    """Create a voucher for an earned reward, with the signed operation that funds it."""
    new_voucher = voucher.Voucher(secret)
    signed_grant = voucher_holder.grant(new_voucher, chain_id, programme, currency, amount, not_after_ms)
    return Earned(
        new_voucher.code, new_voucher.link, new_voucher.hold, new_voucher.signing.public, signed_grant
    )


@hooks.BIND.implement
async def bind(
    session: Session, name: str, until_ms: int, fact: str, places: Sequence[bytes], lifetime_ms: int
) -> None:
    """Start a programme that the caller owns and that pays out only as vouchers, each earned through an attestation."""
    await client.bind(session, name, until_ms, fact=fact, places=places, lifetime_ms=lifetime_ms)


@hooks.BUDGET.implement
async def budget(session: Session, programme: bytes, currency: bytes) -> Budget | None:
    """Return a restricted programme's remaining balance and the institutions that accept its vouchers."""
    account, restriction, currency_state = await asyncio.gather(
        session.state(contract.ACCOUNTS, currency, programme),
        session.state(contract.BOUND, programme),
        session.state(contract.CURRENCIES, currency),
    )
    if restriction is None or currency_state is None:
        return None
    balance = 0 if account is None else account.balance
    return Budget(
        Currency(currency, currency_state.digits),
        currency_state.code,
        balance,
        tuple(restriction.places),
        restriction.lifetime_ms,
    )


losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "accounts.transfer": (
                "payment",
                "The money has moved, so do not pay it again. The payment's private note may be lost.",
            ),
            "accounts.hold": (
                "voucher or escrow",
                "Codes that were handed out stay valid. If a code is lost, the money can be released when it expires.",
            ),
        }
    )
)
"""The hook that names what a restore may have lost."""
