"""A statement: the entries of one account in their order, with what there was before and after.

Entries are numbered, and each begins with what the one before it ended with. So a node that keeps one back, or makes
one up, is found out: by a gap, by a sum, or by the balance in certified state, with which the last entry ends.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import pairwise
from typing import Final, Literal

from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import Booked
from consilium.applications.accounts.operations import queries
from consilium.applications.accounts.operations.queries import Currency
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
"""Stands where others have a name."""
LOOKED_BACK_MS: Final = (DAY_MS // 24, 7 * DAY_MS, 90 * DAY_MS, UINT_MAX)
"""So long before a period the entry is looked for that it follows on."""
FAULTS_MAX: Final = 5
"""So many are told."""


What = Literal["came back", "held", "paid", "received", "taken"]
"""`taken`: from a hold of somebody else's."""


@dataclass(frozen=True, slots=True)
class Entry:
    """So much more, or less, and the balance after it. `other` is whom it came from or went to; None: whoever has the
    voucher. `payment` is the name under which an application relies on it."""

    number: int
    time_ms: int
    what: What
    change: int
    balance: int
    other: bytes | None
    hold: bytes | None
    payment: bytes | None
    transaction: bytes


@dataclass(frozen=True, slots=True)
class Statement:
    """The entries of a period. `faults` say what is missing or does not add up; where there are none, it is whole."""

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
    """What was booked on an account from one block time to before another: the session's own, unless it says whose."""
    who = holder or session.identity
    account, height = await _account(session, currency, who)
    known = await _entries(session, currency, who, since_ms, until_ms, height)
    faults = _faults(known, None if known and known[-1].time_ms >= until_ms else account)
    is_cut = known[0].number > 0 and known[0].time_ms >= since_ms if known else account.entries > 0
    if is_cut and not await _is_known_since(session, since_ms):
        faults.insert(0, "this node does not know its first entries")
    before = [one for one in known if one.time_ms < since_ms]
    within = [one for one in known if since_ms <= one.time_ms < until_ms]
    opening = known[0].balance - known[0].change if known else account.balance
    if before:
        opening = before[-1].balance
    closing = within[-1].balance if within else opening
    return Statement(currency, who, opening, closing, tuple(within), tuple(faults[:FAULTS_MAX]))


def to_csv(found: Statement, name: Callable[[bytes], str], note: Callable[[bytes], str]) -> bytes:
    """One row an entry, oldest first (RFC 4180, UTF-8). `name` says what somebody is called, `note` what was written
    down of a transaction; empty where nothing is known."""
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


# --- whether it is whole --------------------------------------------------------------------------------------------


async def _account(session: Session, currency: Currency, who: bytes) -> tuple[contract.Account, int]:
    """The account in certified state, and the height that it is of. Its issuer's balance is what it owes."""
    if who == currency.issuer:
        raw, height = await session.rpc.state(contract.CURRENCIES.key(currency.id))
        issued = None if raw is None else contract.CURRENCIES.decode(raw)
        return contract.Account(-issued.out, issued.entries) if issued else contract.Account(0, 0), height
    raw, height = await session.rpc.state(contract.ACCOUNTS.key(currency.id, who))
    return contract.Account(0, 0) if raw is None else contract.ACCOUNTS.decode(raw), height


async def _entries(
    session: Session, currency: Currency, who: bytes, since_ms: int, until_ms: int, height: int
) -> list[Entry]:
    """Those of the period, with the one before it and the one after it, if there are any."""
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
    """The account's own entries from about that block time on, up to a height."""
    async for item, told in queries.entries(session, who, await queries.at(session, who, since_ms)):
        if (told.currency, told.holder) == (currency.id, who) and item.cursor.height <= height:
            yield _entry(item, told, currency)


def _faults(known: Sequence[Entry], account: contract.Account | None) -> list[str]:
    """What is missing between entries, or does not add up. `account` is what the last one leaves."""
    found = []
    for one, following in pairwise(known):
        if following.number != one.number + 1:
            found.append(f"between entries {one.number} and {following.number} some are missing")
        elif following.balance - following.change != one.balance:
            found.append(f"entry {following.number} does not begin with what entry {one.number} left")
    last = known[-1] if known else None
    if account and last and (last.number + 1, last.balance) != (account.entries, account.balance):
        found.append(f"after entry {last.number} the ledger has another balance")
    return found


async def _is_known_since(session: Session, since_ms: int) -> bool:
    """Whether the node's chain began with a snapshot, and has all events from that time on."""
    beginning = await first_position(session.rpc)
    if beginning == BEFORE_ALL:
        return False
    events = await session.rpc.events(beginning, 1)
    return bool(events) and events[0].event.time_ms <= since_ms


def _entry(item: EventAt, told: Booked, currency: Currency) -> Entry:
    sign = -1 if told.holder == currency.issuer else 1
    change = queries.change(told, currency)
    what: What = "received" if change > 0 else "paid"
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
