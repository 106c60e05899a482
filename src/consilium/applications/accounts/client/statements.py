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
LOOKBACK_MS: Final = (DAY_MS // 24, 7 * DAY_MS, 90 * DAY_MS, UINT_MAX)
"""The successively longer look-back intervals in which a statement searches for the last entry before its period."""
FAULTS_MAX: Final = 5
"""The maximum number of missing entries and wrong sums that an account statement reports."""


EntryKind = Literal["came back", "held", "paid", "received", "taken"]
"""The kind of an account statement entry. `taken` means that the money was paid out from another party's escrow hold.
"""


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
    holder_id = holder or session.identity
    account, height = await _account(session, currency, holder_id)
    entries = await _entries(session, currency, holder_id, since_ms, until_ms, height)
    faults = _faults(entries, None if entries and entries[-1].time_ms >= until_ms else account)
    lacks_first_entries = (
        entries[0].number > 0 and entries[0].time_ms >= since_ms if entries else account.entries > 0
    )
    if lacks_first_entries and not await _has_events_since(session, since_ms):
        faults.insert(0, "this node does not have the account's first entries")
    earlier_entries = [entry for entry in entries if entry.time_ms < since_ms]
    period_entries = [entry for entry in entries if since_ms <= entry.time_ms < until_ms]
    opening = entries[0].balance - entries[0].change if entries else account.balance
    if earlier_entries:
        opening = earlier_entries[-1].balance
    closing = period_entries[-1].balance if period_entries else opening
    return Statement(currency, holder_id, opening, closing, tuple(period_entries), tuple(faults[:FAULTS_MAX]))


def to_csv(
    account_statement: Statement, name_of: Callable[[bytes], str], note_of: Callable[[bytes], str]
) -> bytes:
    """Return the statement as CSV (RFC 4180, UTF-8), oldest entry first.

    `name_of` maps an id to a display name and `note_of` maps a transaction to its note. Both return "" if
    there is none.
    """
    digits = account_statement.currency.digits
    rows = (
        (
            entry.number,
            datetime.fromtimestamp(entry.time_ms / 1000, UTC).isoformat(timespec="seconds"),
            entry.what,
            money.written(entry.change, digits),
            money.written(entry.balance, digits),
            account_statement.currency.code,
            name_of(entry.other) if entry.other else VOUCHERS,
            entry.other.hex() if entry.other else "",
            entry.hold.hex() if entry.hold else "",
            entry.payment.hex() if entry.payment else "",
            note_of(entry.transaction),
            entry.transaction.hex(),
        )
        for entry in account_statement.entries
    )
    return csv_writer.write([COLUMNS, *rows])


# --- completeness checks ----------------------------------------------------------------------------------------------


async def _account(session: Session, currency: Currency, holder_id: bytes) -> tuple[contract.Account, int]:
    """Return the account from certified state, with the height of that state. An issuer's balance is negative."""
    if holder_id == currency.issuer:
        raw, height = await session.rpc.state(contract.CURRENCIES.key(currency.id))
        currency_state = None if raw is None else contract.CURRENCIES.decode(raw)
        return contract.Account(
            -currency_state.out, currency_state.entries
        ) if currency_state else contract.Account(0, 0), height
    raw, height = await session.rpc.state(contract.ACCOUNTS.key(currency.id, holder_id))
    return contract.Account(0, 0) if raw is None else contract.ACCOUNTS.decode(raw), height


async def _entries(
    session: Session, currency: Currency, holder_id: bytes, since_ms: int, until_ms: int, height: int
) -> list[Entry]:
    """Return the entries of the period, plus the entry before it and the entry after it if they exist."""
    entries: list[Entry] = []
    end_ms = since_ms
    for lookback_ms in LOOKBACK_MS:
        if entries or not end_ms:
            break
        begin_ms = max(0, since_ms - lookback_ms)
        async for entry in _account_entries(session, currency, holder_id, begin_ms):
            if entry.time_ms >= end_ms:
                break
            entries = [entry]
        end_ms = begin_ms
    async for entry in _account_entries(session, currency, holder_id, since_ms, height):
        if entry.time_ms >= since_ms:
            entries.append(entry)
        if entry.time_ms >= until_ms:
            break
    return entries


async def _account_entries(
    session: Session, currency: Currency, holder_id: bytes, since_ms: int, height: int = UINT_MAX
) -> AsyncIterator[Entry]:
    """Yield the account's entries from about `since_ms` up to `height`."""
    async for event_at, booking in queries.entries(
        session, holder_id, await queries.cursor_at(session, holder_id, since_ms)
    ):
        if (booking.currency, booking.holder) == (
            currency.id,
            holder_id,
        ) and event_at.cursor.height <= height:
            yield _entry(event_at, booking, currency)


def _faults(entries: Sequence[Entry], account: contract.Account | None) -> list[str]:
    """Describe gaps and wrong sums in the entries. `account` is the state that the last entry should produce."""
    faults = []
    for entry, next_entry in pairwise(entries):
        if next_entry.number != entry.number + 1:
            faults.append(f"entries are missing between {entry.number} and {next_entry.number}")
        elif next_entry.balance - next_entry.change != entry.balance:
            faults.append(
                f"entry {next_entry.number} does not start from the balance after entry {entry.number}"
            )
    last_entry = entries[-1] if entries else None
    if (
        account
        and last_entry
        and (last_entry.number + 1, last_entry.balance) != (account.entries, account.balance)
    ):
        faults.append(f"the balance after entry {last_entry.number} differs from the ledger")
    return faults


async def _has_events_since(session: Session, since_ms: int) -> bool:
    """Return whether the node started from a snapshot but has all events from `since_ms` on."""
    first_cursor = await first_position(session.rpc)
    if first_cursor == BEFORE_ALL:
        return False
    events = await session.rpc.events(first_cursor, 1)
    return bool(events) and events[0].event.time_ms <= since_ms


def _entry(event_at: EventAt, booking: Booked, currency: Currency) -> Entry:
    sign = -1 if booking.holder == currency.issuer else 1
    change = queries.change(booking, currency)
    kind: EntryKind = "received" if change > 0 else "paid"
    if booking.hold is not None:
        kind = "came back" if booking.back else "taken" if change > 0 else "held"
    return Entry(
        booking.entry,
        event_at.event.time_ms,
        kind,
        change,
        sign * booking.after,
        booking.other,
        booking.hold,
        booking.proof,
        event_at.event.transaction,
    )
