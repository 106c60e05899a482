"""Suspend the prescriptions of a patient who has died, and release them if her death is reversed.

A death has its own row among the restrictions, so that its reversal lifts neither a pause nor a stop.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.appkit import ItemId, JobContext, JobItems, deaths
from consilium.applications.prescription import client
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.database.restrictions import Restriction
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes import cancellations
from consilium.applications.prescription.routes.shared import exclusive, is_open, store_of
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing_point import with_current_state
from consilium.applications.prescription.workflows.status_text import state_of

PAGE_SLIPS: Final = 500
_POSITION: Final = "last slip that was checked for a death"


async def run(context: JobContext) -> None:
    """Apply deaths and their reversals to the next page of the institution's valid prescriptions."""
    session, last_key = context.session, context.state.get(_POSITION, b"")
    page = await store_of(context).run(
        lambda transaction: SlipTables(transaction).page_with_accounts(last_key, PAGE_SLIPS)
    )
    context.state[_POSITION] = page[-1][0] if len(page) == PAGE_SLIPS else b""
    slips = {
        ItemId(key, account): (account, saved_slip, summary.state == "on_hold")
        for key, account, saved_slip in page
        if account and (summary := saved_slip.seen) and is_open(context, saved_slip)
    }
    accounts = {account for account, _, _ in slips.values()}
    stages = await deaths.stages(session, context.database, accounts) if accounts else {}

    async def apply(item: ItemId) -> None:
        account, saved_slip, is_on_hold = slips[item]
        if stages.get(account) == "deceased":
            if not is_on_hold:
                await cancellations.save(context, await _hold(context, saved_slip.slip(), account))
        elif is_on_hold:
            row = await store_of(context).run(partial(restrictions.find, order=_row_name(saved_slip.slip())))
            if row and row.has_paused:
                await cancellations.save(context, await _release(context, saved_slip.slip(), account))

    await JobItems(context, "prescription.deaths").for_each(
        slips, apply, lambda item: item, is_complete=not last_key and len(page) < PAGE_SLIPS
    )


async def take_over(context: JobContext, slip: View, patient: bytes) -> bool:
    """Make a death the reason for a hold whose other reasons have ended. Return False if the patient is alive."""
    if has_died := await deaths.has_died(context.session, context.database, [patient]):
        await _note(context, slip, patient, is_held=True)
    return has_died


async def _hold(context: JobContext, slip: View, patient: bytes) -> SlipStatus:
    """Suspend a prescription, unless it is already suspended or has ended."""

    async def hold_if_valid(status: SlipStatus) -> SlipStatus:
        now_ms = await context.session.tip_ms()
        if state_of(status, now_ms) not in ("issued", "claimed") or now_ms < status.state.from_ms:
            return status
        await _note(context, slip, patient, is_held=True)
        return await client.hold(context.session, status)

    async with exclusive(context, slip):
        return await with_current_state(context.session, slip, hold_if_valid)


async def _release(context: JobContext, slip: View, patient: bytes) -> SlipStatus:
    """Lift the hold that a death has caused, unless a prescriber or the order's status also holds the prescription."""
    order_id = chart_entries.order_id(slip)

    async def resume_if_held(status: SlipStatus) -> SlipStatus:
        return await client.resume(context.session, status) if status.state.stopped else status

    async with exclusive(context, slip):
        restriction = await store_of(context).run(partial(restrictions.find, order=order_id))
        if restriction is None or not restriction.is_blocking:
            status = await with_current_state(context.session, slip, resume_if_held)
        else:
            note = partial(restrictions.note_pause, order=order_id, has_paused=restriction.is_temporary)
            await store_of(context).run(note, write=True)
            status = await client.look(context.session, slip)
        await _note(context, slip, patient, is_held=False)
    return status


async def _note(context: JobContext, slip: View, patient: bytes, *, is_held: bool) -> None:
    row = Restriction(
        patient, _row_name(slip), "pause", context.session.clock_ms, is_pending=False, has_paused=is_held
    )
    await store_of(context).run(partial(restrictions.put, restriction=row), write=True)


def _row_name(slip: View) -> str:
    return f"death {chart_entries.order_id(slip)}"
