"""Read the institution's own records, and decide whether one belongs to a referral."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final, NamedTuple

from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.referrals import Referral
from consilium.formats.fhir import orders
from consilium.formats.fhir.referrals import (
    DOCUMENT_TYPES,
    RESULT_TYPES,
    is_copy,
    kind_of,
    recipients_of,
    with_focus,
)
from consilium.gateway.shared.charts import listing
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.readers import reference_names

LATE_ORDER_MS: Final = 3 * DAY_MS
"""How long after its answer an order can reach the ledger, for example because a feed was stopped over a weekend."""
EARLIER_RECORDS_MAX: Final = 256
"""The most records that a search for the answers to one order decrypts. The newest come first."""
_ANSWER_TYPES: Final = ("Appointment", "Task", *DOCUMENT_TYPES, *RESULT_TYPES)


class Content(NamedTuple):
    """A decrypted record. `addresses` are the references by which its author's other records can name it."""

    record: bytes
    resource: Mapping[str, Any]
    addresses: tuple[str, ...]
    period: tuple[int | None, int | None] = (None, None)


def addresses_of(resource_type: str, record_id: bytes, *source_names: str) -> tuple[str, ...]:
    """Return a record's address in the chart, and its names in its source system, both absolute and relative."""
    names = (f"{resource_type}/{record_id.hex()}", *source_names, *map(reference_names.tail, source_names))
    return tuple(dict.fromkeys(name for name in names if name))


async def read_own(session: Session, record_id: bytes) -> Content | None:
    """Decrypt one of the institution's FHIR records, or return None if it is permanently unreadable.

    Raises Refused `rpc.*` or `vault.*`.
    """
    record = await read_own_record(session, record_id)
    if record is None or not record.resource:
        return None
    header = record.header
    own_name = f"{header.resource_type}/{header.resource_id}" if header.resource_id else ""
    addresses = addresses_of(header.resource_type, record_id, header.full_url, own_name)
    return Content(record_id, record.resource, addresses, (header.period_start_ms, header.period_end_ms))


async def versions_of(
    session: Session, patient: bytes, record_ids: Collection[bytes]
) -> list[list[RecordLine]]:
    """Return the versions of each of the patient's resources that has one of these records, oldest first.

    An id that is not in the patient's chart is ignored. Raises Refused `rpc.*`.
    """
    lines = await listing.lines_of(session.rpc, patient, record_ids)
    lines = await records_of(session.rpc, patient) if lines is None else lines
    lines_by_id, later_ids = {line.record: line for line in lines}, {line.later for line in lines}
    histories = [[line] for line in lines if line.record not in later_ids]
    for history in histories:
        while (later := lines_by_id.pop(history[-1].later or b"", None)) is not None:
            history.append(later)
    return [history for history in histories if any(line.record in record_ids for line in history)]


def belongs(content: Content, referral: Referral) -> bool:
    """Return whether an own record is named by the request or by a Task's output, or itself names the request."""
    is_sender = referral.role == "sender"
    kind = kind_of(content.resource, is_by_sender=is_sender, is_by_recipient=not is_sender)
    if kind in (None, "request"):
        return False
    requests = [version for version in referral.versions if version.kind == "request"]
    order_numbers = {number for request in requests for number in request.order_numbers}
    if content.resource["resourceType"] == "ServiceRequest":
        # An order that the recipient addresses to the sender, which may be itself, is a referral of its own.
        is_request = referral.peer in recipients_of(content.resource)
        return not is_request and is_copy(content.resource, referral.references, order_numbers)
    letters = (letter for request in requests for letter in request.letters)
    return (
        (kind == "letter" and is_named(content.addresses, letters))
        or (kind == "reply" and is_output(content, referral))
        or orders.names_order(with_focus(content.resource), referral.references, order_numbers)
    )


def is_output(content: Content, referral: Referral) -> bool:
    """Return whether one of the recipient's Tasks names a record as its output."""
    tasks = (version for version in referral.versions if version.kind == "task")
    return is_named(content.addresses, (output for task in tasks for output in task.letters))


async def earlier_records(
    session: Session,
    journal: IntakeJournal,
    patient: bytes,
    *,
    ordered_ms: int,
    references: Collection[str] = (),
    with_orders: bool = False,
    is_wanted: Callable[[Content], bool],
) -> list[bytes]:
    """Return own records that were written before the gateway knew of their order. Raises Refused `rpc.*`.

    It decrypts the records with these `references`, and those since shortly before the order that can be answers.
    `with_orders` counts ServiceRequests among them.
    """
    fingerprints = await journal.database.query(journal.recorded, patient)
    named_ids = (
        {
            fingerprint.record
            for fingerprint in fingerprints
            if is_named(addresses_of(fingerprint.kind, fingerprint.record, fingerprint.reference), references)
        }
        if references
        else set()
    )
    answer_types = (*_ANSWER_TYPES, "ServiceRequest") if with_orders else _ANSWER_TYPES
    # A converted result comes with a report, which names the order.
    other_ids = {
        fingerprint.record
        for fingerprint in fingerprints
        if fingerprint.kind not in answer_types or (fingerprint.kind == "Observation" and fingerprint.source)
    }
    lines = [
        line
        for line in await records_of(session.rpc, patient)
        if line.author == session.identity and line.visible
    ]
    recent_ids = [
        line.record
        for line in sorted(lines, key=lambda line: line.anchored_ms)
        if line.later is None
        and line.anchored_ms >= ordered_ms - LATE_ORDER_MS
        and line.record not in other_ids
    ]
    named_lines = (line.record for line in lines if line.record in named_ids)
    return [
        record_id
        for record_id in dict.fromkeys((*named_lines, *recent_ids[-EARLIER_RECORDS_MAX:]))
        if (content := await read_own(session, record_id)) is not None and is_wanted(content)
    ]


def is_named(addresses: Collection[str], references: Iterable[str]) -> bool:
    """Return whether any of the references names a record, in any version."""
    return any(reference.partition("/_history/")[0] in addresses for reference in references)
