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
    """A hold (money in escrow) with its id, its currency and its current state."""

    id: bytes
    currency: Currency
    held: contract.Held


@dataclass(frozen=True, slots=True)
class OpenPledge:
    """An amount that is reserved for a receiver until a specified event is attested on the ledger.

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
    listing = await session.state(contract.LISTED)
    currency_ids = [
        contract.currency_of(listed_currency.issuer, listed_currency.code)
        for listed_currency in (listing.listed if listing else ())
    ]
    states_by_id = zip(
        currency_ids,
        await session.states(contract.CURRENCIES, currency_ids) if currency_ids else (),
        strict=True,
    )
    return [
        Currency(
            currency_id,
            currency_state.code,
            currency_state.digits,
            currency_state.issuer,
            currency_state.limit,
            currency_state.out,
            currency_state.entries,
        )
        for currency_id, currency_state in states_by_id
        if currency_state is not None
    ]


async def balance(session: Session, holder: bytes | None = None) -> list[Balance]:
    """Return the balances of an institution or programme, including empty accounts. The default is the caller."""
    holder_id = holder or session.identity
    all_currencies = await currencies(session)
    accounts = await _accounts(session, all_currencies, holder_id)
    balances = []
    for currency, account in zip(all_currencies, accounts, strict=True):
        if currency.issuer == holder_id:
            balances.append(Balance(currency, holder_id, -currency.out, currency.entries))
        elif account is not None:
            balances.append(Balance(currency, holder_id, account.balance, account.entries))
    return balances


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
    matching_currencies = [
        account_balance.currency
        for account_balance in await balance(session, holder)
        if code in (None, account_balance.currency.code) and issuer in (None, account_balance.currency.issuer)
    ]
    if len(matching_currencies) > 1 and partner is not None:
        partner_accounts = await _accounts(session, matching_currencies, partner)
        shared_currencies = [
            candidate_currency
            for candidate_currency, account in zip(matching_currencies, partner_accounts, strict=True)
            if account is not None or candidate_currency.issuer == partner
        ]
        matching_currencies = shared_currencies or matching_currencies
    if len(matching_currencies) > 1:
        raise SEVERAL_CURRENCIES(
            ", ".join(
                f"{candidate_currency.code} of {candidate_currency.issuer.hex()}"
                for candidate_currency in matching_currencies
            )
        )
    if not matching_currencies:
        available_currencies = [
            candidate_currency
            for candidate_currency in await currencies(session)
            if code in (None, candidate_currency.code)
        ]
        available_text = ", ".join(
            f"{candidate_currency.code} of {candidate_currency.issuer.hex()}"
            for candidate_currency in available_currencies[:3]
        )
        raise NO_MONEY(f"{code or 'any currency'}; available: {available_text or 'none with that code'}")
    return matching_currencies[0]


async def programmes(session: Session, owner: bytes | None = None) -> list[Standing[contract.Programme]]:
    """Return an institution's programmes, including those that ended in the past year. The default is the caller."""
    return await standing(session, contract.OWN, contract.PROGRAMMES, owner or session.identity)


async def holds(session: Session, holder: bytes | None = None) -> list[OpenHold]:
    """Return the holds (money in escrow) that `holder` pays or receives, oldest first, including expired holds that are
    not yet refunded.

    `holder` can also be the id of the object, such as a visit, whose attestation releases the money.
    """
    hold_ids = [
        hold_id
        for hold_id, units in (await remaining_by_hold(session, holder or session.identity)).items()
        if units
    ]
    currencies_by_id = {known_currency.id: known_currency for known_currency in await currencies(session)}
    states_by_id = zip(
        hold_ids, await session.states(contract.HOLDS, hold_ids) if hold_ids else (), strict=True
    )
    return [
        OpenHold(hold_id, currencies_by_id[hold_state.currency], hold_state)
        for hold_id, hold_state in states_by_id
        if hold_state is not None
    ]


async def remaining_by_hold(session: Session, subject_id: bytes) -> dict[bytes, int]:
    """Return the remaining minor units of every hold that has ever involved `subject_id`, by hold id."""
    units_by_hold: dict[bytes, int] = {}
    async for event_at in events_of(
        session.rpc, (contract.HELD.name,), subject_id, await first_position(session.rpc)
    ):
        hold_change = codec.decode(event_at.event.data, contract.HoldChanged, EVENT_BYTES_MAX)
        units_by_hold[hold_change.hold] = hold_change.left
    return units_by_hold


async def hold(session: Session, hold_id: bytes) -> OpenHold | None:
    """Return a hold, or None if it does not exist or is empty."""
    hold_state = await session.state(contract.HOLDS, hold_id)
    currencies_by_id = {known_currency.id: known_currency for known_currency in await currencies(session)}
    return (
        None if hold_state is None else OpenHold(hold_id, currencies_by_id[hold_state.currency], hold_state)
    )


async def pledged(session: Session, subject: bytes) -> list[OpenPledge]:
    """Return the reserved voucher amounts (pledges) and escrow holds that become payable once an event about `subject`
    is attested.
    """
    time_ms, pledges = await session.tip_ms(), []
    for open_hold in await holds(session, subject):
        fact, to = open_hold.held.fact, open_hold.held.to
        if fact is not None and to is not None and time_ms < open_hold.held.until_ms:
            pledges.append(
                OpenPledge(
                    open_hold.id,
                    open_hold.currency,
                    to,
                    open_hold.held.amount,
                    fact,
                    open_hold.held.until_ms,
                    False,
                )
            )
        pledges += [
            OpenPledge(
                open_hold.id, open_hold.currency, pledge.to, pledge.amount, pledge.fact, pledge.until_ms, True
            )
            for pledge in contract.active_pledges(open_hold.held, time_ms)
            if pledge.fact.subject == subject
        ]
    return pledges


async def payouts(session: Session, hold_id: bytes) -> AsyncIterator[HoldPayout]:
    """Yield the payouts and refunds of a hold in order."""
    currencies_by_id = {known_currency.id: known_currency for known_currency in await currencies(session)}
    async for event_at, booking in entries(session, hold_id):
        units = change(booking, currencies_by_id[booking.currency])
        if units > 0:
            yield HoldPayout(
                currencies_by_id[booking.currency],
                units,
                booking.holder,
                event_at.event.time_ms,
                event_at.event.transaction,
            )


# --- shared with statements -------------------------------------------------------------------------------------------


async def entries(
    session: Session, subject_id: bytes, after: Cursor | None = None
) -> AsyncIterator[tuple[EventAt, Booked]]:
    """Yield the entries that involve a holder or a hold, from `after` or else from the node's first event."""
    after = after or await first_position(session.rpc)
    async for event_at in events_of(session.rpc, (contract.BOOKED.name,), subject_id, after):
        yield event_at, codec.decode(event_at.event.data, Booked, EVENT_BYTES_MAX)


async def cursor_at(session: Session, subject_id: bytes, time_ms: int) -> Cursor:
    """Return a cursor from which reading finds every event of `subject_id` at or after `time_ms`.

    A few earlier events may also follow the cursor. This is a binary search over block heights that fetches one event
    for each step.
    """
    first_cursor = await first_position(session.rpc)
    if not time_ms:
        return first_cursor
    lowest, highest = max(first_cursor.height, 0), int((await session.rpc.status())["height"]) + 1
    while lowest < highest:
        middle = (lowest + highest) // 2
        events = await session.rpc.events(Cursor(middle, -1), 1, None, subject_id)
        if events and events[0].event.time_ms < time_ms:
            lowest = events[0].cursor.height + 1
        else:
            highest = middle
    return max(first_cursor, Cursor(lowest, -1), key=lambda cursor: (cursor.height, cursor.index))


def change(booking: Booked, currency: Currency) -> int:
    """Return the signed change that an entry makes to its holder's balance."""
    difference = booking.after - booking.before
    return -difference if booking.holder == currency.issuer else difference


async def _accounts(
    session: Session, in_currencies: Sequence[Currency], holder: bytes
) -> list[contract.Account | None]:
    raw_accounts = (
        await session.rpc.states(
            [contract.ACCOUNTS.key(account_currency.id, holder) for account_currency in in_currencies]
        )
        if in_currencies
        else []
    )
    return [None if raw is None else contract.ACCOUNTS.decode(raw) for raw in raw_accounts]
