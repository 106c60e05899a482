"""Portal actions with which staff handle prescriptions on behalf of their pharmacy (`appkit.staff_actions`).

Both the institution and the person must be accredited to dispense, because not all staff may hand out medicines.
Each action quotes the version number that the page showed, so a double click or two counters dispense only once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from consilium.appkit import Act, Desk, deaths, terminology_of
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus, suspensions
from consilium.applications.prescription.client.submission import Keep
from consilium.applications.prescription.errors import GIVEN_MEANWHILE
from consilium.applications.prescription.formats import display, typed_orders
from consilium.applications.prescription.model import permits, slip as slips
from consilium.applications.prescription.model.delivery import (
    PharmacyOrder,
    ReturnReason,
    SharedChart,
    SharedStop,
)
from consilium.applications.prescription.model.document import account_of
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes.shared import is_readable, require_readable
from consilium.applications.prescription.workflows import pharmacy_alerts, prescribing, stop_checks
from consilium.applications.prescription.workflows.dispensing import DispenseInput, pack_sale
from consilium.applications.prescription.workflows.dispensing_point import (
    DispensingPoint,
    portal_dispensing_point,
    require_not_withdrawn,
)
from consilium.applications.prescription.workflows.pharmacy_orders import PharmacyOrders
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.prescription.formats.slip_files import SavedSlip
    from consilium.database import Database

HELD_MAX: Final = 200
PACKS_MAX: Final = 100
PACK_CODE_CHARS_MAX: Final = 512

PackCode = Annotated[str, msgspec.Meta(max_length=PACK_CODE_CHARS_MAX)]
Code = Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]


class SlipRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that identifies a prescription. `slip` is its code or scanned link."""

    slip: Code


class Return(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to release a prescription. The patient sees the `reason`."""

    slip: Code
    reason: ReturnReason = ""


class On(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that identifies a prescription and the version that the page showed."""

    slip: Code
    number: Annotated[int, msgspec.Meta(ge=0)]


class Filling(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to dispense. `amount` is in the prescription's unit, or empty for all that is available now.

    `packs` are the codes of scanned packs, which are sold in the same transaction. `chart` files the dispensing in the
    patient's chart. `issuer_confirmed` answers the suspension `time-unknown`.
    """

    slip: Code
    number: Annotated[int, msgspec.Meta(ge=0)]
    amount: Annotated[str, msgspec.Meta(max_length=60)] = ""
    packs: Annotated[tuple[PackCode, ...], msgspec.Meta(max_length=PACKS_MAX)] = ()
    chart: bool = False
    issuer_confirmed: bool = False


class ScannedPack(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with the code of one pack."""

    code: PackCode


class PackDescription(msgspec.Struct, frozen=True):
    """The product in a scanned pack, and whether its code has a serial number."""

    product: str
    is_serialised: bool


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with the text of a permit file that a patient sent."""

    permit: Annotated[str, msgspec.Meta(max_length=permits.PERMIT_BYTES_MAX)]


class Nothing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request without parameters."""


class Shown(msgspec.Struct, frozen=True):
    """A prescription as the portal shows it.

    `is_held` means that this pharmacy holds it, `is_last` that it made the last dispensing and can reverse it, and
    `is_whole` that the code can sign. `how` is the dosage as text, and `dosage` has its FHIR elements.
    The patient sent `allergies`, `chart` and `stop` with an order at `ordered_ms`, and each is None if she did not.
    A `stop` can also come from the chart, if the pharmacy's institution may read it, and `is_stop_unchecked` is set
    if it could not. `alerts` are the CDS Hooks cards that result from them. `suspension` is set if the
    prescriber was, or may have been, suspended when the prescription was issued.
    """

    slip: str
    number: int
    seen: Seen
    how: str
    is_whole: bool
    is_held: bool
    is_last: bool
    dosage: list[dict[str, Any]]
    prescriber: str
    account: str | None
    is_ready: bool
    ordered_ms: int | None
    allergies: tuple[str, ...] | None
    is_death_reported: bool
    chart: SharedChart | None
    stop: SharedStop | None
    is_stop_unchecked: bool
    alerts: list[dict[str, Any]]
    suspension: suspensions.Suspension | None


class Waiting(msgspec.Struct, frozen=True):
    """A prescription that this pharmacy holds, in its last known state. `slip` is its read-only code."""

    slip: str
    seen: Seen
    account: str | None
    is_ready: bool


class HeldQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for a page of the held prescriptions. `after` is the previous page's `next`."""

    after: Annotated[str, msgspec.Meta(pattern=r"\A([0-9a-f]{2}){0,64}\Z")] = ""


class HeldPage(msgspec.Struct, frozen=True):
    """A page of the held prescriptions. `next` is None on the last page.

    Patients' names are encrypted, so they determine only the order within a page.
    """

    prescriptions: list[Waiting]
    next: str | None


async def look(desk: Desk, request: SlipRequest) -> Shown:
    """Show a prescription and what can be dispensed from it."""
    return await _portal_view(desk, await _dispensing_point(desk), slips.read(request.slip))


async def fill(desk: Desk, request: Filling) -> Shown:
    """Dispense all or part of a prescription, then release it so that any pharmacy can dispense the rest."""
    dispensing_point, slip = await _dispensing_point(desk), slips.read(request.slip)
    tables = None if desk.database is None else await terminology_of(desk.database)
    dispense_input = DispenseInput(
        typed_orders.amount(request.amount) if request.amount else None,
        None,
        tables=tables,
        issuer_confirmed=request.issuer_confirmed,
    )

    async def dispense(status: SlipStatus, outbox_store: Keep) -> SlipStatus:
        require_not_withdrawn(status)
        _require_newest(status, request.number)
        await stop_checks.require_not_stopped(desk, await dispensing_point.with_text(status))
        if not request.packs:
            return await dispense_input.record(client.fill, dispensing_point, status, outbox_store)
        return await dispense_input.from_packs(
            dispensing_point, _database(desk), request.packs, status, outbox_store
        )

    await require_readable(desk, await _status(dispensing_point, slip))
    await replace(dispensing_point, files_in_chart=request.chart).act(slip.code, dispense)
    with suppress(Refused):  # it is fully dispensed, or this pharmacy still holds it and the page shows that
        await client.release(dispensing_point.session, slip)
    return await _portal_view(desk, dispensing_point, slip)


async def pack(context: Desk, request: ScannedPack) -> PackDescription:
    """Describe a scanned pack without selling it."""
    dispensing_point = await _dispensing_point(context)
    async with pack_sale(dispensing_point.session, _database(context), [request.code]) as sale:
        return PackDescription(", ".join(await sale.product_names()), sale.has_serial_numbers)


async def reverse(desk: Desk, request: On) -> Shown:
    """Reverse this pharmacy's last dispensing."""
    dispensing_point, slip = await _dispensing_point(desk), slips.read(request.slip)

    async def reverse_last(status: SlipStatus, outbox_store: Keep) -> SlipStatus:
        _require_newest(status, request.number)
        return await client.reverse(dispensing_point.session, status, keep=outbox_store)

    await require_readable(desk, await _status(dispensing_point, slip))
    await dispensing_point.act(slip.code, reverse_last)
    return await _portal_view(desk, dispensing_point, slip)


async def ready(desk: Desk, request: SlipRequest) -> Shown:
    """Tell the patient that a prescription can be collected, and claim it first if necessary."""
    dispensing_point, slip = await _dispensing_point(desk), slips.read(request.slip)
    status = await require_readable(desk, await _status(dispensing_point, slip))
    if status.state.pharmacy != desk.session.identity:
        await dispensing_point.act(
            slip.code, lambda current, keep: client.claim(desk.session, current, keep=keep)
        )
        status = await _status(dispensing_point, slip)
    await _orders(desk).mark_ready(status)
    return await _portal_view(desk, dispensing_point, slip)


async def release(desk: Desk, request: Return | SlipRequest) -> Shown:
    """Return a prescription to the patient, so that any pharmacy can dispense it."""
    dispensing_point, slip = await _dispensing_point(desk), slips.read(request.slip)
    status = await require_readable(desk, await _status(dispensing_point, slip))
    if isinstance(request, Return):
        await _orders(desk).set_return_reason(status, request.reason)
    await dispensing_point.act(slip.code, lambda current, keep: client.release(desk.session, current))
    return await _portal_view(desk, dispensing_point, slip)


async def order(desk: Desk, request: Order) -> Shown:
    """Claim a prescription that a patient ordered remotely with a permit."""
    dispensing_point, permit = await _dispensing_point(desk), permits.read(request.permit.encode())
    await require_readable(desk, await _status(dispensing_point, permit.view))
    await dispensing_point.act(
        permit.view.code, lambda status, keep: client.claim(dispensing_point.session, permit, keep=keep)
    )
    return await _portal_view(desk, dispensing_point, permit.view)


async def held(desk: Desk, request: Nothing) -> list[Waiting]:
    """Accept the patients' new orders, and list all prescriptions that this pharmacy holds, sorted by patient name."""
    dispensing_point = await _dispensing_point(desk)
    await _update_orders(desk)
    claimed_slips = await dispensing_point.slips.held_by(dispensing_point.session.identity)
    return await _visible_prescriptions(desk, dispensing_point, claimed_slips)


async def held_page(desk: Desk, request: HeldQuery) -> HeldPage:
    """List one page of the prescriptions that this pharmacy holds. The first page also accepts the new orders."""
    from consilium.applications.prescription.database.tables import SlipTables

    dispensing_point = await _dispensing_point(desk)
    if not request.after:
        await _update_orders(desk)
    pharmacy, after_key = dispensing_point.session.identity.hex(), bytes.fromhex(request.after)
    claimed_slips, next_key = await _orders(desk).store.run(
        lambda transaction: SlipTables(transaction).held_page(pharmacy, after_key, HELD_MAX)
    )
    return HeldPage(
        await _visible_prescriptions(desk, dispensing_point, claimed_slips),
        None if next_key is None else next_key.hex(),
    )


async def _update_orders(desk: Desk) -> None:
    pharmacy_orders = _orders(desk)
    await pharmacy_orders.release_withdrawn()
    await pharmacy_orders.accept_new()


async def _visible_prescriptions(
    desk: Desk, dispensing_point: DispensingPoint, claimed_slips: list[SavedSlip]
) -> list[Waiting]:
    """Return the claimed slips that the user may see, sorted by patient name, and log the reads."""
    accounts = await dispensing_point.slips.accounts_of(claimed_slips)
    limited_patients = await desk.withheld_categories(set(filter(None, accounts)), None)
    orders = await _orders(desk).find(*(stored_slip.slip() for stored_slip in claimed_slips))
    held_prescriptions = []
    for stored_slip, account, patient_order in zip(claimed_slips, accounts, orders, strict=True):
        if stored_slip.seen is not None and (
            account not in limited_patients or await _is_listed(desk, dispensing_point, stored_slip.slip())
        ):
            is_ready = patient_order is not None and patient_order.state == "ready"
            held_prescriptions.append(
                Waiting(
                    stored_slip.slip().view.code,
                    stored_slip.seen,
                    account.hex() if account else None,
                    is_ready,
                )
            )
            desk.log_read([account] if account else [])
    return sorted(
        held_prescriptions, key=lambda prescription: (prescription.seen.patient, prescription.seen.medicine)
    )


ACTS: Final[Mapping[str, Act]] = {
    "look": Act(SlipRequest, look, "dispense"),
    "fill": Act(Filling, fill, "dispense"),
    "pack": Act(ScannedPack, pack, "dispense"),
    "reverse": Act(On, reverse, "dispense"),
    "ready": Act(SlipRequest, ready, "dispense"),
    "release": Act(Return, release, "dispense"),
    "order": Act(Order, order, "dispense"),
    "held": Act(HeldQuery, held_page, "dispense"),
    **prescribing.ACTS,
}


async def _dispensing_point(desk: Desk) -> DispensingPoint:
    return await portal_dispensing_point(desk, "dispense")


async def _status(dispensing_point: DispensingPoint, slip: View) -> SlipStatus:
    return await dispensing_point.with_text(await client.look(dispensing_point.session, slip))


async def _is_listed(desk: Desk, dispensing_point: DispensingPoint, slip: View) -> bool:
    """Return whether to list the slip of a patient who has restricted the user. That needs the prescription's text."""
    try:
        status = await _status(dispensing_point, slip)
    except Refused as refusal:
        if refusal.code != contract.UNKNOWN.code:
            raise
        return False
    return status.text is not None and await is_readable(desk, status)


def _orders(desk: Desk) -> PharmacyOrders:
    return PharmacyOrders.at(desk.session, _database(desk))


def _database(context: Desk) -> Database:
    if context.database is None:
        raise Refused("application.not_offered", "this action needs the institution's database")
    return context.database


def _require_newest(status: SlipStatus, shown_version: int) -> None:
    if status.number != shown_version:
        raise GIVEN_MEANWHILE("the prescription has changed since it was shown")


async def _alerts(desk: Desk, status: SlipStatus, own_order: PharmacyOrder | None) -> list[dict[str, Any]]:
    if own_order is None or status.text is None:
        return []
    tables = await terminology_of(_database(desk))
    cards = await asyncio.to_thread(
        pharmacy_alerts.check, status.text.prescription, own_order, tables, desk.session.clock_ms
    )
    return [card.to_json() for card in cards]


async def _portal_view(desk: Desk, dispensing_point: DispensingPoint, slip: View) -> Shown:
    status = await client.show(dispensing_point.session, await client.look(dispensing_point.session, slip))
    _, summary = await dispensing_point.save(await require_readable(desk, status))
    account = None if status.text is None else account_of(status.text.prescription.patient)
    if account is not None:
        desk.log_read([account])
    (patient_order,) = await _orders(desk).find(slip)
    own_order = await _orders(desk).own_order(status)
    allergies, chart = (own_order.allergies, own_order.chart) if own_order else (None, None)
    pharmacy_id, last_dispensing = dispensing_point.session.identity, status.state.last
    stop_check = await stop_checks.check(desk, status)
    return Shown(
        slip=slip.code,
        number=status.number,
        seen=await dispensing_point.with_refill_warnings(slip, summary),
        how="" if status.text is None else display.directions_of(status.text.prescription),
        is_whole=isinstance(slip, slips.Slip),
        is_held=status.state.pharmacy == pharmacy_id,
        is_last=last_dispensing is not None and last_dispensing.pharmacy == pharmacy_id,
        dosage=[] if status.text is None else display.dosage_of(status.text.prescription),
        prescriber="" if status.text is None else display.prescriber_of(status.text.prescription),
        account=account.hex() if account else None,
        is_ready=patient_order is not None and patient_order.state == "ready",
        ordered_ms=own_order.sent_ms if own_order and (allergies, chart) != (None, None) else None,
        allergies=allergies,
        chart=chart,
        stop=stop_check.stop or (own_order.stop if own_order else None),
        is_stop_unchecked=stop_check.is_incomplete,
        alerts=await _alerts(desk, status, own_order),
        suspension=await suspensions.check(desk.session, status),
        is_death_reported=account is not None
        and bool(await deaths.stages(desk.session, desk.database, [account])),
    )
