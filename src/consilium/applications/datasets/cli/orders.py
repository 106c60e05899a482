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
    attestation_file = read_json(word, researcher_checks.Written)
    data_request = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    placed_order = await client.order(
        session,
        bytes(attestation_file.offer),
        data_request.asked,
        attestation_file.word,
        deliveries=deliveries,
    )
    json_output = {
        "order": placed_order.id.hex(),
        "state": placed_order.order.state,
        "until_ms": placed_order.order.until_ms,
    }
    message = (
        f"order {placed_order.id.hex()}: {output.NEXT[placed_order.order.state]}, "
        f"until {when(placed_order.order.until_ms)}"
    )
    return Answer(json_output, message)


@app.command("renew", epilog=example("consilium datasets renew word.json --node demo/node-1"))
@signed(by=institution)
async def renew(session: Session, word: WordArgument) -> Answer:
    """Submit a new visa attestation for an order, before or after the previous one expires."""
    attestation_file = read_json(word, researcher_checks.Written)
    transaction = await client.renew(session, attestation_file.word)
    json_output = {
        "order": attestation_file.order.hex(),
        "until_ms": attestation_file.until_ms,
        **committed(transaction),
    }
    return Answer(
        json_output,
        f"order {attestation_file.order.hex()}: the researcher is authorised until {when(attestation_file.until_ms)}",
    )


@app.command("decide", epilog=example("consilium datasets decide 9f3e… --no --node demo/node-0"))
@signed(by=institution)
async def decide(
    session: Session,
    order: OrderArgument,
    allow: Annotated[bool, option("--yes/--no", "Approve or reject the order.")],
) -> Answer:
    """Approve or reject an order that needs manual review. A rejection refunds the buyer."""
    transaction = await client.decide(session, order, allow)
    outcome_text = "approved and awaiting delivery" if allow else "rejected and refunded"
    return Answer(
        {"order": order.hex(), "allow": allow, **committed(transaction)},
        f"order {order.hex()}: {outcome_text}",
    )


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
    encrypted_delivery = await client.deliver(
        session,
        order,
        rows,
        leave_out=leave_out,
        whole=sensitive,
        keep=partial(write_new, out),
        store=store_at(session, chosen),
    )
    excluded_patients = {patient.hex(): basis for patient, basis in encrypted_delivery.left_out.items()}
    json_output = {
        "order": order.hex(),
        "people": encrypted_delivery.people,
        "left_out": excluded_patients,
        "file": str(out),
    }
    exclusion_note = f", {len(excluded_patients)} excluded" if excluded_patients else ""
    return Answer(
        json_output,
        f"{out}: {encrypted_delivery.people} patients{exclusion_note}. Send this file to the buyer",
    )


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
    ciphertext = read_given(file, delivery.SEALED_BYTES_MAX)
    await client.accept(session, order, ciphertext, keep=partial(write_new, out, mode=SECRET_MODE))
    return Answer({"order": order.hex(), "file": str(out)}, f"{out}: accepted")


@app.command("dispute", epilog=example("consilium datasets dispute 9f3e… --node demo/node-1"))
@signed(by=institution)
async def dispute(session: Session, order: OrderArgument) -> Answer:
    """Dispute a delivery within three days. Payment is withheld until the correct data is delivered."""
    transaction = await client.dispute(session, order)
    return Answer(
        {"order": order.hex(), **committed(transaction)},
        f"order {order.hex()}: disputed and awaiting redelivery",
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

    The patients' share is held in a payment programme until `pay` credits it to them in the portal. With --vouchers,
    you distribute the voucher codes yourself, in random order. The ledger shows which orders funded the vouchers, so
    use --with to collect orders about different diseases together.
    """
    offer = (await queries.order(session, order)).offer
    currency, voucher_codes = offer.currency, list[str]()
    store, orders = store_at(session, chosen), list(dict.fromkeys((order, *(pooled_with or ()))))
    if offer.share and vouchers is None and store is not None:
        if len(orders) > 1:
            raise Refused(
                "cli.bad_value", "--with needs --vouchers, because `pay` pools all collected orders"
            )
        provider_amount = await queries.format_amount(
            session, currency, await client.collect(session, store, order)
        )
        json_output = {"order": order.hex(), "own": provider_amount, "vouchers": 0}
        return Answer(
            json_output, f"{provider_amount} for this institution. `consilium datasets pay` pays the patients"
        )
    if offer.share and vouchers is None:
        raise Refused(
            "cli.bad_value",
            "the patients receive a share of the price: use --vouchers to name a file for their codes",
        )

    def save_codes(codes: Sequence[str]) -> None:
        voucher_codes.extend(codes)
        if vouchers is not None:
            write_over(vouchers, "".join(f"{code}\n" for code in voucher_codes).encode(), SECRET_MODE)

    from consilium.applications.datasets.database.store import forget, require_unreserved

    if offer.share and store is not None:
        await store.run(partial(require_unreserved, order_ids=orders))
    proceeds = await client.earn(session, order, pooled_with=pooled_with or (), keep=save_codes)
    if offer.share and store is not None:
        await store.run(partial(forget, order_ids=orders), write=True)
    if currency is None:
        return Answer(
            {"order": order.hex(), "own": None, "vouchers": 0},
            f"order {order.hex()} is complete: it was free of charge",
        )
    provider_amount, voucher_amount = [
        await queries.format_amount(session, currency, units) for units in (proceeds.own, proceeds.each)
    ]
    json_output = {
        "order": order.hex(),
        "own": provider_amount,
        "each": voucher_amount,
        "vouchers": len(proceeds.vouchers),
    }
    voucher_note = (
        f"; {len(proceeds.vouchers)} vouchers of {voucher_amount} are in {vouchers}"
        if proceeds.vouchers
        else ""
    )
    if proceeds.vouchers:
        is_pooled = bool(set(pooled_with or ()) - {order})
        origin = "that its holder was in one of these orders" if is_pooled else "this order and its disease"
        voucher_note += (
            f". Each reveals {origin}. Replace them with `consilium accounts exchange` "
            "before you hand them out"
        )
    return Answer(json_output, f"{provider_amount} for this institution{voucher_note}")


@app.command("take-back", epilog=example("consilium datasets take-back 9f3e… --node demo/node-1"))
@signed(by=institution)
async def take_back(session: Session, order: OrderArgument) -> Answer:
    """Claim a refund for an order that was not delivered in time."""
    currency = (await queries.order(session, order)).offer.currency
    refund = await queries.format_amount(session, currency, await client.take_back(session, order))
    return Answer({"order": order.hex(), "returned": refund}, f"Refunded {refund}")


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
    transaction = await client.rate(session, offer, stars)
    return Answer(
        {"offer": offer.hex(), "stars": stars, **committed(transaction)},
        f"{stars} stars for offer {offer.hex()}",
    )
