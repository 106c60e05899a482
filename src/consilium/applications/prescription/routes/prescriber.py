"""The prescriber's operations: draft a prescription, sign it, follow it as a Task, and cancel it.

The ledger decides whether a draft has been issued, because a gateway can crash before it updates the stored draft.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Mapping
from dataclasses import replace as replace_field
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, JobContext, LazyStore, Request, Response, RouteError, terminology_of
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus, order_marks
from consilium.applications.prescription.database import drafts
from consilium.applications.prescription.errors import NOT_SIGNED, TOO_MANY_DRAFTS, UNKNOWN_DRAFT
from consilium.applications.prescription.formats import display, orders
from consilium.applications.prescription.model import document, slip as slips
from consilium.applications.prescription.model.document import Limits, Prescription, Text
from consilium.applications.prescription.model.draft import Draft
from consilium.applications.prescription.routes import messages
from consilium.applications.prescription.routes.shared import exclusive, file_in_chart, find_account
from consilium.applications.prescription.workflows import chart_entries, prescribing
from consilium.applications.prescription.workflows.dispensing_point import (
    DispensingPoint,
    portal_dispensing_point,
)
from consilium.applications.prescription.workflows.draft_versions import Relation, relation
from consilium.applications.prescription.workflows.slip_store import SCHEMA_MODULE
from consilium.client import IDENTITY_SYSTEM, require_not_erased, texts
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction
from consilium.formats import encode_document, strict
from consilium.ledger.api import Refused, codec

DRAFT_KEPT_MS: Final = 7 * DAY_MS
TOKEN_KEPT_MS: Final = DAY_MS
CLOCK_SKEW_MS: Final = 5 * 60_000
TOKEN_SYSTEM: Final = "urn:consilium:prescription:token"
_DRAFT_PARAMETERS: Final = {
    "request": "resource",
    "prescriber": "valueString",
    "chart": "valueBoolean",
    "country": "valueCode",
    "not-duplicate": "valueString",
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
    given = messages.Parameters(request, _DRAFT_PARAMETERS)
    prescriber, is_for_chart = _prescriber(context, given.get("prescriber")), bool(given.get("chart"))
    here = await _practice(context, prescriber)
    session = context.session
    review = order_marks.Review(given.get("not-duplicate"), saved_slips=here.slips.undispensed_for)
    raw = encode_document(await _with_patient(context, given.require("request"), is_for_chart))
    tables, time_ms = await terminology_of(context.database), await session.tip_ms()

    def skipped(order: Any) -> None:
        strict.note(f"{order.prescription.request} is {order.status}, so it was not drafted.")

    # The gateway answers a repeated key itself, so a key that arrives here belongs to a new request.
    is_deliberate = "idempotency-key" in request.headers
    found, new = list[Draft](), list[Draft]()
    for order in await orders.ordered(session, raw, "", None, given.get("country"), skipped, tables):
        limits = review.recorded_in(order.limits)
        identifier = _task_id(context, prescriber, order.prescription, limits, is_for_chart=is_for_chart)
        known = await _load(context, identifier)
        if known is None or (known.state == "cancelled" and is_deliberate):
            slip = slips.new()
            await order_marks.reserve(session, order.prescription, slip.signing.public, None, review, time_ms)
            text = prescribing.unsigned(slip, session, prescriber, time_ms, order.prescription, limits)
            document.seal_text(slip.document_key, text)  # Refuse a document that is too long to be issued.
            patient = await _patient(context, text, is_for_chart)
            until_ms = min(time_ms + DRAFT_KEPT_MS, order.limits.until_ms)
            known = Draft(
                id=identifier,
                code=slip.code,
                text=text,
                patient=patient,
                is_for_chart=is_for_chart,
                until_ms=until_ms,
            )
            new.append(known)
        elif known.state == "cancelled":
            strict.note(
                f"Task/{identifier} was cancelled or replaced. To draft it again, send a new Idempotency-Key."
            )
        found.append(known)

    def save(transaction: DatabaseTransaction) -> list[Draft]:
        if new and len(drafts.waiting_for(transaction, prescriber, time_ms)) + len(new) > drafts.WAITING_MAX:
            raise TOO_MANY_DRAFTS(f"at most {drafts.WAITING_MAX} can wait for one prescriber")
        for one in new:
            other = drafts.get(transaction, one.id)  # A concurrent request may have stored the same draft.
            if other is None or other.state == "cancelled" or other.until_ms <= time_ms:
                drafts.put(transaction, replace(one, siblings=tuple(each.text.key for each in found)))
        return [drafts.get(transaction, one.id) or one for one in found]

    saved = await _store(context).run(save, write=True)
    await _replace_earlier_drafts(context, here, prescriber, saved, time_ms)
    tasks = [await _task(context, one, await _issued(context, one)) for one in saved]
    return Response(messages.bundle(tasks), 201 if new else 200, patients=_patients(*saved))


async def sign(context: Context, request: Request) -> Response:
    """Issue a draft with the prescriber's signature, and return the patient's token."""
    signed = _signed_text(messages.Parameters(request, {"text": "valueBase64Binary"}).require("text"))
    slip = slips.read((await _require(context, request)).code)
    async with exclusive(context, slip):
        draft = await _require(context, request)
        here, time_ms = await _practice(context, draft.text.doctor), await context.session.tip_ms()
        bare = replace(signed, doctor_key=draft.text.doctor_key, signature=draft.text.signature)
        is_timely = (
            draft.text.signed_ms <= signed.signed_ms <= max(time_ms, context.session.clock_ms) + CLOCK_SKEW_MS
        )
        if replace(bare, signed_ms=draft.text.signed_ms) != draft.text or not is_timely:
            raise RouteError(
                NOT_SIGNED("the signed text differs from the draft"), 422, field=messages.path_of("text")
            )
        await prescribing.require_own_key(context.session, signed)
        if draft.state == "cancelled":
            raise contract.CANCELLED("the draft was cancelled")
        found = await here.resume(slip) or await _issued(context, draft)
        found = found or await prescribing.issue_signed(
            here, slips.require_whole(slip), signed, draft.siblings
        )
        draft = await _record(context, here, draft, found)
    token = (
        {"identifier": [{"system": TOKEN_SYSTEM, "value": slip.code}]} if isinstance(slip, slips.Slip) else {}
    )
    return Response(
        messages.with_notes(await _task(context, draft, found) | token), patients=_patients(draft)
    )


async def status(context: Context, request: Request) -> Response:
    """Return the Task of a draft or of the prescription that it became, and update its entry in the chart."""
    draft = await _require(context, request)
    if (found := await _issued(context, draft)) is not None and found.text is not None:
        await _file(context, draft, found, await context.session.tip_ms())
    return Response(messages.with_notes(await _task(context, draft, found)), patients=_patients(draft))


async def cancel(context: Context, request: Request) -> Response:
    """Cancel a draft or the prescription that it became. Repeating this changes nothing."""
    messages.Parameters(request, {})
    slip = slips.read((await _require(context, request)).code)
    async with exclusive(context, slip):
        draft = await _require(context, request)
        here = DispensingPoint.at(context.desk)
        if (found := await _cancel_if_unsigned(context, here, draft)) is None:
            draft = replace(draft, state="cancelled")
        else:
            if found.state.state != "cancelled":
                found = await client.cancel(context.session, found)
            draft = await _record(context, here, draft, found)
    return Response(messages.with_notes(await _task(context, draft, found)), patients=_patients(draft))


async def waiting(context: Context, request: Request) -> Response:
    """List the drafts that wait for the caller's signature."""
    person, time_ms = context.caller.person, await context.session.tip_ms()
    found = await _store(context).run(lambda transaction: drafts.waiting_for(transaction, person, time_ms))
    visible = await context.visible(_patients(*found))
    rows = [
        WaitingDraft(
            one.id,
            display.patient_of(one.text.prescription),
            display.product_of(one.text.prescription),
            one.text.signed_ms,
            _to_sign(one, time_ms),
        )
        for one in found
        if one.patient is None or one.patient in visible
    ]
    return Response(rows, patients=list(visible))


async def sweep(context: JobContext) -> None:
    """Delete expired drafts, and the tokens of issued prescriptions."""
    now_ms = context.session.clock_ms
    await _store(context).run(lambda transaction: drafts.sweep(transaction, now_ms), write=True)


async def update_chart(context: Context, here: DispensingPoint, found: SlipStatus) -> None:
    """File a prescription's current status, if this institution drafted it for the patient's chart."""
    if (text := found.text) is None:
        return
    draft = await _load(
        context, _task_id(context, text.doctor, text.prescription, text.limits, is_for_chart=True)
    )
    if draft is not None and draft.text.key == text.key:
        await _record(context, here, draft, found)


def _task_id(
    context: Context, prescriber: bytes, prescription: Prescription, limits: Limits, *, is_for_chart: bool
) -> str:
    """Derive a draft's id from its content, so that a repeated request finds the same draft."""
    reason = order_marks.Review.signed_in(limits).reason or ""
    content = (prescriber, codec.encode(prescription), reason, int(is_for_chart))
    return context.database.lookup("prescription.task", *content).hex()


def _store(context: JobContext) -> LazyStore:
    store: LazyStore = context.state.setdefault("drafts", LazyStore(context.database, SCHEMA_MODULE))
    return store


async def _load(context: Context, identifier: str) -> Draft | None:
    draft = await _store(context).run(lambda transaction: drafts.get(transaction, identifier))
    is_expired = (
        draft is not None and draft.state != "issued" and draft.until_ms <= await context.session.tip_ms()
    )
    return None if is_expired else draft


async def _replace_earlier_drafts(
    context: Context, here: DispensingPoint, prescriber: bytes, saved: list[Draft], time_ms: int
) -> None:
    """Cancel the waiting drafts of earlier versions of these orders, so that the prescriber cannot sign them."""
    current, ids = [one for one in saved if one.state == "draft"], {one.id for one in saved}

    def compare(transaction: DatabaseTransaction) -> list[tuple[Draft, Relation]]:
        others = (one for one in drafts.waiting_for(transaction, prescriber, time_ms) if one.id not in ids)
        return [(other, relation(other, current)) for other in others]

    async def is_cancelled(draft: Draft) -> bool:
        async with exclusive(context, slips.read(draft.code)):
            return await _cancel_if_unsigned(context, here, draft) is None

    for other, related in await _store(context).run(compare):
        if related is Relation.EARLIER_VERSION and await is_cancelled(other):
            strict.note(f"Task/{other.id} was an earlier draft of the same order, and has been cancelled.")
        elif related is not Relation.NONE:
            strict.note(f"Task/{other.id} may be the same order. Cancel it if this one replaces it.")


async def _cancel_if_unsigned(context: Context, here: DispensingPoint, draft: Draft) -> SlipStatus | None:
    """Cancel a draft, or return its prescription if it has been issued. The caller holds the slip's lock."""
    found = await here.resume(slips.read(draft.code)) or await _issued(context, draft)
    if found is None:
        cancelled = replace(draft, state="cancelled")
        await _store(context).run(lambda transaction: drafts.put(transaction, cancelled), write=True)
    return found


async def _require(context: Context, request: Request) -> Draft:
    if (draft := await _load(context, request.path["id"])) is None:
        raise UNKNOWN_DRAFT(f"Task/{request.path['id']}")
    return draft


async def _practice(context: Context, prescriber: bytes) -> DispensingPoint:
    return await portal_dispensing_point(replace_field(context.desk, person=prescriber), "prescribe")


async def _issued(context: Context, draft: Draft) -> SlipStatus | None:
    """Return the prescription on the ledger, or None if the draft has not been issued."""
    try:
        return await client.show(context.session, slips.read(draft.code))
    except Refused as refusal:
        if refusal.code != contract.UNKNOWN.code or draft.state == "issued":
            raise
        return None


async def _record(context: Context, here: DispensingPoint, draft: Draft, found: SlipStatus) -> Draft:
    """Save an issued prescription's state, and file it in the chart if the patient has agreed."""
    await here.save(found)
    time_ms = await context.session.tip_ms()
    if draft.state != "issued":
        draft = replace(draft, state="issued", until_ms=time_ms + TOKEN_KEPT_MS)
        await _store(context).run(lambda transaction: drafts.put(transaction, draft), write=True)
    await _file(context, draft, found, time_ms)
    return draft


async def _file(context: Context, draft: Draft, found: SlipStatus, time_ms: int) -> None:
    if draft.is_for_chart and draft.patient is not None:
        await file_in_chart(context, [chart_entries.request(found, draft.text, draft.patient, time_ms)])


async def _task(context: Context, draft: Draft, found: SlipStatus | None) -> dict[str, Any]:
    time_ms = await context.session.tip_ms()
    if found is not None:
        return messages.task(found, time_ms) | {"id": draft.id}
    task = {"resourceType": "Task", "id": draft.id, "status": draft.state, "intent": "order"}
    owner = {"identifier": {"system": IDENTITY_SYSTEM, "value": draft.text.doctor.hex()}}
    text = {
        "type": {"text": "text"},
        "valueBase64Binary": base64.b64encode(_to_sign(draft, time_ms)).decode(),
    }
    to_do = {"owner": owner, "input": [text]} if draft.state == "draft" else {}
    return {**task, **messages.described(draft.text.prescription), **to_do}


def _to_sign(draft: Draft, time_ms: int) -> bytes:
    return codec.encode(replace(draft.text, signed_ms=max(time_ms, draft.text.signed_ms)))


def _signed_text(encoded: str) -> Text:
    try:
        return codec.decode(base64.b64decode(encoded, validate=True), Text, texts.OPEN_BYTES_MAX)
    except (binascii.Error, ValueError, Refused):
        raise messages.invalid("text", "is not a signed prescription in base64") from None


def _prescriber(context: Context, given: str | None) -> bytes:
    if given is None:
        return context.caller.person
    try:
        if len(found := bytes.fromhex(given.removeprefix("Practitioner/"))) == len(context.caller.person):
            return found
    except ValueError:
        pass
    raise messages.invalid("prescriber", "is not a practitioner's id on the ledger")


async def _with_patient(
    context: Context, resource: Mapping[str, Any], is_for_chart: bool
) -> Mapping[str, Any]:
    """Complete a single request whose subject refers to a chart, because the pharmacy cannot resolve that reference.

    It gets the patient's name, and their account only if they have agreed to chart entries.
    """
    subject = resource.get("subject")
    if resource.get("resourceType") != "MedicationRequest" or not isinstance(subject, dict):
        return resource
    if (account := await context.account(subject)) is None:
        return resource
    added: dict[str, Any] = {}
    if "display" not in subject and (name := (await context.names([account])).get(account)):
        added["display"] = name
    if is_for_chart:
        added["identifier"] = {"system": IDENTITY_SYSTEM, "value": account.hex()}
    return {**resource, "subject": added | subject}


async def _patient(context: Context, text: Text, is_for_chart: bool) -> bytes | None:
    account = await find_account(context, text.prescription.patient, are_own_ids=True)
    if account is not None:
        await require_not_erased(context.session, account)
    elif is_for_chart:
        raise messages.invalid(
            "chart", "needs a subject that identifies one of this institution's patients", 422
        )
    return account


def _patients(*found: Draft) -> list[bytes]:
    return [one.patient for one in found if one.patient is not None]
