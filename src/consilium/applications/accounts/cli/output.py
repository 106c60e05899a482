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
from consilium.applications.accounts.contract import Held, Rule, free, waiting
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


def currencies(found: Sequence[Currency]) -> Answer:
    """Format currencies with their amounts in circulation and their limits."""
    value = [
        {
            "id": one.id.hex(),
            "currency": one.code,
            "issuer": one.issuer.hex(),
            "digits": one.digits,
            "out": money.written(one.out, one.digits),
            "limit": money.written(one.limit, one.digits),
        }
        for one in found
    ]
    rows = [
        (one.code, one.issuer.hex(), one.written(one.out), one.written(one.limit), one.id.hex())
        for one in found
    ]
    return Answer(value, table("Currencies", ("code", "issuer", "out", "limit", "id"), rows))


def balances(found: Sequence[Balance], ends: Mapping[bytes, int], time_ms: int) -> Answer:
    """Format the balances of an institution and its programmes. `ends` maps each programme to its end time."""
    value = [
        {
            "holder": one.holder.hex(),
            **in_currency(one.units, one.currency),
            "entries": one.entries,
            "until_ms": ends.get(one.holder),
        }
        for one in found
    ]
    rows = [
        (one.holder.hex(), one.currency.written(one.units), _end(ends.get(one.holder), time_ms))
        for one in found
    ]
    if not found:
        return Answer(value, "There are no accounts yet. The first payment opens one.")
    return Answer(value, table("Balances", ("account", "balance", "until"), rows))


def holds(found: Sequence[OpenHold], time_ms: int) -> Answer:
    """Format holds with their receivers, payout conditions and expiry times."""
    value = [
        {
            "hold": one.id.hex(),
            **in_currency(one.held.amount, one.currency),
            "from": one.held.source.hex(),
            "to": None if one.held.to is None else one.held.to.hex(),
            "rule": one.held.rule,
            "fact": None if one.held.fact is None else one.held.fact.name,
            "until_ms": one.held.until_ms,
            "is_over": time_ms >= one.held.until_ms,
            "waits": _waits(one, time_ms),
        }
        for one in found
    ]
    if not found:
        return Answer(value, "Nothing is held.")
    alike: dict[object, list[OpenHold]] = {}
    for one in found:
        held = one.held
        is_voucher = held.rule == "key"
        is_free = is_voucher and not waiting(held, time_ms)
        key = (held.currency, held.source, held.amount, held.until_ms) if is_free else one.id
        alike.setdefault(key, []).append(one)
    rows = [
        row
        for one, *others in alike.values()
        for row in (_row(one, len(others), time_ms), *_pledged(one, time_ms))
    ]
    columns = ("hold", "amount", "from", "for", "paid out", "until")
    return Answer(value, table(f"Held: {total(found)}", columns, rows))


def _row(one: OpenHold, others: int, time_ms: int) -> tuple[str, ...]:
    """Return the table row for a hold, or for a group of vouchers that differ only in their codes."""
    held, amount = one.held, one.currency.written(one.held.amount)
    return (
        f"{others + 1} vouchers" if others else one.id.hex(),
        f"{others + 1} × {amount}" if others else amount,
        held.source.hex(),
        held.to.hex() if held.to else "the voucher's bearer",
        "expired: release it" if time_ms >= held.until_ms else _payout_condition(held),
        when(held.until_ms),
    )


def _pledged(one: OpenHold, time_ms: int) -> list[tuple[str, ...]]:
    """Return a table row for each active pledge on a voucher."""
    return [
        (
            "  pledged",
            one.currency.written(part.amount),
            "",
            part.to.hex(),
            f"on the event {part.fact.name}",
            when(part.until_ms),
        )
        for part in waiting(one.held, time_ms)
    ]


def _waits(one: OpenHold, time_ms: int) -> list[dict[str, Any]]:
    return [
        {
            **in_currency(part.amount, one.currency),
            "to": part.to.hex(),
            "fact": part.fact.name,
            "about": part.fact.subject.hex(),
            "until_ms": part.until_ms,
        }
        for part in waiting(one.held, time_ms)
    ]


def voucher(one: OpenHold, places: Sequence[bytes], time_ms: int) -> Answer:
    """Format a voucher's available value, its pledges and where it is accepted."""
    held, written = one.held, one.currency.written
    units = free(held, time_ms)
    value = {
        **in_currency(units, one.currency),
        "left": money.written(held.amount, one.currency.digits),
        "from": held.source.hex(),
        "until_ms": held.until_ms,
        "is_over": time_ms >= held.until_ms,
        "places": [place.hex() for place in places],
        "waits": _waits(one, time_ms),
    }
    if time_ms >= held.until_ms:
        return Answer(value, f"The voucher expired at {when(held.until_ms)} and can no longer be redeemed.")
    lines = [f"{written(units)}, until the end of {last_day(held.until_ms)}."]
    lines += [
        f"A further {written(part.amount)} is pledged to {part.to.hex()} until {when(part.until_ms)} "
        f"({part.fact.name})."
        for part in waiting(held, time_ms)
    ]
    if places:
        lines.append(f"It is accepted at {', '.join(place.hex() for place in places)}.")
    else:
        lines.append("Every institution in the network accepts it.")
    return Answer(value, "\n".join(lines))


def total(found: Sequence[OpenHold]) -> str:
    """Return the total of the holds in each currency, such as `120.50 USD, 30.00 EUR`."""
    sums: dict[Currency, int] = {}
    for one in found:
        sums[one.currency] = sums.get(one.currency, 0) + one.held.amount
    return ", ".join(currency.written(units) for currency, units in sums.items())


def statement(found: Statement, notes: Mapping[bytes, str]) -> Answer:
    """Format a statement: opening balance, entries and closing balance."""
    currency = found.currency
    value = {
        "holder": found.holder.hex(),
        "currency": currency.code,
        "issuer": currency.issuer.hex(),
        "opening": money.written(found.opening, currency.digits),
        "closing": money.written(found.closing, currency.digits),
        "faults": list(found.faults),
        "entries": [
            {
                "entry": one.number,
                "time_ms": one.time_ms,
                "what": one.what,
                "change": money.written(one.change, currency.digits),
                "balance": money.written(one.balance, currency.digits),
                "with": None if one.other is None else one.other.hex(),
                "hold": None if one.hold is None else one.hold.hex(),
                "payment": None if one.payment is None else one.payment.hex(),
                "note": notes.get(one.transaction, ""),
                "transaction": one.transaction.hex(),
            }
            for one in found.entries
        ],
    }
    rows = [
        (
            one.number,
            when(one.time_ms),
            one.what,
            money.written(one.change, currency.digits),
            money.written(one.balance, currency.digits),
            one.other.hex() if one.other else VOUCHERS,
            notes.get(one.transaction, ""),
        )
        for one in found.entries
    ]
    title = naming.current().readable(f"{found.holder.hex()}, in {currency.code}")
    columns = ("entry", "time", "what", "change", "balance", "with", "note")
    parts: list[RenderableType] = [
        f"Opening balance: {currency.written(found.opening)}",
        table(title, columns, rows),
        f"Closing balance: {currency.written(found.closing)}",
    ]
    return Answer(value, Group(*parts))


class IssuedVoucher(NamedTuple):
    """An issued voucher with its value and the number of its recipient in the batch."""

    voucher: Voucher
    units: int
    person: int


def vouchers(given: Sequence[IssuedVoucher], currency: Currency, until_ms: int) -> Answer:
    """Format newly issued vouchers for the terminal, as QR codes or as a table."""
    value = [
        {
            "code": one.voucher.code,
            "link": one.voucher.link,
            "hold": one.voucher.hold.hex(),
            "person": one.person,
            **in_currency(one.units, currency),
        }
        for one in given
    ]
    parts: list[RenderableType] = []
    if len(given) <= PICTURES_MAX:
        for one in given:
            parts += [qr.shown(one.voucher.link), f"{currency.written(one.units)}: {one.voucher.code}"]
    else:
        rows = [(one.person, currency.written(one.units), one.voucher.code) for one in given]
        parts.append(table(f"{len(given)} vouchers", ("person", "amount", "code"), rows))
    parts.append(
        f"Valid until the end of {last_day(until_ms)}. Treat the codes like cash. They cannot be shown again."
    )
    return Answer({"vouchers": value, "until_ms": until_ms}, Group(*parts))


def print_vouchers(
    path: Path, given: Sequence[IssuedVoucher], currency: Currency, until_ms: int, network: str
) -> None:
    """Write the vouchers to a printable HTML page. Raises Refused `cli.unwritable`."""
    sections = "\n".join(
        _VOUCHER.format(
            picture=qr.inline(one.voucher.link),
            amount=escape(currency.written(one.units)),
            last_day=last_day(until_ms),
            network=escape(network),
            code=one.voucher.code,
        )
        for one in given
    )
    write_new(path, _PAGE.format(vouchers=sections).encode(), SECRET_MODE)


def last_day(until_ms: int) -> date:
    """Return the last valid day (UTC) of a voucher that expires at `until_ms`."""
    return datetime.fromtimestamp((until_ms - 1) / 1000, UTC).date()


def next_step(rule: Rule) -> str:
    """Return the phrase that says which party runs `take` for a hold with this rule."""
    return "To pay it out, run" if rule == "payer" else "To take it, the receiver runs"


def _payout_condition(held: Held) -> str:
    match held.rule:
        case "payer":
            return "when the payer approves"
        case "fact":
            return f"on the event {held.fact.name if held.fact else ''}"
        case "key":
            return "when it is presented"
    return "when the receiver asks"


def _end(until_ms: int | None, time_ms: int) -> str:
    if until_ms is None:
        return ""
    return f"ended {when(until_ms)}" if time_ms >= until_ms else when(until_ms)
