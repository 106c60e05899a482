"""Stop the prescription of a chart entry, and carry cancellations that others have made into the chart."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Final

import msgspec

from consilium.appkit import (
    Context,
    ItemId,
    JobContext,
    JobItems,
    LazyStore,
    Report,
    Request,
    Response,
    filing,
)
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.formats.slip_files import SavedSlip
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes.ordering import Id
from consilium.applications.prescription.routes.shared import (
    exclusive,
    merged_slips_of,
    require_readable,
    saved_slips_of,
    store_of,
)
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint, with_current_state
from consilium.applications.prescription.workflows.slip_store import SCHEMA_MODULE, SlipStore
from consilium.applications.prescription.workflows.status_text import state_of

FOLLOWED_SLIPS_MAX: Final = 500
"""The number of saved slips that one round of `follow` examines."""


class Cancellation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A prescription in a chart. `order` is the value of its identifier `urn:consilium:prescription:order`."""

    patient: Id
    order: Annotated[str, msgspec.Meta(max_length=100)]


async def cancel(context: Context, request: Request) -> Response:
    """Stop a prescription that this institution issued, and update the chart. Repeating this changes nothing.

    The ledger lets the issuer cancel only while no pharmacy holds the prescription, so a held one is suspended. The
    chart shows it as stopped, as it does one that has been dispensed in full.
    """
    patient = bytes.fromhex(request.value.patient)
    slips = (saved_slip.slip() for saved_slip in await merged_slips_of(context, patient))
    slip = next((slip for slip in slips if chart_entries.order_id(slip) == request.value.order), None)
    if slip is None or not await context.visible([patient]):
        raise contract.UNKNOWN("this institution has no such prescription for the patient")
    await stop(context, slip, patient)
    return Response(patients=[patient])


async def stop(context: Context, slip: View, patient: bytes) -> SlipStatus:
    """Cancel or suspend one of the institution's prescriptions, update its chart entry, and return its status."""
    for account in (await context.person(patient)).other_merged:
        order_ids = {
            chart_entries.order_id(saved_slip.slip()) for saved_slip in await saved_slips_of(context, account)
        }
        if chart_entries.order_id(slip) in order_ids:
            patient = account  # The chart entry stays in the account for which it was written.
            context.desk.log_read([account])
    async with exclusive(context, slip):
        if (await require_readable(context.desk, await client.show(context.session, slip))).text is None:
            raise contract.DELETED()
        # Resuming a paused medicine must not release this prescription.
        restriction = restrictions.Restriction(
            patient, chart_entries.order_id(slip), "end", context.session.clock_ms
        )
        await store_of(context).run(partial(restrictions.request, restriction=restriction), write=True)
        return await end(context, slip, patient)


async def end(context: JobContext, slip: View, patient: bytes, *, is_by_patient: bool = False) -> SlipStatus:
    """Do the work of `stop`. The caller holds the slip's lock, and has checked the user's access."""
    status = await with_current_state(context.session, slip, partial(_prevent_dispensing, context))
    status = await client.show(context.session, status)
    if status.text is not None:
        entry = chart_entries.request(status, status.text, patient, await context.session.tip_ms())
        is_too_late = is_by_patient and status.state.state == "filled"
        if entry["status"] not in ("cancelled", "stopped") and not is_too_late:
            reason = "cancelled by the patient" if is_by_patient else "stopped by the prescriber"
            entry |= {"status": "stopped", "statusReason": {"text": reason}}
        await filing.update(context.database, "prescription", entry)
    await save(context, status)
    return status


async def save(context: JobContext, status: SlipStatus) -> None:
    """Save a prescription's state as `DispensingPoint.save` does."""
    await DispensingPoint(context.session, SlipStore(context.database), Report(as_json=True)).save(status)


async def _prevent_dispensing(context: JobContext, status: SlipStatus) -> SlipStatus:
    if status.state.state == "issued":
        return await client.cancel(context.session, status)
    if state_of(status, await context.session.tip_ms()) == "claimed":
        return await client.hold(context.session, status)
    return status


async def follow(context: JobContext) -> None:
    """Update the chart entries of prescriptions that a patient or a pharmacy has cancelled.

    Each round examines the next page of saved slips, and asks the ledger in one request which of them have changed.
    """
    last_key: bytes = context.state.get("last followed slip", b"")
    page = await LazyStore(context.database, SCHEMA_MODULE).run(
        lambda transaction: SlipTables(transaction).page_after(last_key, FOLLOWED_SLIPS_MAX)
    )
    context.state["last followed slip"] = page[-1][0] if len(page) == FOLLOWED_SLIPS_MAX else b""
    session = context.session
    open_slips = {
        key: saved_slip
        for key, _, saved_slip in page
        if (summary := saved_slip.seen)
        and summary.is_open
        and summary.clinic == session.identity.hex()
        and summary.until_ms > session.clock_ms
    }
    state_keys = [saved_slip.slip().place(saved_slip.number) for saved_slip in open_slips.values()]
    entries = await session.states(contract.SLIPS, state_keys) if state_keys else []
    changed_keys = {key for key, entry in zip(open_slips, entries, strict=True) if entry is None}

    async def examine(item: ItemId) -> None:
        if isinstance(item.key, bytes) and item.key in changed_keys:
            await _record_end(context, open_slips[item.key])

    # Unchanged slips are listed too, which clears the failure of one that a request has updated meanwhile.
    await JobItems(context, "prescription.cancellations").for_each(
        [ItemId(key, patient_ref=patient_ref) for key, patient_ref, _ in page],
        examine,
        lambda item: item,
        is_complete=not last_key and len(page) < FOLLOWED_SLIPS_MAX,
    )


async def _record_end(context: JobContext, saved_slip: SavedSlip) -> None:
    status = await client.look(context.session, saved_slip.slip())
    if status.state.state not in ("cancelled", "replaced", "filled"):
        return
    await save(context, await client.show(context.session, status))
