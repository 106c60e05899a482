"""Apply decisions about medicines to this institution's prescriptions, whichever institution made them.

A decision and its restrictions are stored in one transaction, and a job applies what a crash or an outage has left.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from consilium.appkit import ItemId, JobContext, JobItems, filing, members
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.database.restrictions import Action, Restriction
from consilium.applications.prescription.formats.slip_files import SavedSlip
from consilium.applications.prescription.routes import cancellations, confirmations, death_holds
from consilium.applications.prescription.routes.shared import exclusive, is_open, saved_slips_of, store_of
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing_point import with_current_state
from consilium.applications.prescription.workflows.status_text import state_of
from consilium.database import DatabaseTransaction
from consilium.formats import decision_records, terminology, values
from consilium.ledger.api import Refused

BATCH_ITEMS: Final = 100
RETRY_MS: Final = 10_000
TITLE_CHARS_MAX: Final = 200
NOTICE_EFFECTS: Final[dict[str, tuple[members.Kind, Action]]] = {
    "prescription.stop": ("medication-stop", "suspend"),
    "prescription.change": ("medication-change", "suspend"),
    "prescription.pause": ("medication-pause", "pause"),
    "prescription.resume": ("medication-resume", "resume"),
}
"""Maps the kind of another member's notice to the kind of its inbox item, and to what happens to the prescription."""


async def open_slips(context: JobContext, patient: bytes) -> dict[str, SavedSlip]:
    """Return the patient's prescriptions that this institution issued and last saw valid, by their order ids."""
    return {
        chart_entries.order_id(saved_slip.slip()): saved_slip
        for saved_slip in await saved_slips_of(context, patient)
        if is_open(context, saved_slip)
    }


def is_for(saved_slip: SavedSlip, names: Collection[str], codes: Collection[str] = ()) -> bool:
    """Return whether a prescription has one of the codes, or the substance and form of one of the names."""
    summary = saved_slip.seen
    if summary and not set(codes).isdisjoint(summary.products):
        return True
    own_names = [summary.product or summary.medicine] if summary else []
    own_keys = set(map(decision_records.substance_key, own_names)) - {""}
    return not own_keys.isdisjoint(map(decision_records.substance_key, names))


def has_work(transaction: DatabaseTransaction, now_ms: int) -> bool:
    """Return whether a notice or a restriction waits for `run`."""
    return bool(
        members.received(transaction, tuple(NOTICE_EFFECTS), 1) or restrictions.due(transaction, now_ms, 1)
    )


async def run(context: JobContext) -> None:
    """Take other members' notices, and apply the pending restrictions."""
    store, job_items = store_of(context), JobItems(context, "prescription.decisions")

    async def apply(restriction: Restriction) -> None:
        await _apply(context, restriction)
        await store.run(
            partial(restrictions.note_attempt, restriction=restriction, retry_ms=None), write=True
        )

    outage: Refused | None = None
    try:
        limit = await job_items.part("notices").page_size(BATCH_ITEMS)
        notices = await store.run(partial(members.received, kinds=tuple(NOTICE_EFFECTS), limit=limit))
        await job_items.part("notices").for_each(
            notices,
            partial(_take_notice, context),
            _notice_id,
            is_complete=len(notices) < limit,
            delay_s_max=RETRY_MS / 1_000,
        )
    except Refused as refusal:  # A notice may need a custodian that is down, but a restriction does not.
        outage = refusal
    limit = await job_items.page_size(BATCH_ITEMS)
    due = await store.run(partial(restrictions.due, now_ms=context.session.clock_ms, limit=limit))
    await job_items.for_each(
        due, apply, _restriction_id, is_complete=len(due) < limit, delay_s_max=RETRY_MS / 1_000
    )
    await confirmations.delete_old(context)
    if outage is not None:
        raise outage


def _notice_id(notice: members.Notice) -> ItemId:
    return ItemId(b"".join((notice.member, notice.subject, notice.kind.encode())), notice.patient)


def _restriction_id(restriction: Restriction) -> ItemId:
    """Identify a restriction by its decision, so that a new decision does not wait for a failed one."""
    changed_ms = max((restriction.decided_ms, *restriction.order_holds_ms.values()))
    return ItemId(f"{restriction.order} {restriction.action} {changed_ms}", restriction.patient)


async def apply_all(
    context: JobContext, requested: Sequence[Restriction]
) -> tuple[list[SlipStatus], list[Refused]]:
    """Apply stored restrictions. Return the prescriptions, and the errors of those that will be tried again."""
    statuses, refusals = [], []
    for restriction in requested:
        retry_ms = None
        try:
            if status := await _apply(context, restriction):
                statuses.append(status)
        except Refused as refusal:
            refusals.append(refusal)
            retry_ms = context.session.clock_ms + RETRY_MS
        note = partial(restrictions.note_attempt, restriction=restriction, retry_ms=retry_ms)
        await store_of(context).run(note, write=True)
    return statuses, refusals


async def _apply(context: JobContext, requested: Restriction) -> SlipStatus | None:
    if (saved_slip := (await open_slips(context, requested.patient)).get(requested.order)) is None:
        return None
    session, slip = context.session, saved_slip.slip()
    async with exclusive(context, slip):
        restriction = (
            await store_of(context).run(partial(restrictions.find, order=requested.order)) or requested
        )
        if restriction.action == "end":
            return await cancellations.end(
                context, slip, restriction.patient, is_by_patient=restriction.is_by_patient
            )
        status = await with_current_state(session, slip, partial(_hold_or_release, context, restriction))
        status = await client.show(session, status)
        if status.text is not None:
            entry = chart_entries.request(status, status.text, restriction.patient, await session.tip_ms())
            await filing.update(context.database, "prescription", entry)
        await cancellations.save(context, status)
    return status


async def _hold_or_release(context: JobContext, restriction: Restriction, status: SlipStatus) -> SlipStatus:
    async def note_pause(has_paused: bool) -> None:
        note = partial(restrictions.note_pause, order=restriction.order, has_paused=has_paused)
        await store_of(context).run(note, write=True)

    state = state_of(status, await context.session.tip_ms())
    if restriction.is_blocking and state in ("issued", "claimed"):
        await note_pause(restriction.is_temporary)
        return await client.hold(context.session, status)
    if not restriction.is_blocking and restriction.has_paused:
        if state == "on_hold" and not await death_holds.take_over(context, status.slip, restriction.patient):
            status = await client.resume(context.session, status)
        await note_pause(False)
    return status


async def _take_notice(context: JobContext, notice: members.Notice) -> None:
    """Tell the prescriber of another member's decision about an own record, and restrict its prescriptions."""
    session, (kind, action) = context.session, NOTICE_EFFECTS[notice.kind]
    tip_ms = await session.tip_ms()
    origin = (await members.origins_of(session, [notice.subject])).get(notice.subject)
    if origin is None:
        notice.require_blocks(tip_ms)
    if origin is None or (origin.author, origin.patient) != (session.identity, notice.patient):
        await store_of(context).run(partial(members.finish, notice=notice), write=True)
        return
    order = await members.read_own(session, notice.subject)
    slips = await _affected_slips(context, notice)
    summary = next((saved_slip.seen for saved_slip in slips.values()), None)
    names = (
        *terminology.Concept.of(order.get("medicationCodeableConcept")).names,
        *(values.text(link.get("display")) for link in values.parts(order.get("medicationReference"))),
    )
    part = members.Part(
        next(filter(None, names), "Medication")[:TITLE_CHARS_MAX],
        notice.subject,
        values.text(order.get("resourceType")) or "MedicationRequest",
        time_ms=min(notice.event_ms, session.clock_ms),
        is_sensitive=bool(origin.sensitive_compartments),
    )
    item = members.Item(
        notice.patient,
        f"{kind} of {notice.subject.hex()} at {notice.event_ms}",
        kind,
        (part,),
        source=notice.member,
        clinician=bytes.fromhex(summary.doctor or "") if summary else b"",
        is_with_team=True,
        is_responsible=True,
    )

    requested = [Restriction(account, order_id, action, part.time_ms) for account, order_id in slips]

    def store(transaction: DatabaseTransaction) -> bool:
        if is_finished := members.finish(transaction, notice):
            members.add_to_inbox(transaction, item, session.clock_ms)
            for restriction in requested:
                restrictions.request(transaction, restriction)
        return is_finished

    if await store_of(context).run(store, write=True) and action != "resume" and notice.records:
        _, refusals = await apply_all(context, requested)
        if not refusals and await are_blocked(context, notice.patient, _named_ids(notice)):
            await confirmations.send(context, notice)


async def are_blocked(context: JobContext, patient: bytes, order_ids: Collection[str]) -> bool:
    """Return whether the ledger lets no pharmacy dispense these prescriptions. A lost slip may still be valid."""
    slips = {
        order_id: saved_slip.slip()
        for account in (await context.person(patient)).accounts
        for saved_slip in await saved_slips_of(context, account)
        if (order_id := chart_entries.order_id(saved_slip.slip())) in order_ids
    }
    for slip in slips.values():
        try:
            status = await client.look(context.session, slip)
        except Refused as refusal:
            if refusal.code != contract.UNKNOWN.code:  # The ledger forgets expired prescriptions.
                return False
        else:
            if state_of(status, context.session.clock_ms) in ("issued", "claimed"):
                return False
    return len(slips) == len(order_ids)


def _named_ids(notice: members.Notice) -> set[str]:
    return {f"{chart_entries.ID_PREFIX}{order_id.hex()}" for order_id in notice.records}


async def _affected_slips(context: JobContext, notice: members.Notice) -> dict[tuple[bytes, str], SavedSlip]:
    """Return the prescriptions that a notice names, and the earlier ones for that medicine that its sender cannot see.

    Only a reader of a prescription's chart entry knows its order id, so no other member can suspend it. The
    result covers all of the person's accounts, and its keys are an account and an order id.
    """
    named_ids = _named_ids(notice)
    accounts = (await context.person(notice.patient)).accounts
    names = [
        saved_slip.seen.product or saved_slip.seen.medicine
        for account in accounts
        for saved_slip in await saved_slips_of(context, account)
        if saved_slip.seen and chart_entries.order_id(saved_slip.slip()) in named_ids
    ]
    return {
        (account, order_id): saved_slip
        for account in accounts
        for order_id, saved_slip in (await open_slips(context, account)).items()
        if order_id in named_ids
        # After a change, another prescription may have the very dosage that the prescriber chose.
        or (
            notice.kind != "prescription.change"
            and is_for(saved_slip, names)
            and await _was_signed_by(context, saved_slip, notice.event_ms)
        )
    }


async def _was_signed_by(context: JobContext, saved_slip: SavedSlip, time_ms: int) -> bool:
    try:
        text = (await client.show(context.session, saved_slip.slip())).text
    except Refused as refusal:
        if not refusal.code.startswith("prescription."):
            raise
        return refusal.code != contract.UNKNOWN.code
    return text is None or text.signed_ms <= time_ms
