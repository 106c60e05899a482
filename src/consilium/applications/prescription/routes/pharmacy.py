"""The operations on a prescription's token, which travels in the body so that no URL or log contains it.

Each write first resumes the slip's outbox and then reads the ledger, so a retry finds that its work is done.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from decimal import Decimal
from itertools import chain, repeat
from typing import Final

from consilium.appkit import Context, Request, Response, terminology_of
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.errors import GIVEN_ALREADY
from consilium.applications.prescription.formats import typed_orders
from consilium.applications.prescription.model.document import Dispense, Note, Text, account_of
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes import messages, prescriber
from consilium.applications.prescription.routes.shared import exclusive, file_in_chart, find_account
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing import DispenseInput, pack_sale
from consilium.applications.prescription.workflows.dispensing_point import (
    DispensingPoint,
    portal_dispensing_point,
)
from consilium.formats import encode_document, strict
from consilium.ledger.api import Refused

_TOKEN: Final = {"token": "valueString"}
_DISPENSE_PARAMETERS: Final = {
    **_TOKEN,
    "dispense": "resource",
    "quantity": "valueQuantity",
    "pack": "valueString",
    "chart": "valueBoolean",
}


async def fetch(context: Context, request: Request) -> Response:
    """Return a prescription without reserving it."""
    slip = messages.Parameters(request, _TOKEN).slip()
    here = await portal_dispensing_point(context.desk, "dispense")
    return await _respond(here, await client.show(here.session, await here.slips.find(slip.code)))


async def accept(context: Context, request: Request) -> Response:
    """Reserve a prescription, so that no other pharmacy can dispense it."""
    here = await portal_dispensing_point(context.desk, "dispense")
    async with _current(context, here, messages.Parameters(request, _TOKEN).slip()) as found:
        is_held = found.state.pharmacy == here.session.identity
        return await _respond(
            here, found if is_held else await client.claim(here.session, found, keep=here.slips)
        )


async def release(context: Context, request: Request) -> Response:
    """Give up a reservation."""
    here = await portal_dispensing_point(context.desk, "dispense")
    async with _current(context, here, messages.Parameters(request, _TOKEN).slip()) as found:
        return await _respond(
            here, found if found.state.pharmacy is None else await client.release(here.session, found)
        )


async def cancel(context: Context, request: Request) -> Response:
    """Cancel a prescription, as its issuer or as the pharmacy that holds it."""
    here = DispensingPoint.at(context.desk)
    async with _current(context, here, messages.Parameters(request, _TOKEN).slip()) as found:
        needed = "prescribe" if found.state.pharmacy is None else "dispense"
        current = found
        if found.state.state != "cancelled":
            if needed not in context.caller.permissions:
                raise contract.NOT_THE_PRESCRIBER() if needed == "prescribe" else contract.WITH_A_PHARMACY()
            current = await here.opened(await client.cancel(here.session, found))
        await prescriber.update_chart(context, here, current)
        return await _respond(here, current)


async def dispense(context: Context, request: Request) -> Response:
    """Dispense, sell the scanned packs in the same transaction, and release any remainder."""
    given = messages.Parameters(request, _DISPENSE_PARAMETERS, repeating="pack")
    slip, resource, packs = given.slip(), given.get("dispense"), given.all("pack")
    amount = _amount(given.get("quantity"))
    is_unidentified = (
        resource is None
        and "idempotency-key" not in request.headers
        and not await _has_serial_numbers(context, packs)
    )
    if amount is not None and is_unidentified:
        raise messages.invalid(
            "quantity", "needs an Idempotency-Key or a `dispense`, so that a retry dispenses once"
        )
    here = await portal_dispensing_point(context.desk, "dispense")
    document = None if resource is None else encode_document(resource)
    tables = await terminology_of(context.database)
    wanted = DispenseInput(amount, document, tables=tables, event=context.idempotency_key)
    async with _current(context, here, slip) as before:
        if (text := before.text) is None:
            raise contract.NOT_THE_HOLDER()
        if is_unidentified and _is_refill(text, before.note or Note(), here.session.identity):
            raise messages.invalid(
                "dispense",
                "is missing: this pharmacy has dispensed the prescription before, so a refill needs a "
                "`dispense`, a serialised `pack` or an Idempotency-Key",
                409,
            )
        dispenses = wanted.dispenses(
            text.prescription, datetime.fromtimestamp(here.session.clock_ms / 1_000, UTC)
        )
        patient = await _patient(context, text, dispenses) if given.get("chart") else None
        recorded = _recorded(
            before.note or Note(), dispenses, here.session.identity, is_typed=resource is None
        )
        if recorded is not None:
            await _require_same_packs(context, packs, recorded)
            strict.note("This dispensing had already been recorded.")
            found = before
        elif packs:
            found = await wanted.from_packs(here, context.database, packs, before, here.slips)
        else:
            found = await wanted.by(client.fill, here, before, here.slips)
        if found is not before and found.state.pharmacy == here.session.identity:
            with suppress(Refused):  # The Task then shows that this pharmacy still holds the remainder.
                found = await client.release(here.session, found)
        if patient is not None:
            ids = {one.id for one in dispenses}
            await file_in_chart(
                context, chart_entries.dispenses(found, text, here.session.identity, patient, ids)
            )
        return await _respond(here, found)


@asynccontextmanager
async def _current(context: Context, here: DispensingPoint, slip: View) -> AsyncIterator[SlipStatus]:
    async with exclusive(context, slip):
        slip = await here.slips.find(slip.code)
        while await here.resume(slip) is not None:
            pass
        yield await here.opened(await client.look(here.session, slip))


async def _respond(here: DispensingPoint, found: SlipStatus) -> Response:
    found = await here.opened(found)
    _, seen = await here.save(found)
    for line in (await here.with_refill_warnings(found.slip, seen)).notes:
        strict.note(line)
    time_ms = await here.session.tip_ms()
    if found.text is None:
        return Response(messages.bundle([messages.bare_task(found, time_ms)]))
    account = account_of(found.text.prescription.patient)
    return Response(messages.whole_prescription(found, time_ms), patients=[account] if account else [])


def _is_refill(text: Text, note: Note, pharmacy: bytes) -> bool:
    """Return whether a prescription has refills left, and this pharmacy has dispensed it before."""
    has_refills = text.limits.portion < text.limits.total and note.given() < text.limits.total
    return has_refills and any(one.pharmacy == pharmacy for one in note.entries)


def _recorded(note: Note, dispenses: Sequence[Dispense], pharmacy: bytes, *, is_typed: bool) -> bytes | None:
    """Return the resources with which this pharmacy has recorded exactly these dispenses, unless it reversed them."""

    def content(found: Sequence[Dispense]) -> list[object]:
        # Scanned packs change a typed dispense's products, but its id already stands for the whole request.
        return [one.id if is_typed else (one.id, one.amount, one.products) for one in found]

    standing: list[tuple[list[object], bytes]] = []
    for entry, resources in zip(note.entries, chain(note.resources, repeat(())), strict=False):
        if entry.pharmacy == pharmacy:
            recorded = (content(entry.dispenses), b"".join(resources))
            standing = standing[:-1] if entry.act == "reverse" else [*standing, recorded]
    return next((resources for found, resources in standing if found == content(dispenses)), None)


async def _has_serial_numbers(context: Context, packs: Sequence[str]) -> bool:
    if not packs:
        return False
    async with pack_sale(context.session, context.database, packs) as sale:
        return sale.has_serial_numbers


async def _require_same_packs(context: Context, packs: Sequence[str], recorded: bytes) -> None:
    """Reject a repeated dispense with other packs, because those packs would stay in stock."""
    if packs:
        async with pack_sale(context.session, context.database, packs) as sale:
            if not sale.is_recorded_in(recorded.decode(errors="replace")):
                raise GIVEN_ALREADY(
                    "this dispense was recorded with other packs; give the new one another id"
                )


def _amount(quantity: dict[str, object] | None) -> typed_orders.Amount | None:
    if quantity is None:
        return None
    value, unit = quantity.get("value"), quantity.get("unit") or quantity.get("code") or ""
    is_number = isinstance(value, int | Decimal) and not isinstance(value, bool)
    if (
        not is_number
        or not isinstance(unit, str)
        or "comparator" in quantity
        or not 0 < Decimal(str(value)) < 10**9
    ):
        raise messages.invalid("quantity", "needs a positive value without a comparator")
    return typed_orders.Amount(Decimal(str(value)), unit)


async def _patient(context: Context, text: Text, dispenses: Sequence[Dispense]) -> bytes:
    """Return the account that the prescription names, or else the one that the pharmacy's own dispense names."""
    account = await find_account(context, text.prescription.patient, are_own_ids=False)
    own = await find_account(context, [name for one in dispenses for name in one.patient], are_own_ids=True)
    if len(accounts := {one for one in (account, own) if one is not None}) != 1:
        raise messages.invalid(
            "chart", "needs a prescription or a dispense that identifies one patient's account", 422
        )
    return accounts.pop()
