"""The handlers for offers, orders and deliveries. Each write first checks whether an earlier attempt took effect."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import msgspec

from consilium.appkit import Context, JobContext, LazyStore, Request, RouteError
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


async def list_offers(context: Context, _request: Request) -> list[bodies.Offer]:
    """List the current offers of all institutions."""
    return await in_parts(await client.offers(context.session), lambda one: _offer(context, one.offered))


async def publish_offer(context: Context, request: Request) -> bodies.Offer:
    """Publish an offer."""
    session, identifier = context.session, context.stable_secret("offer")[:ID_BYTES]
    wanted: bodies.NewOffer = request.value
    offered = await session.state(contract.OFFERS, identifier)
    if offered is None:
        described = await asyncio.to_thread(documents.read_offer, msgspec.json.encode(wanted.offer))
        until_ms = await session.tip_ms() + wanted.days * DAY_MS
        checkers = [bytes.fromhex(one) for one in wanted.checkers]
        offered = (
            await client.offer(session, described, until_ms, identifier=identifier, checkers=checkers)
        ).offered
    return await _offer(context, offered)


async def list_orders(context: Context, _request: Request) -> list[bodies.Order]:
    """List the current orders that the institution placed or received."""
    session, settings = context.session, context.settings
    return await in_parts(
        await client.orders(session), lambda one: bodies.order_of(session, settings, one.id, one.thing)
    )


async def place_order(context: Context, request: Request) -> bodies.Order:
    """Request a licence, and hold its price in escrow."""
    wanted: bodies.NewOrder = request.value
    offer = bytes.fromhex(wanted.offer)
    asked = documents.read_request(msgspec.json.encode(wanted.request)).asked
    attestation = wanted.attestation.ledger_form() if wanted.attestation else await _vouch(context, offer)
    placed = await client.order(context.session, offer, asked, attestation, price=wanted.price_units)
    return await _order(context, placed.id)


async def _vouch(context: Context, offer: bytes) -> contract.Word:
    """Attest the institution's own researcher, if the offer and the operator allow it."""
    session = context.session
    offered = (await queries.offer(session, offer)).offered
    if (await _offer(context, offered)).needs_attestation:
        raise RouteError(
            NOT_MET("this offer needs an attestation from one of its checkers"), 422, field="attestation"
        )
    until_ms = await session.tip_ms() + offered.offer.deliver_ms
    return await client.vouch(
        session, offer, session.identity, [], until_ms, context.stable_secret("order")[:ID_BYTES]
    )


async def decide(context: Context, request: Request) -> bodies.Order:
    """Approve or refuse an order that needs manual review."""
    identifier, approve = _path_id(request), request.value.approve
    order = await queries.order(context.session, identifier)
    if order.owner != context.session.identity or order.state != ("open" if approve else "denied"):
        await client.decide(context.session, identifier, approve)
    return await _order(context, identifier)


async def deliver(context: Context, request: Request) -> bytes:
    """Run the offer's view, record the delivery, and return the file, which only the buyer can decrypt."""
    identifier = _path_id(request)
    rows = await client.view_rows(context.session, identifier)
    return (
        await client.deliver(context.session, identifier, rows, leave_out=True, store=_store(context))
    ).sealed


async def collect(context: Context, request: Request) -> bodies.Order:
    """Collect an order's price."""
    identifier = _path_id(request)
    order = await queries.order(context.session, identifier)
    if order.owner != context.session.identity or order.state != "earned":
        await client.collect(context.session, _store(context), identifier)
    return await _order(context, identifier)


async def pay_patients(context: JobContext) -> None:
    """Make the payouts that are due."""
    await client.pay(context.session, _store(context))


def _store(context: JobContext) -> LazyStore:
    return LazyStore(context.database, SCHEMA_MODULE)


async def accept(context: Context, request: Request) -> bodies.Dataset:
    """Decrypt a delivery and accept it. A delivery that is already accepted is only decrypted."""
    session, identifier = context.session, _path_id(request)
    order = await queries.order(session, identifier)
    if order.state in ("accepted", "earned") and order.buyer == session.identity:
        table = await asyncio.to_thread(delivery.decrypt_table, request.body, session.wallet.encryption)
        if delivery.content_of(table) != order.content:
            raise contract.OTHER_CONTENT()
    else:
        table = await client.accept(session, identifier, request.body)
    return await asyncio.to_thread(_dataset, table)


async def dispute(context: Context, request: Request) -> bodies.Order:
    """Dispute a delivery."""
    identifier = _path_id(request)
    order = await queries.order(context.session, identifier)
    if order.buyer != context.session.identity or order.state != "disputed":
        await client.dispute(context.session, identifier)
    return await _order(context, identifier)


def _dataset(table: bytes) -> bodies.Dataset:
    columns, *rows = (
        [csv_writer.unescape_formula(cell) for cell in row] for row in csv_reader.read_exact(table)
    )
    return bodies.Dataset(columns, rows)


def _path_id(request: Request) -> bytes:
    with suppress(ValueError):
        if len(found := bytes.fromhex(request.path["id"])) == ID_BYTES:
            return found
    raise contract.UNKNOWN("an id has 32 hexadecimal digits")


async def _offer(context: Context, offered: contract.Offered) -> bodies.Offer:
    return await bodies.offer_of(context.session, context.settings, offered.owner, offered.offer)


async def _order(context: Context, identifier: bytes) -> bodies.Order:
    order = await queries.order(context.session, identifier)
    return await bodies.order_of(context.session, context.settings, identifier, order)
