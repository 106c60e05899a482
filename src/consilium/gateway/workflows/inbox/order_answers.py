"""End the wait for an order when its answer is final, and tell its author if the performer cancels it.

For example, a final Gram stain ends the wait for a culture. If the culture's partial report arrives afterwards, the
wait resumes, so the sequence of the two does not matter. The functions here block.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from consilium.database import DatabaseTransaction, following, inbox
from consilium.database.following import Follower
from consilium.formats.fhir import display, orders
from consilium.formats.fhir.answers import (
    OUTCOME_OF_STATUS,
    OUTPUTS_MAX,
    Answer,
    outputs_of,
    status_of,
    title_of,
)
from consilium.formats.fhir.referrals import DOCUMENT_TYPES, RESULT_TYPES, with_focus
from consilium.formats.fhir.values import parts, text
from consilium.formats.file_types import without_markup
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.successors import successors
from consilium.gateway.workflows.inbox import notices
from consilium.gateway.workflows.inbox.reading import Reading
from consilium.ingest.matching.following_events import ANSWERED_ORDER_MS, OPEN_ORDER_MS

ANSWERS_MAX: Final = 1_000
REASON_CHARS_MAX: Final = 1_000
_REFUSING_TASK_STATUSES: Final = ("rejected", "failed", "cancelled")


def is_answer(reading: Reading, entry: Entry, order: Follower) -> bool:
    """Return whether a result or a letter answers an order. The sender's own letter about a referral does not."""
    results = reading.answering(entry)
    if any(f"{result.type}/{result.id}" in order.outputs for result in results):
        return True
    is_own_letter = entry.type in DOCUMENT_TYPES and entry.author == reading.institution
    return (not is_own_letter or _is_performed_by(entry.author, order)) and any(
        orders.belongs_to_order(result.resource, order.references, order.order_numbers) for result in results
    )


def settle(transaction: DatabaseTransaction, reading: Reading, now_ms: int) -> None:
    """Update each of the audience's orders with the records that were read."""
    for follower in reading.audience.followers:
        earlier = (
            None if follower.follows_chart else following.find(transaction, follower.patient, follower.name)
        )
        if earlier is None:
            continue
        for entry in reading.entries.values():
            if _is_performers_cancellation(entry, earlier):
                _report_cancellation(transaction, reading, entry, earlier, now_ms)
        order = _with_tasks(transaction, reading, earlier, now_ms)
        order = _with_answers(transaction, reading, order, now_ms)
        if order != earlier:
            following.start(transaction, _with_wait(transaction, earlier, order, now_ms))


def _is_performers_cancellation(entry: Entry, order: Follower) -> bool:
    """Return whether the performer has cancelled its own copy of an order, as an HL7 v2 order message does."""
    return (
        (entry.type, entry.resource.get("status")) == ("ServiceRequest", "revoked")
        and entry.author in order.performers
        and entry.record not in order.records
        and orders.names_order(entry.resource, order.references, order.order_numbers)
    )


def _with_tasks(transaction: DatabaseTransaction, reading: Reading, order: Follower, now_ms: int) -> Follower:
    """Add the outputs of the order's Tasks, and make the inbox read them."""
    for task in reading.entries.values():
        if task.type != "Task" or not orders.names_order(
            with_focus(task.resource), order.references, order.order_numbers
        ):
            continue
        # The referral itself reports a member's refusal.
        if status_of(task.resource) in _REFUSING_TASK_STATUSES and not order.performers:
            _report_cancellation(transaction, reading, task, order, now_ms)
        new_outputs = [output for output in outputs_of(task.resource) if output not in order.outputs]
        order = replace(order, outputs=(*order.outputs, *new_outputs)[-OUTPUTS_MAX:])
        for output in new_outputs:
            if len(record_id := orders.ledger_id_in(output)) == len(task.record):
                check = inbox.Check(reading.patient, f"output {record_id.hex()}", now_ms, record=record_id)
                inbox.queue_check(transaction, check)
    return order


def _with_answers(
    transaction: DatabaseTransaction, reading: Reading, order: Follower, now_ms: int
) -> Follower:
    """Replace the answers that have a newer version, drop the withdrawn ones, and add the new ones."""
    known_ids = [answer.record for answer in order.answers]
    successor_ids = successors(list(reading.lines.values()), [*known_ids, *reading.entries])
    answers = {
        answer.record: answer
        for answer in order.answers
        if answer.record not in successor_ids
        or not _is_obsolete(reading, answer, successor_ids[answer.record])
    }
    for record_id, entry in reading.entries.items():
        is_current = record_id not in successor_ids and not (entry.deleted or entry.is_patient_supplied)
        status = status_of(entry.resource)
        if not (is_current and status in OUTCOME_OF_STATUS and _can_answer(entry)):
            continue
        if is_answer(reading, entry, order):
            title = title_of(entry.resource)[: notices.TEXT_CHARS_MAX]
            answers[record_id] = Answer(record_id, entry.type, title, status)
            if OUTCOME_OF_STATUS[status] == "declined":
                _report_cancellation(transaction, reading, entry, order, now_ms)
    return replace(order, answers=tuple(answers.values())[-ANSWERS_MAX:])


def _can_answer(entry: Entry) -> bool:
    """Return False for the copy of a message, which names the same order as its results."""
    return entry.type in RESULT_TYPES or "letter" in notices.notices_of(entry, is_sensitive=False)


def _is_obsolete(reading: Reading, answer: Answer, successor_id: bytes | None) -> bool:
    """Return whether an outdated answer no longer counts. The patient's erasure does not reopen an order."""
    line = reading.lines[answer.record]
    if successor_id is None:
        return not (line.erased and line.later is None)
    return successor_id in reading.entries


def _with_wait(transaction: DatabaseTransaction, earlier: Follower, order: Follower, now_ms: int) -> Follower:
    """End or resume the wait of the item that returns an unanswered order to its author."""
    due_name = following.due_name(order.name)
    if order.is_answered:
        due_item = inbox.find(transaction, order.patient, due_name)
        inbox.close(transaction, order.patient, due_name, now_ms)
        due_ms = (due_item and due_item.due_ms) or order.due_ms
        return replace(order, until_ms=now_ms + ANSWERED_ORDER_MS, due_ms=due_ms)
    if not earlier.is_answered:
        return order
    due_ms = max(order.due_ms, now_ms)
    inbox.set_due(transaction, order.patient, due_name, due_ms)
    return replace(order, until_ms=due_ms + OPEN_ORDER_MS)


def _report_cancellation(
    transaction: DatabaseTransaction, reading: Reading, entry: Entry, order: Follower, now_ms: int
) -> None:
    """Add a cancelled test and its reason to the order's item. An item holds records of one category."""
    line, resource, audience = reading.lines[entry.record], entry.resource, reading.audience
    due_item = inbox.find(transaction, order.patient, following.due_name(order.name))
    order_part = due_item.parts[0] if due_item and entry.type == "Task" else None
    part = inbox.Part(
        (order_part.title if order_part else title_of(resource)[: notices.TEXT_CHARS_MAX]) or entry.type,
        entry.record,
        entry.type,
        _cancellation_reason(resource),
        line.anchored_ms,
        is_sensitive=line.compartment not in reading.general or bool(order_part and order.is_sensitive),
        title_record=order_part.record if order_part else b"",
    )
    item = inbox.Item(
        reading.patient,
        f"cancelled {order.name} {b''.join((line.compartment, *line.also)).hex()}",
        "cancelled",
        (part,),
        source=line.author,
        clinician=audience.clinician,
        team=audience.team,
        is_with_team=reading.reader != audience.clinician,
        is_responsible=True,
    )
    if (known := inbox.find(transaction, item.patient, item.name)) is None:
        inbox.add(transaction, item, now_ms)
    elif all((other.title, other.value) != (part.title, part.value) for other in known.parts):
        inbox.change(transaction, item.patient, item.name, (*known.parts, part)[-ANSWERS_MAX:], now_ms)


def _cancellation_reason(resource: Mapping[str, Any]) -> str:
    reasons = [
        *(text(resource.get(name)) for name in ("valueString", "conclusion")),
        *(
            display.concept_text(resource.get(name))
            for name in ("valueCodeableConcept", "dataAbsentReason", "statusReason")
        ),
        *(text(note.get("text")) for note in parts(resource.get("note"))),
    ]
    return display.join(map(without_markup, reasons))[:REASON_CHARS_MAX]


def _is_performed_by(institution: bytes, order: Follower) -> bool:
    """Return whether an institution has referred to itself, or has ordered a test without naming anybody else."""
    return institution in order.performers or (order.reason == "order" and not order.performers)
