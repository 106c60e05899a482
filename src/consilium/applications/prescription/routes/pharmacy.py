"""The pharmacy's FHIR operations on a prescription's token. The token travels in the body, so that no URL or log
contains it.

Each write first resumes the slip's outbox and then reads the ledger, so a retry finds that its work is done.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from itertools import chain, repeat
from typing import Final, get_args

from consilium.appkit import Context, Request, Response, deaths, terminology_of
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus, suspensions
from consilium.applications.prescription.errors import GIVEN_ALREADY
from consilium.applications.prescription.formats import typed_orders
from consilium.applications.prescription.model.delivery import ReturnReason
from consilium.applications.prescription.model.document import Dispense, Note, Text, account_of
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes import messages, prescriber
from consilium.applications.prescription.routes.shared import (
    exclusive,
    find_account,
    require_may_cancel,
    require_readable,
)
from consilium.applications.prescription.workflows import stop_checks
from consilium.applications.prescription.workflows.dispensing import DispenseInput, pack_sale
from consilium.applications.prescription.workflows.dispensing_point import (
    DispensingPoint,
    portal_dispensing_point,
)
from consilium.applications.prescription.workflows.pharmacy_orders import PharmacyOrders
from consilium.formats import encode_document, strict
from consilium.ledger.api import Refused

_TOKEN: Final = {"token": "valueString"}
_DISPENSE_PARAMETERS: Final = {
    **_TOKEN,
    "dispense": "resource",
    "quantity": "valueQuantity",
    "pack": "valueString",
    "chart": "valueBoolean",
    "issuer-confirmed": "valueBoolean",
}


async def fetch(context: Context, request: Request) -> Response:
    """Return a prescription without reserving it."""
    slip = messages.Parameters(request, _TOKEN).slip()
    dispensing_point = await portal_dispensing_point(context.desk, "dispense")
    status = await client.show(dispensing_point.session, await dispensing_point.slips.find(slip.code))
    return await _respond(context, dispensing_point, await require_readable(context.desk, status))


async def accept(context: Context, request: Request) -> Response:
    """Reserve a prescription, so that no other pharmacy can dispense it."""
    dispensing_point = await portal_dispensing_point(context.desk, "dispense")
    async with _locked_status(
        context, dispensing_point, messages.Parameters(request, _TOKEN).slip()
    ) as status:
        is_held = status.state.pharmacy == dispensing_point.session.identity
        return await _respond(
            context,
            dispensing_point,
            status
            if is_held
            else await client.claim(
                dispensing_point.session, status, keep=await dispensing_point.outbox_for(status)
            ),
        )


async def ready(context: Context, request: Request) -> Response:
    """Tell the patient that a reserved prescription can be collected."""
    slip = messages.Parameters(request, _TOKEN).slip()
    dispensing_point = await portal_dispensing_point(context.desk, "dispense")
    async with _locked_status(context, dispensing_point, slip) as status:
        await PharmacyOrders.at(context.session, context.database).mark_ready(status)
        return await _respond(context, dispensing_point, status)


async def release(context: Context, request: Request) -> Response:
    """Give up a reservation. The patient sees the reason."""
    dispensing_point = await portal_dispensing_point(context.desk, "dispense")
    parameters = messages.Parameters(request, {**_TOKEN, "reason": "valueCode"})
    reason: ReturnReason = parameters.get("reason") or ""
    if reason not in get_args(ReturnReason):
        raise messages.invalid("reason", f"must be one of {', '.join(filter(None, get_args(ReturnReason)))}")
    async with _locked_status(context, dispensing_point, parameters.slip()) as status:
        if status.state.pharmacy is None:
            return await _respond(context, dispensing_point, status)
        await PharmacyOrders.at(context.session, context.database).set_return_reason(status, reason)
        return await _respond(context, dispensing_point, await client.release(context.session, status))


async def cancel(context: Context, request: Request) -> Response:
    """Cancel a prescription, as its issuer or as the pharmacy that holds it."""
    dispensing_point = DispensingPoint.at(context.desk)
    async with _locked_status(
        context, dispensing_point, messages.Parameters(request, _TOKEN).slip()
    ) as status:
        new_status = status
        if status.state.state != "cancelled":
            require_may_cancel(context, status)
            new_status = await dispensing_point.with_text(
                await client.cancel(dispensing_point.session, status)
            )
        await prescriber.update_chart(context, dispensing_point, new_status)
        return await _respond(context, dispensing_point, new_status)


async def dispense(context: Context, request: Request) -> Response:
    """Dispense, sell the scanned packs in the same transaction, and release any remainder."""
    parameters = messages.Parameters(request, _DISPENSE_PARAMETERS, repeating_name="pack")
    slip, resource, pack_codes = parameters.slip(), parameters.get("dispense"), parameters.all("pack")
    amount = _amount(parameters.get("quantity"))
    is_unidentified = (
        resource is None
        and "idempotency-key" not in request.headers
        and not await _has_serial_numbers(context, pack_codes)
    )
    if amount is not None and is_unidentified:
        raise messages.invalid(
            "quantity", "needs an Idempotency-Key or a `dispense`, so that a retry dispenses once"
        )
    dispensing_point = await portal_dispensing_point(context.desk, "dispense")
    document = None if resource is None else encode_document(resource)
    tables = await terminology_of(context.database)
    dispense_input = DispenseInput(
        amount,
        document,
        tables=tables,
        event=context.idempotency_key,
        issuer_confirmed=bool(parameters.get("issuer-confirmed")),
    )
    async with _locked_status(context, dispensing_point, slip) as previous_status:
        if (prescription_text := previous_status.text) is None:
            raise contract.NOT_THE_HOLDER()
        if is_unidentified and _is_refill(
            prescription_text, previous_status.note or Note(), dispensing_point.session.identity
        ):
            raise messages.invalid(
                "dispense",
                "is missing: this pharmacy has dispensed the prescription before, so a refill needs a "
                "`dispense`, a serialised `pack` or an Idempotency-Key",
                409,
            )
        dispenses = dispense_input.dispenses(
            prescription_text.prescription,
            datetime.fromtimestamp(dispensing_point.session.clock_ms / 1_000, UTC),
        )
        account = await _patient_account(context, prescription_text, dispenses)
        if parameters.get("chart") and account is None:
            raise messages.invalid(
                "chart", "needs a prescription or a dispense that identifies one patient's account", 422
            )
        outbox_store = await dispensing_point.outbox_for(previous_status, account)
        recorded_resources = _recorded_resources(
            previous_status.note or Note(),
            dispenses,
            dispensing_point.session.identity,
            is_typed=resource is None,
        )
        if recorded_resources is None:
            await stop_checks.require_not_stopped(context.desk, previous_status)
        if recorded_resources is not None:
            await _require_same_packs(context, pack_codes, recorded_resources)
            strict.note("This dispensing had already been recorded.")
            status = previous_status
        elif pack_codes:
            status = await dispense_input.from_packs(
                dispensing_point, context.database, pack_codes, previous_status, outbox_store
            )
        else:
            status = await dispense_input.record(client.fill, dispensing_point, previous_status, outbox_store)
        if status is not previous_status and status.state.pharmacy == dispensing_point.session.identity:
            with suppress(Refused):  # The Task then shows that this pharmacy still holds the remainder.
                status = await client.release(dispensing_point.session, status)
        if parameters.get("chart"):
            await dispensing_point.file_dispenses(
                replace(status, text=prescription_text),
                [new_dispense.id for new_dispense in dispenses],
                account,
            )
        return await _respond(
            context, dispensing_point, status, account, is_suspension_checked=recorded_resources is None
        )


@asynccontextmanager
async def _locked_status(
    context: Context, dispensing_point: DispensingPoint, slip: View
) -> AsyncIterator[SlipStatus]:
    async with exclusive(context, slip):
        slip = await dispensing_point.slips.find(slip.code)
        while await dispensing_point.resume(slip) is not None:
            pass
        status = await dispensing_point.with_text(await client.look(dispensing_point.session, slip))
        yield await require_readable(context.desk, status)


async def _respond(
    context: Context,
    dispensing_point: DispensingPoint,
    status: SlipStatus,
    known_account: bytes | None = None,
    *,
    is_suspension_checked: bool = False,
) -> Response:
    status = await dispensing_point.with_text(status)
    # Saving a dispensed prescription deletes its order, so the order is read first.
    own_order = await PharmacyOrders.at(context.session, context.database).own_order(status)
    if stop := (await stop_checks.check(context.desk, status)).stop or (own_order and own_order.stop):
        strict.note(stop.warning)
    if not is_suspension_checked:
        await suspensions.warn(context.session, status)
    if known_account is None and status.text is not None and not account_of(status.text.prescription.patient):
        known_account = await _patient_account(context, status.text)
    _, summary = await dispensing_point.save(status, account=known_account)
    for note in (await dispensing_point.with_refill_warnings(status.slip, summary)).notes:
        strict.note(note)
    time_ms = await dispensing_point.session.tip_ms()
    if status.text is None:
        return Response(messages.bundle([messages.bare_task(status, time_ms)]))
    account = account_of(status.text.prescription.patient)
    if account is not None and await deaths.stages(context.session, context.database, [account]):
        strict.note("This patient has been reported as having died. Ask the prescriber before you dispense.")
    return Response(messages.whole_prescription(status, time_ms), patients=[account] if account else [])


def _is_refill(prescription_text: Text, dispensing_note: Note, pharmacy: bytes) -> bool:
    """Return whether a prescription has refills left, and this pharmacy has dispensed it before."""
    has_refills = (
        prescription_text.limits.portion < prescription_text.limits.total
        and dispensing_note.given() < prescription_text.limits.total
    )
    return has_refills and any(entry.pharmacy == pharmacy for entry in dispensing_note.entries)


def _recorded_resources(
    dispensing_note: Note, dispenses: Sequence[Dispense], pharmacy: bytes, *, is_typed: bool
) -> bytes | None:
    """Return the stored FHIR resources if this pharmacy has already recorded exactly these dispenses, or else None.

    A reversed dispensing does not count.
    """

    def comparable_form(fill_dispenses: Sequence[Dispense]) -> list[object]:
        # Scanned packs change a typed dispense's products, but its id already stands for the whole request.
        return [
            fill_dispense.id if is_typed else (fill_dispense.id, fill_dispense.amount, fill_dispense.products)
            for fill_dispense in fill_dispenses
        ]

    unreversed_fills: list[tuple[list[object], bytes]] = []
    for entry, resources in zip(
        dispensing_note.entries, chain(dispensing_note.resources, repeat(())), strict=False
    ):
        if entry.pharmacy == pharmacy:
            recorded_fill = (comparable_form(entry.dispenses), b"".join(resources))
            unreversed_fills = (
                unreversed_fills[:-1] if entry.act == "reverse" else [*unreversed_fills, recorded_fill]
            )
    return next(
        (
            resources
            for fill_content, resources in unreversed_fills
            if fill_content == comparable_form(dispenses)
        ),
        None,
    )


async def _has_serial_numbers(context: Context, pack_codes: Sequence[str]) -> bool:
    if not pack_codes:
        return False
    async with pack_sale(context.session, context.database, pack_codes) as sale:
        return sale.has_serial_numbers


async def _require_same_packs(context: Context, pack_codes: Sequence[str], recorded_resources: bytes) -> None:
    """Reject a retried dispense that lists different medicine packs from the recorded one, because the new packs would
    wrongly stay in stock.
    """
    if pack_codes:
        async with pack_sale(context.session, context.database, pack_codes) as sale:
            if not sale.is_recorded_in(recorded_resources.decode(errors="replace")):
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


async def _patient_account(
    context: Context, prescription_text: Text, dispenses: Sequence[Dispense] = ()
) -> bytes | None:
    """Return the account that the prescription and the pharmacy's own dispenses identify, if there is exactly one."""
    dispensed_to = [name for pharmacy_dispense in dispenses for name in pharmacy_dispense.patient]
    accounts = {
        await find_account(context, prescription_text.prescription.patient, are_own_ids=False),
        await find_account(context, dispensed_to, are_own_ids=True),
    } - {None}
    return accounts.pop() if len(accounts) == 1 else None
