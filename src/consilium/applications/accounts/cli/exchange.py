"""The `consilium accounts` commands that exchange a voucher for new ones, which hide how it was earned."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Keep,
    LazyStore,
    Node,
    Report,
    StoreLocation,
    committed,
    example,
    group,
    institution,
    option,
    options,
    signed,
)
from consilium.applications.accounts import client
from consilium.applications.accounts.cli import output, parsers
from consilium.applications.accounts.cli.context import SCHEMA_MODULE, PaymentService
from consilium.applications.accounts.cli.holds import VoucherArgument
from consilium.applications.accounts.cli.parsers import AmountArgument, Issuer, formatted_amounts
from consilium.applications.accounts.client import queries
from consilium.applications.accounts.database.note_files import FOLDER
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import Committed, Session, free_path
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

app = group()


@app.command(
    "stock",
    context_settings=parsers.UNKNOWN_OPTIONS,
    epilog=example("consilium accounts stock 5 USD --count 200 --until 2y --node demo/node-0"),
)
@signed(by=institution)
async def stock(
    session: Session,
    chosen: Node,
    report: Report,
    asked: AmountArgument,
    until: options.Until,
    count: Annotated[int, option("--count N", "Number of vouchers.", min=1, max=client.VOUCHERS_MAX)] = 100,
    issuer: Issuer = None,
) -> Answer:
    """Issue equal vouchers in advance, and keep their codes in the institution's database for `exchange`.

    They must last at least as long as the vouchers that they will replace.
    """
    from consilium.applications.accounts.workflows.exchange import add_stock

    store = _store(session, chosen)
    _, currency, units = await parsers.payer(session, None, asked, issuer)
    expiry_ms = until + -until % DAY_MS

    async def perform(keep: Keep) -> Committed:
        return await add_stock(session, store, currency.id, [units] * count, expiry_ms, keep=keep)

    with formatted_amounts(currency):
        submission = await PaymentService(session, chosen, report).once(
            ("stock", currency.id, units, count), perform
        )
    json_output = {"count": count, **output.in_currency(units, currency), "is_again": submission.is_again}
    return Answer(
        {**json_output, **committed(submission.committed)},
        f"Added {count} vouchers of {currency.written(units)} to the stock.",
    )


@app.command(
    "exchange", epilog=example("consilium accounts exchange GR3X-… --print new.html --node demo/node-0")
)
@signed(by=institution)
async def exchange(
    session: Session,
    chosen: Node,
    report: Report,
    held: VoucherArgument,
    print_to: Annotated[
        Path | None,
        option("--print FILE", "Write the new vouchers to a printable HTML page.", parser=free_path),
    ] = None,
) -> Answer:
    """Exchange a voucher for ones from the stock, which do not reveal the programme, activity or study that earned it.

    Only this institution can connect the old voucher to the new ones. Repeating the command shows the same codes.
    """
    from consilium.applications.accounts.workflows import exchange as exchanging

    stock_vouchers = await exchanging.exchange(session, _store(session, chosen), held)
    (currency,) = [
        known_currency
        for known_currency in await queries.currencies(session)
        if known_currency.id == stock_vouchers[0].currency
    ]
    issued_vouchers = [
        output.IssuedVoucher(Voucher(stock_voucher.secret), stock_voucher.amount, 1)
        for stock_voucher in stock_vouchers
    ]
    until_ms = min(stock_voucher.until_ms for stock_voucher in stock_vouchers)
    if print_to is not None:
        output.print_vouchers(print_to, issued_vouchers, currency, until_ms, session.genesis.network)
    remaining_hold = await queries.hold(session, held.hold)
    if remaining_hold is not None:
        report.note(
            f"{currency.written(remaining_hold.held.amount)} remain on the old voucher, which still reveals its origin."
        )
    answer = output.vouchers(issued_vouchers, currency, until_ms)
    remainder = output.in_currency(0 if remaining_hold is None else remaining_hold.held.amount, currency)
    return Answer({**answer.value, "remainder": remainder}, answer.shown)


def _store(session: Session, node: Node) -> LazyStore:
    location = StoreLocation.of(session, node, FOLDER)
    if not location.is_in_node_folder:
        raise Refused(
            "cli.bad_value", "the stock is in the institution's database: give a node's folder as --node"
        )
    return LazyStore(location, SCHEMA_MODULE, location.path)
