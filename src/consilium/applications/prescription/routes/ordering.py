"""The routes that help a prescriber to write an order: the drug search, and the copy of an earlier order."""

from __future__ import annotations

import asyncio
from datetime import UTC, date, datetime, timedelta
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit import Context, Request, Response, RouteError, hooks, terminology_of
from consilium.applications.prescription.errors import NO_EARLIER_ORDER
from consilium.applications.prescription.formats import renewals
from consilium.applications.prescription.model.drug_search import DrugIndex, Product
from consilium.applications.prescription.routes import decision_lines
from consilium.applications.prescription.routes.shared import merged_slips_of
from consilium.applications.prescription.workflows import chart_entries
from consilium.formats import decision_records
from consilium.ledger.api import Refused

PRODUCTS_MAX: Final = 20
INDEX_LIFETIME_MS: Final = 60_000
"""The search finds the drugs of a newly loaded table after this time at the latest."""

Id = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]


class DrugQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The beginnings of the words of a drug's name, strength, form or ingredients."""

    text: Annotated[str, msgspec.Meta(max_length=200)] = ""


class RefillQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What to refill. It needs an `order`, a `message` or both.

    Attributes:
        patient: The patient's account.
        order: The earlier order in the chart, as `MedicationRequest/<id>`.
        message: The id of the thread in which the patient asked for the refill. Signing the refill answers it.
    """

    patient: Id
    order: Annotated[str, msgspec.Meta(max_length=100)] = ""
    message: Id | None = None

    def __post_init__(self) -> None:
        if not (self.order or self.message):
            raise ValueError("give `order` or `message`")


class Refill(msgspec.Struct, frozen=True):
    """A copy of an earlier order. Nothing is stored until the caller drafts it.

    Attributes:
        parameters: The body for `MedicationRequest/$draft`. Its first parameter is the new MedicationRequest.
        ordered_on: The date of the earlier order.
        is_early: Whether the earlier order's supply should still last.
        was_stopped: Whether the earlier order was stopped, cancelled or suspended.
        needs_dosage: Whether the copy lacks a dosage, because the earlier order had none or had one for fixed dates.
        ends_on_change: Whether signing the copy with another dosage ends the earlier order's prescription.
        has_other_orders: Whether the medication has an active order that this institution cannot end.
    """

    parameters: dict[str, Any]
    ordered_on: date | None
    is_early: bool
    was_stopped: bool
    needs_dosage: bool
    ends_on_change: bool
    has_other_orders: bool


async def search_drugs(context: Context, request: Request) -> list[Product]:
    """List the best matches in the institution's drug tables."""
    now_ms = context.session.clock_ms
    cached: tuple[int, DrugIndex | None] = context.state.get("drug index", (0, None))
    built_ms, index = cached
    if index is None or now_ms - built_ms > INDEX_LIFETIME_MS:
        tables = await terminology_of(context.database)
        index = await asyncio.to_thread(DrugIndex, tables)
        if tables.has_drugs:
            context.state["drug index"] = now_ms, index
    return await asyncio.to_thread(index.search, request.parameters.text, PRODUCTS_MAX)


async def prepare_refill(context: Context, request: Request) -> Response:
    """Copy an order from the patient's chart. The patient's access log shows the read."""
    query: RefillQuery = request.value
    patient = bytes.fromhex(query.patient)
    refill_request = await find_refill_request(context, patient, query.message) if query.message else None
    chart = await context.chart(patient, "MedicationRequest", "Medication")
    for account in (await context.person(patient)).other_merged:
        try:
            chart += await context.chart(account, "MedicationRequest", "Medication", permitted_only=True)
        except Refused as refusal:
            if refusal.code not in ("gateway.denied", "gateway.reason_required"):
                raise
    if query.order:
        order = renewals.find_by_reference(chart, query.order)
    else:
        order = refill_request and renewals.find_by_name(chart, refill_request.medication)
    if not order:
        raise NO_EARLIER_ORDER("the chart has no such order that you may read")
    now = datetime.fromtimestamp(await context.session.tip_ms() / 1_000, UTC)
    new_order = await asyncio.to_thread(renewals.copy_order, order, chart, patient, now)
    is_withdrawn = await _apply_decisions(
        context, patient, f"MedicationRequest/{order['id']}", new_order, now
    )
    parameters: list[dict[str, Any]] = [
        {"name": "request", "resource": new_order},
        {"name": "chart", "valueBoolean": True},
    ]
    if query.message:
        parameters.append({"name": "message", "valueString": query.message})
    ordered_on = renewals.ordered_on(order)
    # The ledger suspects a second order of the same day, which may be another day in the institution's time zone.
    if ordered_on is not None and now.date() - ordered_on <= timedelta(days=1):
        parameters.append({"name": "not-duplicate", "valueString": f"refill of the order of {ordered_on}"})
    draft_body = {"resourceType": "Parameters", "parameter": parameters}
    own_ids = {
        chart_entries.order_id(saved_slip.slip())
        for saved_slip in await merged_slips_of(context, patient)
        if saved_slip.seen and saved_slip.seen.clinic == context.session.identity.hex()
    }
    refill = Refill(
        draft_body,
        ordered_on,
        is_early=order.get("status") != "cancelled" and renewals.is_early(order, now.date()),
        was_stopped=order.get("status") in ("cancelled", "on-hold", "stopped")
        if is_withdrawn is None
        else is_withdrawn,
        needs_dosage="dosageInstruction" not in new_order,
        ends_on_change=not own_ids.isdisjoint(chart_entries.order_ids(order)),
        has_other_orders=any(
            own_ids.isdisjoint(chart_entries.order_ids(active_order))
            for active_order in renewals.active_orders_like(order, chart)
        ),
    )
    return Response(refill, patients=[patient])


async def _apply_decisions(
    context: Context, patient: bytes, reference: str, copy: dict[str, Any], now: datetime
) -> bool | None:
    """Give an order's copy the dosage of a later change, and date it after the decisions about its medicine.

    Return whether a decision has stopped or paused the order, or None if no decision has taken its place.
    """
    person = await context.person_chart(patient, *chart_entries.CHART_TYPES)
    if (match := await decision_lines.find_line(person, reference)) is None:
        return None
    order, decisions = match[1], person.chart.medication_list.decisions
    if later_decisions := decisions.after(order):
        decided = datetime.fromtimestamp((decision_records.asserted_ms(later_decisions[0]) + 1) / 1_000, UTC)
        authored = max(decided, now)
        copy["authoredOn"] = authored.isoformat(timespec="milliseconds")
    if change := next((record for record in later_decisions if decisions.kind(record) == "change"), None):
        # A dosage for another strength says nothing about this product.
        steps = change.resource.get("dosage") if change.name == order.name else None
        if (dosage := renewals.undated_dosage({"dosageInstruction": steps})) != copy.pop(
            "dosageInstruction", None
        ):
            copy.pop("dispenseRequest", None)
        copy.update({"dosageInstruction": dosage} if dosage else {})
    kind = decisions.kind(decisions.superseding(order))
    return kind in ("stop", "pause") if kind else None


async def find_refill_request(context: Context, patient: bytes, thread_id: str) -> hooks.RefillRequest:
    """Return a patient's refill request. Raises RouteError unless the caller may read it."""
    for find in hooks.REFILL_REQUEST.providers():
        if (refill_request := await find(context, patient, thread_id)) is not None:
            return refill_request
    raise RouteError(NO_EARLIER_ORDER("this patient has no such refill request"), 404, field="message")
