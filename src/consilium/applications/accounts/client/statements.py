"""Account statements: one account's entries in order, with opening and closing balances.

Entries are numbered, and each starts from the previous balance. If a node omits or invents an entry, the client
sees a gap, a wrong sum, or a final balance that differs from certified state.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import pairwise
from typing import Final, Literal

from consilium.applications.accounts import contract
from consilium.applications.accounts.client import queries
from consilium.applications.accounts.client.queries import Currency
from consilium.applications.accounts.contract import Booked
from consilium.client import BEFORE_ALL, EventAt, Session, first_position
from consilium.contracts.api import DAY_MS
from consilium.formats import csv_writer, money
from consilium.ledger.api import UINT_MAX

COLUMNS: Final = (
    "entry",
    "time",
    "what",
    "change",
    "balance",
    "currency",
    "with",
    "with_id",
    "hold",
    "payment",
    "note",
    "transaction",
)
VOUCHERS: Final = "vouchers"
"""The label that replaces the counterparty's name in voucher entries."""
LOOKED_BACK_MS: Final = (DAY_MS // 24, 7 * DAY_MS, 90 * DAY_MS, UINT_MAX)
"""The successively longer intervals that are searched for the last entry before a period."""
FAULTS_MAX: Final = 5
"""The maximum number of faults that a statement reports."""


EntryKind = Literal["came back", "held", "paid", "received", "taken"]
"""The kind of an entry. `taken` means received from another party's hold."""


@dataclass(frozen=True, slots=True)
class Entry:
    """One statement entry: the signed change and the resulting balance.

    `other` is the counterparty, or None for a voucher's bearer. `payment` is the payment reference, if any.
    """

    number: int
    time_ms: int
    what: EntryKind
    change: int
    balance: int
    other: bytes | None
    hold: bytes | None
    payment: bytes | None
    transaction: bytes


@dataclass(frozen=True, slots=True)
class Statement:
    """An account's entries for a period.

    `faults` lists gaps and wrong sums, and is empty if the statement is complete.
    """

    currency: Currency
    holder: bytes
    opening: int
    closing: int
    entries: tuple[Entry, ...]
    faults: tuple[str, ...]


async def statement(
    session: Session,
    currency: Currency,
    holder: bytes | None = None,
    *,
    since_ms: int = 0,
    until_ms: int = UINT_MAX,
) -> Statement:
    """Return an account's statement from `since_ms` up to but excluding `until_ms`.

    The default holder is the caller.
    """
    who = holder or session.identity
    account, height = await _account(session, currency, who)
    known = await _entries(session, currency, who, since_ms, until_ms, height)
    faults = _faults(known, None if known and known[-1].time_ms >= until_ms else account)
    is_cut = known[0].number > 0 and known[0].time_ms >= since_ms if known else account.entries > 0
    if is_cut and not await _is_known_since(session, since_ms):
        faults.insert(0, "this node does not have the account's first entries")
    before = [one for one in known if one.time_ms < since_ms]
    within = [one for one in known if since_ms <= one.time_ms < until_ms]
    opening = known[0].balance - known[0].change if known else account.balance
    if before:
        opening = before[-1].balance
    closing = within[-1].balance if within else opening
    return Statement(currency, who, opening, closing, tuple(within), tuple(faults[:FAULTS_MAX]))


def to_csv(found: Statement, name: Callable[[bytes], str], note: Callable[[bytes], str]) -> bytes:
    """Return the statement as CSV (RFC 4180, UTF-8), oldest entry first.

    `name` maps an id to a display name and `note` maps a transaction to its note. Both return "" if there is none.
    """
    digits = found.currency.digits
    rows = (
        (
            one.number,
            datetime.fromtimestamp(one.time_ms / 1000, UTC).isoformat(timespec="seconds"),
            one.what,
            money.written(one.change, digits),
            money.written(one.balance, digits),
            found.currency.code,
            name(one.other) if one.other else VOUCHERS,
            one.other.hex() if one.other else "",
            one.hold.hex() if one.hold else "",
            one.payment.hex() if one.payment else "",
            note(one.transaction),
            one.transaction.hex(),
        )
        for one in found.entries
    )
    return csv_writer.write([COLUMNS, *rows])


# --- completeness checks ----------------------------------------------------------------------------------------------


async def _account(session: Session, currency: Currency, who: bytes) -> tuple[contract.Account, int]:
    """Return the account from certified state, with the height of that state. An issuer's balance is negative."""
    if who == currency.issuer:
        raw, height = await session.rpc.state(contract.CURRENCIES.key(currency.id))
        issued = None if raw is None else contract.CURRENCIES.decode(raw)
        return contract.Account(-issued.out, issued.entries) if issued else contract.Account(0, 0), height
    raw, height = await session.rpc.state(contract.ACCOUNTS.key(currency.id, who))
    return contract.Account(0, 0) if raw is None else contract.ACCOUNTS.decode(raw), height


async def _entries(
    session: Session, currency: Currency, who: bytes, since_ms: int, until_ms: int, height: int
) -> list[Entry]:
    """Return the entries of the period, plus the entry before it and the entry after it if they exist."""
    known: list[Entry] = []
    end_ms = since_ms
    for back_ms in LOOKED_BACK_MS:
        if known or not end_ms:
            break
        begin_ms = max(0, since_ms - back_ms)
        async for one in _own(session, currency, who, begin_ms):
            if one.time_ms >= end_ms:
                break
            known = [one]
        end_ms = begin_ms
    async for one in _own(session, currency, who, since_ms, height):
        if one.time_ms >= since_ms:
            known.append(one)
        if one.time_ms >= until_ms:
            break
    return known


async def _own(
    session: Session, currency: Currency, who: bytes, since_ms: int, height: int = UINT_MAX
) -> AsyncIterator[Entry]:
    """Yield the account's entries from about `since_ms` up to `height`."""
    async for item, told in queries.entries(session, who, await queries.at(session, who, since_ms)):
        if (told.currency, told.holder) == (currency.id, who) and item.cursor.height <= height:
            yield _entry(item, told, currency)


def _faults(known: Sequence[Entry], account: contract.Account | None) -> list[str]:
    """Describe gaps and wrong sums in the entries. `account` is the state that the last entry should produce."""
    found = []
    for one, following in pairwise(known):
        if following.number != one.number + 1:
            found.append(f"entries are missing between {one.number} and {following.number}")
        elif following.balance - following.change != one.balance:
            found.append(f"entry {following.number} does not start from the balance after entry {one.number}")
    last = known[-1] if known else None
    if account and last and (last.number + 1, last.balance) != (account.entries, account.balance):
        found.append(f"the balance after entry {last.number} differs from the ledger")
    return found


async def _is_known_since(session: Session, since_ms: int) -> bool:
    """Return whether the node started from a snapshot but has all events from `since_ms` on."""
    beginning = await first_position(session.rpc)
    if beginning == BEFORE_ALL:
        return False
    events = await session.rpc.events(beginning, 1)
    return bool(events) and events[0].event.time_ms <= since_ms


def _entry(item: EventAt, told: Booked, currency: Currency) -> Entry:
    sign = -1 if told.holder == currency.issuer else 1
    change = queries.change(told, currency)
    what: EntryKind = "received" if change > 0 else "paid"
    if told.hold is not None:
        what = "came back" if told.back else "taken" if change > 0 else "held"
    return Entry(
        told.entry,
        item.event.time_ms,
        what,
        change,
        sign * told.after,
        told.other,
        told.hold,
        told.proof,
        item.event.transaction,
    )
