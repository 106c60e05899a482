"""Text and JSON output of the accounts commands."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime
from html import escape
from pathlib import Path
from typing import Any, Final, NamedTuple

from rich.console import Group, RenderableType

from consilium.appkit import Answer, naming, qr, table, when
from consilium.applications.accounts.client.queries import Balance, Currency, OpenHold
from consilium.applications.accounts.client.statements import VOUCHERS, Statement
from consilium.applications.accounts.contract import Held, Rule, active_pledges, unpledged_amount
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import SECRET_MODE, write_new
from consilium.formats import money

PICTURES_MAX: Final = 3
"""The maximum number of vouchers that are shown as QR codes. More would not fit on a screen."""
_PAGE: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Vouchers</title>
<style>
  body {{ font: 11pt/1.4 sans-serif; margin: 2cm; }}
  section {{ break-inside: avoid; border: 1px solid; padding: 1em 1.5em; margin-bottom: 1.5em; min-height: 4.5cm; }}
  svg {{ float: right; width: 4.5cm; height: 4.5cm; }}
  code {{ font-size: 13pt; }}
</style>
{vouchers}
</html>
"""
_VOUCHER: Final = """<section>
{picture}
<h1>{amount}</h1>
<p>Until the end of {last_day}, at any institution of the network {network}.</p>
<p><code>{code}</code></p>
<p>Anyone who has this voucher can spend it. Keep it safe, like cash.</p>
</section>"""


def in_currency(units: int, currency: Currency) -> dict[str, Any]:
    """Return the JSON fields for an amount: its value, currency and issuer."""
    return {
        "amount": money.written(units, currency.digits),
        "currency": currency.code,
        "issuer": currency.issuer.hex(),
    }


def currencies(all_currencies: Sequence[Currency]) -> Answer:
    """Format currencies with their amounts in circulation and their limits."""
    json_output = [
        {
            "id": currency.id.hex(),
            "currency": currency.code,
            "issuer": currency.issuer.hex(),
            "digits": currency.digits,
            "out": money.written(currency.out, currency.digits),
            "limit": money.written(currency.limit, currency.digits),
        }
        for currency in all_currencies
    ]
    rows = [
        (
            currency.code,
            currency.issuer.hex(),
            currency.written(currency.out),
            currency.written(currency.limit),
            currency.id.hex(),
        )
        for currency in all_currencies
    ]
    return Answer(json_output, table("Currencies", ("code", "issuer", "out", "limit", "id"), rows))


def balances(
    account_balances: Sequence[Balance], ends_by_programme: Mapping[bytes, int], time_ms: int
) -> Answer:
    """Format the balances of an institution and its programmes. `ends_by_programme` maps each programme to its end
    time.
    """
    json_output = [
        {
            "holder": balance.holder.hex(),
            **in_currency(balance.units, balance.currency),
            "entries": balance.entries,
            "until_ms": ends_by_programme.get(balance.holder),
        }
        for balance in account_balances
    ]
    rows = [
        (
            balance.holder.hex(),
            balance.currency.written(balance.units),
            _end_text(ends_by_programme.get(balance.holder), time_ms),
        )
        for balance in account_balances
    ]
    if not account_balances:
        return Answer(json_output, "There are no accounts yet. The first payment opens one.")
    return Answer(json_output, table("Balances", ("account", "balance", "until"), rows))


def holds(open_holds: Sequence[OpenHold], time_ms: int) -> Answer:
    """Format holds (money in escrow) with their receivers, payout conditions and expiry times."""
    json_output = [
        {
            "hold": open_hold.id.hex(),
            **in_currency(open_hold.held.amount, open_hold.currency),
            "from": open_hold.held.source.hex(),
            "to": None if open_hold.held.to is None else open_hold.held.to.hex(),
            "rule": open_hold.held.rule,
            "fact": None if open_hold.held.fact is None else open_hold.held.fact.name,
            "until_ms": open_hold.held.until_ms,
            "is_over": time_ms >= open_hold.held.until_ms,
            "waits": _pledges_json(open_hold, time_ms),
        }
        for open_hold in open_holds
    ]
    if not open_holds:
        return Answer(json_output, "Nothing is held.")
    hold_groups: dict[object, list[OpenHold]] = {}
    for open_hold in open_holds:
        hold_state = open_hold.held
        is_voucher = hold_state.rule == "key"
        is_unpledged = is_voucher and not active_pledges(hold_state, time_ms)
        group_key = (
            (hold_state.currency, hold_state.source, hold_state.amount, hold_state.until_ms)
            if is_unpledged
            else open_hold.id
        )
        hold_groups.setdefault(group_key, []).append(open_hold)
    rows = [
        row
        for open_hold, *similar_holds in hold_groups.values()
        for row in (_row(open_hold, len(similar_holds), time_ms), *_pledge_rows(open_hold, time_ms))
    ]
    columns = ("hold", "amount", "from", "for", "paid out", "until")
    return Answer(json_output, table(f"Held: {total(open_holds)}", columns, rows))


def _row(open_hold: OpenHold, similar_count: int, time_ms: int) -> tuple[str, ...]:
    """Return the table row for a hold, or for a group of vouchers that differ only in their codes."""
    hold_state, amount = open_hold.held, open_hold.currency.written(open_hold.held.amount)
    return (
        f"{similar_count + 1} vouchers" if similar_count else open_hold.id.hex(),
        f"{similar_count + 1} × {amount}" if similar_count else amount,
        hold_state.source.hex(),
        hold_state.to.hex() if hold_state.to else "the voucher's bearer",
        "expired: release it" if time_ms >= hold_state.until_ms else _payout_condition(hold_state),
        when(hold_state.until_ms),
    )


def _pledge_rows(open_hold: OpenHold, time_ms: int) -> list[tuple[str, ...]]:
    """Return a table row for each amount of a voucher that is currently reserved (pledged) for a receiver."""
    return [
        (
            "  pledged",
            open_hold.currency.written(pledge.amount),
            "",
            pledge.to.hex(),
            f"on the event {pledge.fact.name}",
            when(pledge.until_ms),
        )
        for pledge in active_pledges(open_hold.held, time_ms)
    ]


def _pledges_json(open_hold: OpenHold, time_ms: int) -> list[dict[str, Any]]:
    return [
        {
            **in_currency(pledge.amount, open_hold.currency),
            "to": pledge.to.hex(),
            "fact": pledge.fact.name,
            "about": pledge.fact.subject.hex(),
            "until_ms": pledge.until_ms,
        }
        for pledge in active_pledges(open_hold.held, time_ms)
    ]


def voucher(open_hold: OpenHold, accepting_institutions: Sequence[bytes], time_ms: int) -> Answer:
    """Format a voucher's available value, its pledges and where it is accepted."""
    hold_state, format_amount = open_hold.held, open_hold.currency.written
    units = unpledged_amount(hold_state, time_ms)
    json_output = {
        **in_currency(units, open_hold.currency),
        "left": money.written(hold_state.amount, open_hold.currency.digits),
        "from": hold_state.source.hex(),
        "until_ms": hold_state.until_ms,
        "is_over": time_ms >= hold_state.until_ms,
        "places": [institution.hex() for institution in accepting_institutions],
        "waits": _pledges_json(open_hold, time_ms),
    }
    if time_ms >= hold_state.until_ms:
        return Answer(
            json_output, f"The voucher expired at {when(hold_state.until_ms)} and can no longer be redeemed."
        )
    lines = [f"{format_amount(units)}, until the end of {last_day(hold_state.until_ms)}."]
    lines += [
        f"A further {format_amount(pledge.amount)} is pledged to {pledge.to.hex()} until {when(pledge.until_ms)} "
        f"({pledge.fact.name})."
        for pledge in active_pledges(hold_state, time_ms)
    ]
    if accepting_institutions:
        lines.append(
            f"It is accepted at {', '.join(institution.hex() for institution in accepting_institutions)}."
        )
    else:
        lines.append("Every institution in the network accepts it.")
    return Answer(json_output, "\n".join(lines))


def total(open_holds: Sequence[OpenHold]) -> str:
    """Return the total of the holds in each currency, such as `120.50 USD, 30.00 EUR`."""
    totals_by_currency: dict[Currency, int] = {}
    for open_hold in open_holds:
        totals_by_currency[open_hold.currency] = (
            totals_by_currency.get(open_hold.currency, 0) + open_hold.held.amount
        )
    return ", ".join(currency.written(units) for currency, units in totals_by_currency.items())


def statement(account_statement: Statement, notes: Mapping[bytes, str]) -> Answer:
    """Format a statement: opening balance, entries and closing balance."""
    currency = account_statement.currency
    json_output = {
        "holder": account_statement.holder.hex(),
        "currency": currency.code,
        "issuer": currency.issuer.hex(),
        "opening": money.written(account_statement.opening, currency.digits),
        "closing": money.written(account_statement.closing, currency.digits),
        "faults": list(account_statement.faults),
        "entries": [
            {
                "entry": entry.number,
                "time_ms": entry.time_ms,
                "what": entry.what,
                "change": money.written(entry.change, currency.digits),
                "balance": money.written(entry.balance, currency.digits),
                "with": None if entry.other is None else entry.other.hex(),
                "hold": None if entry.hold is None else entry.hold.hex(),
                "payment": None if entry.payment is None else entry.payment.hex(),
                "note": notes.get(entry.transaction, ""),
                "transaction": entry.transaction.hex(),
            }
            for entry in account_statement.entries
        ],
    }
    rows = [
        (
            entry.number,
            when(entry.time_ms),
            entry.what,
            money.written(entry.change, currency.digits),
            money.written(entry.balance, currency.digits),
            entry.other.hex() if entry.other else VOUCHERS,
            notes.get(entry.transaction, ""),
        )
        for entry in account_statement.entries
    ]
    title = naming.current().readable(f"{account_statement.holder.hex()}, in {currency.code}")
    columns = ("entry", "time", "what", "change", "balance", "with", "note")
    parts: list[RenderableType] = [
        f"Opening balance: {currency.written(account_statement.opening)}",
        table(title, columns, rows),
        f"Closing balance: {currency.written(account_statement.closing)}",
    ]
    return Answer(json_output, Group(*parts))


class IssuedVoucher(NamedTuple):
    """An issued voucher with its value and the number of its recipient in the batch."""

    voucher: Voucher
    units: int
    person: int


def vouchers(issued_vouchers: Sequence[IssuedVoucher], currency: Currency, until_ms: int) -> Answer:
    """Format newly issued vouchers for the terminal, as QR codes or as a table."""
    json_output = [
        {
            "code": issued_voucher.voucher.code,
            "link": issued_voucher.voucher.link,
            "hold": issued_voucher.voucher.hold.hex(),
            "person": issued_voucher.person,
            **in_currency(issued_voucher.units, currency),
        }
        for issued_voucher in issued_vouchers
    ]
    parts: list[RenderableType] = []
    if len(issued_vouchers) <= PICTURES_MAX:
        for issued_voucher in issued_vouchers:
            parts += [
                qr.shown(issued_voucher.voucher.link),
                f"{currency.written(issued_voucher.units)}: {issued_voucher.voucher.code}",
            ]
    else:
        rows = [
            (issued_voucher.person, currency.written(issued_voucher.units), issued_voucher.voucher.code)
            for issued_voucher in issued_vouchers
        ]
        parts.append(table(f"{len(issued_vouchers)} vouchers", ("person", "amount", "code"), rows))
    parts.append(
        f"Valid until the end of {last_day(until_ms)}. Treat the codes like cash. They cannot be shown again."
    )
    return Answer({"vouchers": json_output, "until_ms": until_ms}, Group(*parts))


def print_vouchers(
    path: Path, issued_vouchers: Sequence[IssuedVoucher], currency: Currency, until_ms: int, network: str
) -> None:
    """Write the vouchers to a printable HTML page. Raises Refused `cli.unwritable`."""
    sections = "\n".join(
        _VOUCHER.format(
            picture=qr.inline(issued_voucher.voucher.link),
            amount=escape(currency.written(issued_voucher.units)),
            last_day=last_day(until_ms),
            network=escape(network),
            code=issued_voucher.voucher.code,
        )
        for issued_voucher in issued_vouchers
    )
    write_new(path, _PAGE.format(vouchers=sections).encode(), SECRET_MODE)


def last_day(until_ms: int) -> date:
    """Return the last valid day (UTC) of a voucher that expires at `until_ms`."""
    return datetime.fromtimestamp((until_ms - 1) / 1000, UTC).date()


def next_step(rule: Rule) -> str:
    """Return the phrase that tells the user whether the payer or the receiver runs `accounts take` to pay out a hold
    with this rule.
    """
    return "To pay it out, run" if rule == "payer" else "To take it, the receiver runs"


def _payout_condition(hold_state: Held) -> str:
    match hold_state.rule:
        case "payer":
            return "when the payer approves"
        case "fact":
            return f"on the event {hold_state.fact.name if hold_state.fact else ''}"
        case "key":
            return "when it is presented"
    return "when the receiver asks"


def _end_text(until_ms: int | None, time_ms: int) -> str:
    if until_ms is None:
        return ""
    return f"ended {when(until_ms)}" if time_ms >= until_ms else when(until_ms)
