"""The handlers for offers, orders and deliveries. Each write first checks whether an earlier attempt took effect."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import msgspec

from consilium.appkit import Context, ItemId, JobContext, JobItems, LazyStore, Request, RouteError
from consilium.applications.datasets import client, contract
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.errors import NOT_MET
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.model.payouts import SCHEMA_MODULE
from consilium.applications.datasets.routes import bodies
from consilium.client import in_parts
from consilium.contracts.api import DAY_MS, ID_BYTES
from consilium.formats import csv_reader, csv_writer
from consilium.ledger.api import Refused


async def list_offers(context: Context, _request: Request) -> list[bodies.Offer]:
    """List the current offers of all institutions."""
    return await in_parts(
        await client.offers(context.session), lambda listed_offer: _offer(context, listed_offer.offered)
    )


async def publish_offer(context: Context, request: Request) -> bodies.Offer:
    """Publish an offer."""
    session, offer_id = context.session, context.stable_secret("offer")[:ID_BYTES]
    body: bodies.NewOffer = request.value
    offer_state = await session.state(contract.OFFERS, offer_id)
    if offer_state is None:
        description = await asyncio.to_thread(documents.read_offer, msgspec.json.encode(body.offer))
        until_ms = await session.tip_ms() + body.days * DAY_MS
        checker_ids = [bytes.fromhex(checker) for checker in body.checkers]
        offer_state = (
            await client.offer(session, description, until_ms, identifier=offer_id, checkers=checker_ids)
        ).offered
    return await _offer(context, offer_state)


async def list_orders(context: Context, _request: Request) -> list[bodies.Order]:
    """List the current orders that the institution placed or received."""
    session, settings = context.session, context.settings
    return await in_parts(
        await client.orders(session),
        lambda order_entry: bodies.order_of(session, settings, order_entry.id, order_entry.thing),
    )


async def place_order(context: Context, request: Request) -> bodies.Order:
    """Request a licence, and hold its price in escrow."""
    body: bodies.NewOrder = request.value
    offer_id = bytes.fromhex(body.offer)
    intended_use = documents.read_request(msgspec.json.encode(body.request)).asked
    attestation = body.attestation.ledger_form() if body.attestation else await _vouch(context, offer_id)
    placed_order = await client.order(
        context.session, offer_id, intended_use, attestation, price=body.price_units
    )
    return await _order(context, placed_order.id)


async def _vouch(context: Context, offer_id: bytes) -> contract.Word:
    """Sign an attestation for this institution's own researcher without a visa, if the offer and settings allow it."""
    session = context.session
    offer_state = (await queries.offer(session, offer_id)).offered
    if (await _offer(context, offer_state)).needs_attestation:
        raise RouteError(
            NOT_MET("this offer needs an attestation from one of its checkers"), 422, field="attestation"
        )
    until_ms = await session.tip_ms() + offer_state.offer.deliver_ms
    return await client.vouch(
        session, offer_id, session.identity, [], until_ms, context.stable_secret("order")[:ID_BYTES]
    )


async def decide(context: Context, request: Request) -> bodies.Order:
    """Approve or refuse an order that needs manual review."""
    order_id, is_approved = _path_id(request), request.value.approve
    order = await queries.order(context.session, order_id)
    if order.owner != context.session.identity or order.state != ("open" if is_approved else "denied"):
        await client.decide(context.session, order_id, is_approved)
    return await _order(context, order_id)


async def deliver(context: Context, request: Request) -> bytes:
    """Run the offer's view, record the delivery, and return the file, which only the buyer can decrypt."""
    order_id = _path_id(request)
    rows = await client.view_rows(context.session, order_id)
    return (
        await client.deliver(context.session, order_id, rows, leave_out=True, store=_store(context))
    ).sealed


async def collect(context: Context, request: Request) -> bodies.Order:
    """Collect an order's price."""
    order_id = _path_id(request)
    order = await queries.order(context.session, order_id)
    if order.owner != context.session.identity or order.state != "earned":
        await client.collect(context.session, _store(context), order_id)
    return await _order(context, order_id)


async def pay_patients(context: JobContext) -> None:
    """Make the payouts that are due, after collecting the due orders if the settings ask for it."""
    job_items = JobItems(context, "datasets.payouts")
    if context.settings.collect_orders:
        await _collect_due_orders(context, job_items)
    else:
        await job_items.forget_failures()
    await client.pay(context.session, _store(context))


async def _collect_due_orders(context: JobContext, job_items: JobItems) -> None:
    """Collect each order that the contract allows. An order that fails does not delay the others."""
    from consilium.applications.datasets.database.store import sales

    session, store = context.session, _store(context)
    # The ledger lists only the orders of current offers, and the store only those with a patients' share.
    order_ids = {sale.order for sale in await store.run(sales)}
    order_ids.update(
        order_entry.id
        for order_entry in await client.orders(session)
        if order_entry.thing.owner == session.identity
        and order_entry.thing.state in ("accepted", "delivered")
    )

    async def collect(order_id: bytes) -> None:
        try:
            await client.collect(session, store, order_id)
        except Refused as refusal:
            if refusal.code != "datasets.not_possible":  # The order is not due, or is already collected.
                raise

    await job_items.for_each(sorted(order_ids), collect, ItemId)


def _store(context: JobContext) -> LazyStore:
    return LazyStore(context.database, SCHEMA_MODULE)


async def accept(context: Context, request: Request) -> bodies.Dataset:
    """Decrypt a delivery and accept it. A delivery that is already accepted is only decrypted."""
    session, order_id = context.session, _path_id(request)
    order = await queries.order(session, order_id)
    if order.state in ("accepted", "earned") and order.buyer == session.identity:
        table = await asyncio.to_thread(delivery.decrypt_table, request.body, session.wallet.encryption)
        if delivery.content_of(table) != order.content:
            raise contract.OTHER_CONTENT()
    else:
        table = await client.accept(session, order_id, request.body)
    return await asyncio.to_thread(_dataset, table)


async def dispute(context: Context, request: Request) -> bodies.Order:
    """Dispute a delivery."""
    order_id = _path_id(request)
    order = await queries.order(context.session, order_id)
    if order.buyer != context.session.identity or order.state != "disputed":
        await client.dispute(context.session, order_id)
    return await _order(context, order_id)


def _dataset(table: bytes) -> bodies.Dataset:
    columns, *rows = (
        [csv_writer.unescape_formula(cell) for cell in row] for row in csv_reader.read_exact(table)
    )
    return bodies.Dataset(columns, rows)


def _path_id(request: Request) -> bytes:
    with suppress(ValueError):
        if len(order_id := bytes.fromhex(request.path["id"])) == ID_BYTES:
            return order_id
    raise contract.UNKNOWN("an id has 32 hexadecimal digits")


async def _offer(context: Context, offer_state: contract.Offered) -> bodies.Offer:
    return await bodies.offer_of(context.session, context.settings, offer_state.owner, offer_state.offer)


async def _order(context: Context, order_id: bytes) -> bodies.Order:
    order = await queries.order(context.session, order_id)
    return await bodies.order_of(context.session, context.settings, order_id, order)
