"""The prescriber's operations: draft a prescription, sign it, follow it as a Task, and cancel it.

The ledger decides whether a draft has been issued, because a gateway can crash before it updates the stored draft.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Sequence
from dataclasses import replace as replace_field
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from consilium.appkit import (
    Context,
    JobContext,
    Request,
    Response,
    RouteError,
    care,
    deaths,
    filing,
    hooks,
    sensitivity,
    terminology_of,
)
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus, order_marks
from consilium.applications.prescription.database import drafts
from consilium.applications.prescription.errors import NOT_SIGNED, TOO_MANY_DRAFTS, UNKNOWN_DRAFT
from consilium.applications.prescription.formats import display, orders
from consilium.applications.prescription.model import document, slip as slips
from consilium.applications.prescription.model.document import Limits, Prescription, Text
from consilium.applications.prescription.model.draft import Draft
from consilium.applications.prescription.routes import dose_changes, messages, order_details
from consilium.applications.prescription.routes.shared import (
    categories_of,
    exclusive,
    file_in_chart,
    find_account,
    require_may_cancel,
    store_of,
)
from consilium.applications.prescription.workflows import chart_entries, prescribing
from consilium.applications.prescription.workflows.dispensing_point import (
    DispensingPoint,
    portal_dispensing_point,
)
from consilium.applications.prescription.workflows.draft_versions import Relation, relation
from consilium.applications.prescription.workflows.strict_checks import require_prescribable
from consilium.client import IDENTITY_SYSTEM, require_not_erased, texts
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction
from consilium.formats import encode_document, strict
from consilium.ledger.api import Refused, codec

DRAFT_LIFETIME_MS: Final = 7 * DAY_MS
TOKEN_LIFETIME_MS: Final = DAY_MS
CLOCK_SKEW_MS: Final = 5 * 60_000
TOKEN_SYSTEM: Final = "urn:consilium:prescription:token"
_DRAFT_PARAMETERS: Final = {
    "request": "resource",
    "prescriber": "valueString",
    "chart": "valueBoolean",
    "country": "valueCode",
    "declined": "valueBoolean",
    "not-duplicate": "valueString",
    "message": "valueString",
}


class WaitingDraft(msgspec.Struct, frozen=True):
    """A draft that waits for the caller's signature. `text` is the unsigned prescription in base64."""

    id: str
    patient: str
    medication: str
    drafted_ms: int
    text: bytes


async def create(context: Context, request: Request) -> Response:
    """Store a draft for each MedicationRequest of a document, all or none. A repeated document gets the same drafts."""
    parameters = messages.Parameters(request, _DRAFT_PARAMETERS)
    prescriber_id, is_for_chart = (
        _prescriber(context, parameters.get("prescriber")),
        bool(parameters.get("chart")),
    )
    dispensing_point = await _prescribing_context(context, prescriber_id)
    session = context.session
    review = dispensing_point.slips.review(parameters.get("not-duplicate"))
    raw = encode_document(await order_details.completed(context, parameters, prescriber_id))
    tables, time_ms = await terminology_of(context.database), await session.tip_ms()

    def note_skipped(order: Any) -> None:
        strict.note(f"{order.prescription.request} is {order.status}, so it was not drafted.")

    # The gateway answers a repeated key itself, so a key that arrives here belongs to a new request.
    is_deliberate = "idempotency-key" in request.headers
    all_drafts, new_drafts = list[Draft](), list[Draft]()
    for order in await orders.parse_orders(
        session, raw, "", None, parameters.get("country"), note_skipped, tables
    ):
        limits = review.recorded_in(order.limits)
        task_id = _task_id(context, prescriber_id, order.prescription, limits, is_for_chart=is_for_chart)
        draft = await _load_draft(context, task_id)
        if draft is None or (draft.state == "cancelled" and is_deliberate):
            slip = slips.new()
            await order_marks.reserve(session, order.prescription, slip.signing.public, None, review, time_ms)
            patient = await _patient_account(context, order.prescription, is_for_chart)
            unsigned_text = prescribing.unsigned_text(
                slip,
                session,
                prescriber_id,
                time_ms,
                document.with_account(order.prescription, patient),
                limits,
            )
            require_prescribable(context.database, tables, unsigned_text.prescription)
            document.seal_text(
                slip.document_key, unsigned_text
            )  # Refuse a document that is too long to be issued.
            until_ms = min(time_ms + DRAFT_LIFETIME_MS, order.limits.until_ms)
            draft = Draft(
                id=task_id,
                code=slip.code,
                text=unsigned_text,
                patient=patient,
                is_for_chart=is_for_chart,
                message=parameters.get("message"),
                until_ms=until_ms,
            )
            new_drafts.append(draft)
        elif draft.state == "cancelled":
            strict.note(
                f"Task/{task_id} was cancelled or replaced. To draft it again, send a new Idempotency-Key."
            )
        all_drafts.append(draft)

    def save(transaction: DatabaseTransaction) -> list[Draft]:
        if (
            new_drafts
            and len(drafts.waiting_for(transaction, prescriber_id, time_ms)) + len(new_drafts)
            > drafts.WAITING_MAX
        ):
            raise TOO_MANY_DRAFTS(f"at most {drafts.WAITING_MAX} can wait for one prescriber")
        for new_draft in new_drafts:
            stored_draft = drafts.get(
                transaction, new_draft.id
            )  # A concurrent request may have stored the same draft.
            if stored_draft is None or stored_draft.state == "cancelled" or stored_draft.until_ms <= time_ms:
                drafts.put(
                    transaction,
                    replace(new_draft, siblings=tuple(sibling.text.key for sibling in all_drafts)),
                )
        return [
            drafts.get(transaction, requested_draft.id) or requested_draft for requested_draft in all_drafts
        ]

    saved_drafts = await store_of(context).run(save, write=True)
    await _replace_earlier_drafts(context, dispensing_point, prescriber_id, saved_drafts, time_ms)
    tasks = [
        await _task(context, saved_draft, await _issued_status(context, saved_draft))
        for saved_draft in saved_drafts
    ]
    return Response(messages.bundle(tasks), 201 if new_drafts else 200, patients=_patients(*saved_drafts))


async def sign(context: Context, request: Request) -> Response:
    """Issue a draft with the prescriber's signature, and return the patient's token."""
    signed_text = _signed_text(messages.Parameters(request, {"text": "valueBase64Binary"}).require("text"))
    slip = slips.read((await _require_draft(context, request)).code)
    async with exclusive(context, slip):
        draft = _with_chosen_chart(await _require_draft(context, request), signed_text)
        dispensing_point, time_ms = (
            await _prescribing_context(context, draft.text.doctor),
            await context.session.tip_ms(),
        )
        unsigned_text = replace(signed_text, doctor_key=draft.text.doctor_key, signature=draft.text.signature)
        is_timely = (
            draft.text.signed_ms
            <= signed_text.signed_ms
            <= max(time_ms, context.session.clock_ms) + CLOCK_SKEW_MS
        )
        if replace(unsigned_text, signed_ms=draft.text.signed_ms) != draft.text or not is_timely:
            raise RouteError(
                NOT_SIGNED("the signed text differs from the draft"), 422, field=messages.path_of("text")
            )
        await prescribing.require_own_key(context.session, signed_text)
        if draft.state == "cancelled":
            raise contract.CANCELLED("the draft was cancelled")
        slip_status = await dispensing_point.resume(slip) or await _issued_status(context, draft)
        is_ended = slip_status is not None and slip_status.state.state in ("cancelled", "replaced")
        issued_text = (slip_status and slip_status.text) or signed_text
        outdated = (
            [] if is_ended else await dose_changes.outdated_prescriptions(context, draft.patient, issued_text)
        )
        slip_status = slip_status or await prescribing.issue_signed(
            dispensing_point,
            slips.require_whole(slip),
            signed_text,
            draft.siblings,
            dose_changes.replaceable(outdated),
        )
        draft = await _record_issued(context, dispensing_point, draft, slip_status)
        if slip_status.state.state not in ("cancelled", "replaced"):
            await _answer_refill_request(context, draft)
    if draft.patient is not None:  # This needs the other slips' locks, which can be the one above.
        await dose_changes.stop_all(context, draft.patient, outdated)
        if not is_ended:
            await dose_changes.note_other_dosages(context, draft.patient, issued_text)
    token = (
        {"identifier": [{"system": TOKEN_SYSTEM, "value": slip.code}]} if isinstance(slip, slips.Slip) else {}
    )
    return Response(
        messages.with_notes(await _task(context, draft, slip_status) | token), patients=_patients(draft)
    )


async def status(context: Context, request: Request) -> Response:
    """Return the Task of a draft or of the prescription that it became, and update its entry in the chart."""
    messages.Parameters(request, {})
    draft = await _require_draft(context, request)
    if (slip_status := await _issued_status(context, draft)) is not None and slip_status.text is not None:
        await _file_if_agreed(context, draft, slip_status, await context.session.tip_ms())
    return Response(messages.with_notes(await _task(context, draft, slip_status)), patients=_patients(draft))


async def cancel(context: Context, request: Request) -> Response:
    """Cancel a draft or the prescription that it became. Repeating this changes nothing."""
    messages.Parameters(request, {})
    slip = slips.read((await _require_draft(context, request)).code)
    async with exclusive(context, slip):
        draft = await _require_draft(context, request)
        dispensing_point = DispensingPoint.at(context.desk)
        if (slip_status := await _cancel_if_unsigned(context, dispensing_point, draft)) is None:
            draft = replace(draft, state="cancelled")
        else:
            if slip_status.state.state != "cancelled":
                require_may_cancel(context, slip_status)
                slip_status = await client.cancel(context.session, slip_status)
            draft = await _record_issued(context, dispensing_point, draft, slip_status)
    return Response(messages.with_notes(await _task(context, draft, slip_status)), patients=_patients(draft))


async def waiting(context: Context, request: Request) -> Response:
    """List the drafts that wait for the caller's signature."""
    caller_id, time_ms = context.caller.person, await context.session.tip_ms()
    waiting_drafts = await store_of(context).run(
        lambda transaction: drafts.waiting_for(transaction, caller_id, time_ms)
    )
    waiting_drafts = await _readable(context, waiting_drafts)
    rows = [
        WaitingDraft(
            draft.id,
            display.patient_of(draft.text.prescription),
            display.product_of(draft.text.prescription),
            draft.text.signed_ms,
            _text_to_sign(draft, time_ms),
        )
        for draft in waiting_drafts
    ]
    return Response(rows, patients=_patients(*waiting_drafts))


async def sweep(context: JobContext) -> None:
    """Delete expired drafts, and the tokens of issued prescriptions."""
    now_ms = context.session.clock_ms
    await store_of(context).run(lambda transaction: drafts.sweep(transaction, now_ms), write=True)


async def update_chart(context: Context, dispensing_point: DispensingPoint, slip_status: SlipStatus) -> None:
    """File a prescription's current status, if this institution has filed it in the patient's chart."""
    if (prescription_text := slip_status.text) is None:
        return
    draft = await _load_draft(
        context,
        _task_id(
            context,
            prescription_text.doctor,
            prescription_text.prescription,
            prescription_text.limits,
            is_for_chart=True,
        ),
    )
    if draft is not None and draft.text.key == prescription_text.key:
        await _record_issued(context, dispensing_point, draft, slip_status)
    else:
        entries = chart_entries.orders(slip_status, await context.session.tip_ms())
        await filing.update(context.database, "prescription", *entries)


async def _answer_refill_request(context: Context, draft: Draft) -> None:
    """Answer the patient's message once. If that is refused, the prescription stands and the response has a note."""
    if draft.message is None:
        return
    try:
        for answer in hooks.ANSWER_REFILL.providers():
            await answer(context, draft.message, draft.id[:32])
    except Refused as refusal:
        if not refusal.code.startswith("messages."):
            raise
        strict.note(
            f"The prescription was issued, but the patient's message was not answered: {refusal.words}"
        )


def _with_chosen_chart(draft: Draft, signed_text: Text) -> Draft:
    """Link a draft to the chart that the prescriber chose while signing, unless it belongs to another account."""
    account = document.account_of(signed_text.prescription.patient)
    if document.account_of(draft.text.prescription.patient) or draft.patient not in (None, account):
        return draft
    prescription = document.with_account(draft.text.prescription, account)
    return replace(draft, patient=account, text=replace(draft.text, prescription=prescription))


def _task_id(
    context: Context, prescriber: bytes, prescription: Prescription, limits: Limits, *, is_for_chart: bool
) -> str:
    """Derive a draft's id from its content, so that a repeated request finds the same draft."""
    reason = order_marks.Review.from_limits(limits).reason or ""
    content = (prescriber, codec.encode(document.as_ordered(prescription)), reason, int(is_for_chart))
    return context.database.lookup("prescription.task", *content).hex()


async def _load_draft(context: Context, task_id: str) -> Draft | None:
    draft = await store_of(context).run(lambda transaction: drafts.get(transaction, task_id))
    is_expired = (
        draft is not None and draft.state != "issued" and draft.until_ms <= await context.session.tip_ms()
    )
    return None if is_expired else draft


async def _replace_earlier_drafts(
    context: Context,
    dispensing_point: DispensingPoint,
    prescriber: bytes,
    saved_drafts: list[Draft],
    time_ms: int,
) -> None:
    """Cancel the waiting drafts of earlier versions of these orders, so that the prescriber cannot sign them."""
    unsigned_drafts, saved_ids = (
        [saved_draft for saved_draft in saved_drafts if saved_draft.state == "draft"],
        {saved_draft.id for saved_draft in saved_drafts},
    )

    def compare(transaction: DatabaseTransaction) -> list[tuple[Draft, Relation]]:
        other_drafts = (
            waiting_draft
            for waiting_draft in drafts.waiting_for(transaction, prescriber, time_ms)
            if waiting_draft.id not in saved_ids
        )
        return [(other_draft, relation(other_draft, unsigned_drafts)) for other_draft in other_drafts]

    async def is_cancelled(draft: Draft) -> bool:
        async with exclusive(context, slips.read(draft.code)):
            return await _cancel_if_unsigned(context, dispensing_point, draft) is None

    for earlier_draft, draft_relation in await store_of(context).run(compare):
        if draft_relation is Relation.EARLIER_VERSION and await is_cancelled(earlier_draft):
            strict.note(
                f"Task/{earlier_draft.id} was an earlier draft of the same order, and has been cancelled."
            )
        elif draft_relation is not Relation.NONE:
            strict.note(f"Task/{earlier_draft.id} may be the same order. Cancel it if this one replaces it.")


async def _cancel_if_unsigned(
    context: Context, dispensing_point: DispensingPoint, draft: Draft
) -> SlipStatus | None:
    """Cancel a draft, or return its prescription if it has been issued. The caller holds the slip's lock."""
    slip_status = await dispensing_point.resume(slips.read(draft.code)) or await _issued_status(
        context, draft
    )
    if slip_status is None:
        cancelled_draft = replace(draft, state="cancelled")
        await store_of(context).run(lambda transaction: drafts.put(transaction, cancelled_draft), write=True)
    return slip_status


async def _require_draft(context: Context, request: Request) -> Draft:
    draft = await _load_draft(context, request.path["id"])
    if draft is None or not await _readable(context, [draft]):
        raise UNKNOWN_DRAFT(f"Task/{request.path['id']}")
    return draft


async def _readable(context: Context, stored_drafts: Sequence[Draft]) -> list[Draft]:
    """Return the drafts whose patient has not denied the caller the medication's category."""
    return await sensitivity.readable(
        context,
        stored_drafts,
        lambda draft: draft.patient,
        lambda draft: categories_of(draft.text.prescription),
    )


async def _prescribing_context(context: Context, prescriber: bytes) -> DispensingPoint:
    return await portal_dispensing_point(replace_field(context.desk, person=prescriber), "prescribe")


async def _issued_status(context: Context, draft: Draft) -> SlipStatus | None:
    """Return the prescription on the ledger, or None if the draft has not been issued."""
    try:
        return await client.show(context.session, slips.read(draft.code))
    except Refused as refusal:
        if refusal.code != contract.UNKNOWN.code or draft.state == "issued":
            raise
        return None


async def _record_issued(
    context: Context, dispensing_point: DispensingPoint, draft: Draft, slip_status: SlipStatus
) -> Draft:
    """Save an issued prescription's state and care relationship, and file it in the chart if the patient has agreed."""
    await dispensing_point.save(slip_status, account=draft.patient)
    time_ms = await context.session.tip_ms()
    if draft.state != "issued":
        draft = replace(draft, state="issued", until_ms=time_ms + TOKEN_LIFETIME_MS)

        def save(transaction: DatabaseTransaction) -> None:
            drafts.put(transaction, draft)
            if draft.patient is not None and slip_status.state.state not in ("cancelled", "replaced"):
                creators = tuple(sorted({draft.text.doctor, context.caller.person}))
                order = care.Care("order", time_ms, creators=creators)
                care.note(transaction, draft.patient, chart_entries.resource_id(slip_status), order, time_ms)

        await store_of(context).run(save, write=True)
    await _file_if_agreed(context, draft, slip_status, time_ms)
    return draft


async def _file_if_agreed(context: Context, draft: Draft, slip_status: SlipStatus, time_ms: int) -> None:
    if draft.is_for_chart and draft.patient is not None:
        await file_in_chart(context, [chart_entries.request(slip_status, draft.text, draft.patient, time_ms)])


async def _task(context: Context, draft: Draft, slip_status: SlipStatus | None) -> dict[str, Any]:
    time_ms = await context.session.tip_ms()
    if slip_status is not None:
        return messages.task(slip_status, time_ms) | {"id": draft.id}
    task = {"resourceType": "Task", "id": draft.id, "status": draft.state, "intent": "order"}
    owner = {"identifier": {"system": IDENTITY_SYSTEM, "value": draft.text.doctor.hex()}}
    # On an idle chain, the newest block can be older than a stop that this prescription follows.
    time_ms = max(time_ms, context.session.clock_ms)
    text_input = {
        "type": {"text": "text"},
        "valueBase64Binary": base64.b64encode(_text_to_sign(draft, time_ms)).decode(),
    }
    signing_elements = {"owner": owner, "input": [text_input]} if draft.state == "draft" else {}
    return {**task, **messages.description_elements(draft.text.prescription), **signing_elements}


def _text_to_sign(draft: Draft, time_ms: int) -> bytes:
    return codec.encode(replace(draft.text, signed_ms=max(time_ms, draft.text.signed_ms)))


def _signed_text(base64_text: str) -> Text:
    try:
        return codec.decode(base64.b64decode(base64_text, validate=True), Text, texts.OPEN_BYTES_MAX)
    except binascii.Error, ValueError, Refused:
        raise messages.invalid("text", "is not a signed prescription in base64") from None


def _prescriber(context: Context, reference: str | None) -> bytes:
    if reference is None:
        return context.caller.person
    try:
        if len(practitioner_id := bytes.fromhex(reference.removeprefix("Practitioner/"))) == len(
            context.caller.person
        ):
            return practitioner_id
    except ValueError:
        pass
    raise messages.invalid("prescriber", "is not a practitioner's id on the ledger")


async def _patient_account(context: Context, prescription: Prescription, is_for_chart: bool) -> bytes | None:
    account = await find_account(context, prescription.patient, are_own_ids=True)
    if account is not None:
        await require_not_erased(context.session, account)
        if await deaths.has_died(context.session, context.database, [account]):
            raise messages.invalid("request", "is for a patient who is recorded as deceased", 422)
    elif is_for_chart:
        raise messages.invalid(
            "chart", "needs a subject that identifies one of this institution's patients", 422
        )
    return account


def _patients(*stored_drafts: Draft) -> list[bytes]:
    return [draft.patient for draft in stored_drafts if draft.patient is not None]
