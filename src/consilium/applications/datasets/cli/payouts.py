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
    """Return the institution's store, or None if `--node` is an address, because patients could not reach it then."""
    location = StoreLocation.of(session, node, STORE_NAME)
    return LazyStore(location, SCHEMA_MODULE) if location.is_in_node_folder else None


@app.command("pay", epilog=example("consilium datasets pay --node demo/node-0"))
@signed(by=institution)
async def pay(
    session: Session,
    chosen: Node,
    now: Annotated[bool, option("--now", "Do not wait for orders about other subjects.")] = False,
) -> Answer:
    """Pay the collected shares to patients as equal vouchers, which they find in the portal.

    A running gateway does this every hour. If one offer or disease accounts for more than half of the patients, the
    payout waits up to 30 days for other orders. It then adds other patients who consent to research.
    """
    if (store := store_at(session, chosen)) is None:
        raise Refused("cli.bad_value", "--node must be your node's folder, whose database has the patients")
    counts = Counter((one.currency, one.units) for one in await client.pay(session, store, now=now))
    paid = [
        {"vouchers": count, "each": await queries.written(session, bytes.fromhex(currency), units)}
        for (currency, units), count in counts.items()
    ]
    lines = [f"Paid {count} x {one['each']}" for count, one in zip(counts.values(), paid, strict=True)]
    return Answer(paid, "\n".join(lines) or "No payout is due")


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
    found = await client.earnings(session, provider, patient)
    rows = [
        (await queries.written(session, bytes.fromhex(one.currency), one.units), one.code, one.until_ms)
        for one in found.payments
    ]
    vouchers = [dict(zip(("amount", "code", "until_ms"), row, strict=True)) for row in rows]
    title = f"Vouchers ({plural(found.pending, 'sale')} not paid yet)"
    shown = table(title, ("amount", "code", "expires"), [(*row[:2], when(row[2])) for row in rows])
    return Answer({"pending": found.pending, "vouchers": vouchers}, shown)
