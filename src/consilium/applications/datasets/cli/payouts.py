"""The `consilium datasets` commands that pay patients, and that show patients what they have earned."""

from __future__ import annotations

from collections import Counter
from typing import Annotated

from consilium.appkit import (
    Answer,
    LazyStore,
    Node,
    StoreLocation,
    argument,
    example,
    group,
    identity_id,
    institution,
    option,
    options,
    person,
    plural,
    signed,
    table,
    variant,
    when,
)
from consilium.applications.datasets import client
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.model.payouts import SCHEMA_MODULE, STORE_NAME
from consilium.client import Session
from consilium.ledger.api import Refused

app = group()


def store_at(session: Session, node: Node) -> LazyStore | None:
    """Return the institution's store, or None if `--node` is a network address and not the node's folder.

    Patients could not reach a store that is outside the node's folder.
    """
    location = StoreLocation.of(session, node, STORE_NAME)
    return LazyStore(location, SCHEMA_MODULE) if location.is_in_node_folder else None


@app.command("pay", epilog=example("consilium datasets pay --node demo/node-0"))
@signed(by=institution)
async def pay(
    session: Session,
    chosen: Node,
    now: Annotated[bool, option("--now", "Do not wait for orders about other subjects.")] = False,
) -> Answer:
    """Pay patients their share of collected orders, as vouchers of equal value that appear in the portal.

    A running gateway does this every hour. If one offer or disease accounts for more than half of the patients, the
    payout waits up to 30 days for other orders. It then adds other patients who consent to research.
    """
    if (store := store_at(session, chosen)) is None:
        raise Refused("cli.bad_value", "--node must be your node's folder, whose database has the patients")
    counts = Counter(
        (payment.currency, payment.units) for payment in await client.pay(session, store, now=now)
    )
    payouts = [
        {"vouchers": count, "each": await queries.format_amount(session, bytes.fromhex(currency), units)}
        for (currency, units), count in counts.items()
    ]
    lines = [
        f"Paid {count} x {payout['each']}" for count, payout in zip(counts.values(), payouts, strict=True)
    ]
    return Answer(payouts, "\n".join(lines) or "No payout is due")


@app.command(
    "earnings", epilog=example("consilium datasets earnings node-0 --wallet ada.wallet --node demo/node-0")
)
@signed(by=person)
async def earnings(
    session: Session,
    provider: Annotated[bytes, argument("INSTITUTION", "The institution's name or id.", parser=identity_id)],
    patient: Annotated[bytes | None, variant(options.Patient, "The patient whose guardian you are.")] = None,
) -> Answer:
    """List the vouchers that an institution has paid you for your data. Anyone who has a code can spend it."""
    patient_earnings = await client.earnings(session, provider, patient)
    rows = [
        (
            await queries.format_amount(session, bytes.fromhex(payment.currency), payment.units),
            payment.code,
            payment.until_ms,
        )
        for payment in patient_earnings.payments
    ]
    vouchers = [dict(zip(("amount", "code", "until_ms"), row, strict=True)) for row in rows]
    title = f"Vouchers ({plural(patient_earnings.pending, 'sale')} not paid yet)"
    voucher_table = table(title, ("amount", "code", "expires"), [(*row[:2], when(row[2])) for row in rows])
    return Answer({"pending": patient_earnings.pending, "vouchers": vouchers}, voucher_table)
