"""The `consilium datasets` commands that buyers and providers use to process an order."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    Node,
    argument,
    committed,
    example,
    group,
    identifier,
    identity_id,
    institution,
    option,
    options,
    signed,
    when,
)
from consilium.applications.datasets import client, contract
from consilium.applications.datasets.cli import output
from consilium.applications.datasets.cli.parsers import (
    Diseases,
    OfferArgument,
    OrderArgument,
    RequestArgument,
    WordArgument,
)
from consilium.applications.datasets.cli.payouts import store_at
from consilium.applications.datasets.client import queries, researcher_checks
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery
from consilium.client import SECRET_MODE, Session, free_path, read_given, read_json, write_new, write_over
from consilium.ledger.api import Refused

app = group()


@app.command("orders", epilog=example("consilium datasets orders --node demo/node-0"))
@signed(by=institution)
async def orders(session: Session) -> Answer:
    """List the orders that this institution placed or received, with the next step for each."""
    return output.orders(await client.orders(session))


@app.command("order", epilog=example("consilium datasets order word.json request.json --node demo/node-1"))
@signed(by=institution)
async def order(
    session: Session,
    word: WordArgument,
    request: RequestArgument,
    deliveries: Annotated[
        int,
        option("--deliveries N", "The number of consecutive deliveries.", min=1, max=contract.DELIVERIES_MAX),
    ] = 1,
    diseases: Diseases = None,
) -> Answer:
    """Order a dataset. The price is held in escrow and is refundable if nothing is delivered in time.

    If the connection fails, run the command again: one visa attestation creates at most one order.
    """
    said = read_json(word, researcher_checks.Written)
    wanted = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    placed = await client.order(session, bytes(said.offer), wanted.asked, said.word, deliveries=deliveries)
    value = {"order": placed.id.hex(), "state": placed.order.state, "until_ms": placed.order.until_ms}
    told = f"order {placed.id.hex()}: {output.NEXT[placed.order.state]}, until {when(placed.order.until_ms)}"
    return Answer(value, told)


@app.command("renew", epilog=example("consilium datasets renew word.json --node demo/node-1"))
@signed(by=institution)
async def renew(session: Session, word: WordArgument) -> Answer:
    """Submit a new visa attestation for an order, before or after the previous one expires."""
    said = read_json(word, researcher_checks.Written)
    done = await client.renew(session, said.word)
    value = {"order": said.order.hex(), "until_ms": said.until_ms, **committed(done)}
    return Answer(
        value, f"order {said.order.hex()}: the researcher is authorised until {when(said.until_ms)}"
    )


@app.command("decide", epilog=example("consilium datasets decide 9f3e… --no --node demo/node-0"))
@signed(by=institution)
async def decide(
    session: Session,
    order: OrderArgument,
    allow: Annotated[bool, option("--yes/--no", "Approve or reject the order.")],
) -> Answer:
    """Approve or reject an order that needs manual review. A rejection refunds the buyer."""
    done = await client.decide(session, order, allow)
    told = "approved and awaiting delivery" if allow else "rejected and refunded"
    return Answer({"order": order.hex(), "allow": allow, **committed(done)}, f"order {order.hex()}: {told}")


@app.command(
    "deliver",
    epilog=example(
        "consilium datasets deliver 9f3e… data.csv --leave-out --out delivery.sealed --node demo/node-0",
        "consilium datasets deliver 9f3e… --out delivery.sealed --node demo/node-0",
    ),
)
@signed(by=institution)
async def deliver(
    session: Session,
    chosen: Node,
    order: OrderArgument,
    out: options.OutFile,
    data: Annotated[
        Path | None,
        argument(
            "DATA",
            "A CSV file with the offered fields and a `patient` column.",
            show_default="the rows that the offer's view selects from the charts",
        ),
    ] = None,
    leave_out: Annotated[
        bool, option("--leave-out", "Exclude patients who do not permit research use of their data.")
    ] = False,
    sensitive: Annotated[
        bool,
        option("--sensitive", "The data includes sensitive categories, so check consent for all categories."),
    ] = False,
) -> Answer:
    """Deliver a dataset after checking each patient's current consent on the ledger.

    The file is encrypted for the buyer and contains no patient ids. Every delivery uses new pseudonyms and a new
    row order.
    """
    if data is None:
        rows = await client.view_rows(session, order)
    else:
        rows = delivery.read_table(read_given(data, delivery.DATA_BYTES_MAX), identity_id)
    parcel = await client.deliver(
        session,
        order,
        rows,
        leave_out=leave_out,
        whole=sensitive,
        keep=partial(write_new, out),
        store=store_at(session, chosen),
    )
    left_out = {one.hex(): basis for one, basis in parcel.left_out.items()}
    value = {"order": order.hex(), "people": parcel.people, "left_out": left_out, "file": str(out)}
    told = f", {len(left_out)} excluded" if left_out else ""
    return Answer(value, f"{out}: {parcel.people} patients{told}. Send this file to the buyer")


@app.command(
    "accept",
    epilog=example("consilium datasets accept 9f3e… delivery.sealed --out data.csv --node demo/node-1"),
)
@signed(by=institution)
async def accept(
    session: Session,
    order: OrderArgument,
    file: Annotated[Path, argument("FILE", "The encrypted delivery file.")],
    out: options.OutFile,
) -> Answer:
    """Decrypt a delivery, and accept it if it matches the recorded digest and the offered fields."""
    sealed = read_given(file, delivery.SEALED_BYTES_MAX)
    await client.accept(session, order, sealed, keep=partial(write_new, out, mode=SECRET_MODE))
    return Answer({"order": order.hex(), "file": str(out)}, f"{out}: accepted")


@app.command("dispute", epilog=example("consilium datasets dispute 9f3e… --node demo/node-1"))
@signed(by=institution)
async def dispute(session: Session, order: OrderArgument) -> Answer:
    """Dispute a delivery within three days. Payment is withheld until the correct data is delivered."""
    done = await client.dispute(session, order)
    return Answer(
        {"order": order.hex(), **committed(done)}, f"order {order.hex()}: disputed and awaiting redelivery"
    )


@app.command("earn", epilog=example("consilium datasets earn 9f3e… --node demo/node-0"))
@signed(by=institution)
async def earn(
    session: Session,
    chosen: Node,
    order: OrderArgument,
    vouchers: Annotated[
        Path | None,
        option(
            "--vouchers FILE",
            "Write voucher codes to this file, instead of paying in the portal. Anyone who has a code can redeem it.",
            parser=free_path,
        ),
    ] = None,
    pooled_with: Annotated[
        list[bytes] | None,
        option(
            "--with ORDER",
            "Another order to collect. All patients get equal vouchers, which do not identify their order. Repeatable.",
            parser=identifier("an order's id"),
        ),
    ] = None,
) -> Answer:
    """Collect payment for an order once the buyer has accepted it or has not responded for three days.

    The patients' share stays in a programme until `pay` pays them in the portal. With --vouchers, you hand out codes
    yourself, in random order. The ledger shows which orders funded those, so use --with to collect orders about
    different diseases together.
    """
    offer = (await queries.order(session, order)).offer
    currency, kept = offer.currency, list[str]()
    store, orders = store_at(session, chosen), list(dict.fromkeys((order, *(pooled_with or ()))))
    if offer.share and vouchers is None and store is not None:
        if len(orders) > 1:
            raise Refused(
                "cli.bad_value", "--with needs --vouchers, because `pay` pools all collected orders"
            )
        own = await queries.written(session, currency, await client.collect(session, store, order))
        value = {"order": order.hex(), "own": own, "vouchers": 0}
        return Answer(value, f"{own} for this institution. `consilium datasets pay` pays the patients")
    if offer.share and vouchers is None:
        raise Refused(
            "cli.bad_value",
            "the patients receive a share of the price: use --vouchers to name a file for their codes",
        )

    def keep(codes: Sequence[str]) -> None:
        kept.extend(codes)
        if vouchers is not None:
            write_over(vouchers, "".join(f"{code}\n" for code in kept).encode(), SECRET_MODE)

    from consilium.applications.datasets.database.store import forget, require_unreserved

    if offer.share and store is not None:
        await store.run(partial(require_unreserved, orders=orders))
    done = await client.earn(session, order, pooled_with=pooled_with or (), keep=keep)
    if offer.share and store is not None:
        await store.run(partial(forget, orders=orders), write=True)
    if currency is None:
        return Answer(
            {"order": order.hex(), "own": None, "vouchers": 0},
            f"order {order.hex()} is complete: it was free of charge",
        )
    own, each = [await queries.written(session, currency, units) for units in (done.own, done.each)]
    value = {"order": order.hex(), "own": own, "each": each, "vouchers": len(done.vouchers)}
    told = f"; {len(done.vouchers)} vouchers of {each} are in {vouchers}" if done.vouchers else ""
    if done.vouchers:
        is_pooled = bool(set(pooled_with or ()) - {order})
        origin = "that its holder was in one of these orders" if is_pooled else "this order and its disease"
        told += f". Each reveals {origin}. Replace them with `consilium accounts exchange` before you hand them out"
    return Answer(value, f"{own} for this institution{told}")


@app.command("take-back", epilog=example("consilium datasets take-back 9f3e… --node demo/node-1"))
@signed(by=institution)
async def take_back(session: Session, order: OrderArgument) -> Answer:
    """Claim a refund for an order that was not delivered in time."""
    currency = (await queries.order(session, order)).offer.currency
    back = await queries.written(session, currency, await client.take_back(session, order))
    return Answer({"order": order.hex(), "returned": back}, f"Refunded {back}")


@app.command("rate", epilog=example("consilium datasets rate 5b0c… 4 --node demo/node-1"))
@signed(by=institution)
async def rate(
    session: Session,
    offer: OfferArgument,
    stars: Annotated[
        int, argument("STARS", "The rating, from 1 (worst) to 5 (best).", min=1, max=contract.STARS_MAX)
    ],
) -> Answer:
    """Publicly rate a dataset that this institution received. Each buyer can rate an offer once."""
    done = await client.rate(session, offer, stars)
    return Answer(
        {"offer": offer.hex(), "stars": stars, **committed(done)}, f"{stars} stars for offer {offer.hex()}"
    )
