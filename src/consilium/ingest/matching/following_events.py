"""Derive following, and the loops that must close, from the institution's own records. `care_events` calls it.

For example, Dr. Lee orders a potassium test. He then follows that order, and it comes back to him if no result arrives.
A name in another institution's records never arrives here, so it makes nobody a follower.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from consilium.client.session import Session
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.config.result_rules import result_rules_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people.identity import IDENTITIES
from consilium.database import Database, DatabaseTransaction, following, inbox
from consilium.database.care_relationships import RECORDS_MAX, Care
from consilium.database.following import Follower, Reason
from consilium.formats import strict
from consilium.formats.fhir import display, orders
from consilium.formats.fhir.referrals import recipients_of
from consilium.formats.fhir.values import parts, text
from consilium.formats.results.ranking import rank
from consilium.ingest.validation.periods import data_period

Resource = Mapping[str, Any]

NEWS_MS_MAX: Final = 7 * DAY_MS
"""A record whose clinical time lies further before its recording is history."""
LATE_MS_MAX: Final = 30 * DAY_MS
"""A critical result up to this age is late news. An older one may be part of a loaded history."""
ANSWER_MS: Final = {"stat": DAY_MS, "asap": 3 * DAY_MS, "urgent": 3 * DAY_MS, "routine": 14 * DAY_MS}
"""How long an order of each priority may stay unanswered."""
OPEN_ORDER_MS: Final = 180 * DAY_MS
"""How long after it was due an unanswered order is followed."""
ANSWERED_ORDER_MS: Final = 30 * DAY_MS
"""How long further results of an answered order are awaited."""
ANCHORING_MS: Final = 5_000
"""The wait before a new record is first looked for on the ledger. Its event usually ends the wait earlier."""
_RESPONSIBLE_ELEMENTS: Final = {
    "CarePlan": "author",
    "Patient": "generalPractitioner",
    "ServiceRequest": "requester",
}
_LEDGER_ID: Final = re.compile(r"(?:Practitioner/|Organization/)?([0-9a-f]{32})")


class Names(NamedTuple):
    """Whom a record names as responsible: the institution's own staff, the institution itself, or another member."""

    staff: tuple[bytes, ...] = ()
    has_institution: bool = False
    has_outsider: bool = False


class OwnRecord(NamedTuple):
    """A version that the institution writes. `name` is the same for all versions, and `ids` ends with this one's.

    `resource` is empty if the version withdraws the resource. `own_references` name it in its source system.
    """

    patient: bytes
    name: str
    ids: tuple[bytes, ...]
    resource: Resource
    is_sensitive: bool
    names: Names
    creator: bytes
    own_references: tuple[str, ...] = ()


def responsible_ids(resource: Resource) -> Iterator[bytes]:
    """Yield the ledger ids of a plan's author, an order's requester or a patient's general practitioners."""
    for link in parts(resource.get(_RESPONSIBLE_ELEMENTS.get(resource["resourceType"], "requester"))):
        identifiers = [
            identifier.get("value")
            for identifier in parts(link.get("identifier"))
            if identifier.get("system") == IDENTITY_SYSTEM
        ]
        for name in (link.get("reference"), *identifiers):
            if match := _LEDGER_ID.fullmatch(text(name)):
                yield bytes.fromhex(match[1])


async def names_in(session: Session, resources: Sequence[Resource]) -> list[Names]:
    """Ask the ledger whom each resource names as responsible. Raises Refused `rpc.*`."""
    named_ids = [list(responsible_ids(resource)) if resource else [] for resource in resources]
    if not any(named_ids):
        return [Names()] * len(resources)
    all_ids = list({session.identity}.union(*named_ids))
    employers = {
        ledger_id: identity.sponsor or ledger_id
        for ledger_id, identity in zip(all_ids, await session.states(IDENTITIES, all_ids), strict=True)
        if identity is not None
    }
    institution = employers.get(session.identity, session.identity)
    return [
        Names(
            tuple(person for person in people if person != institution == employers.get(person)),
            institution in people,
            any(employers.get(person, institution) != institution for person in people),
        )
        for people in named_ids
    ]


def note_result(transaction: DatabaseTransaction, record: OwnRecord, now_ms: int) -> None:
    """Make the gateway find a person for a result that may be critical, even if the patient has no follower."""
    if rank(record.resource, result_rules_of(transaction.database.config)).needs_person:
        _queue_check(transaction, record, now_ms, asks_access=False)


def note_direct_result(
    database: Database, patient: bytes, record_id: bytes, result: Resource, now_ms: int
) -> None:
    """Do what `note_result` does for a record that a program has written without the import. This blocks."""
    if rank(result, result_rules_of(database.config)).needs_person:
        with database.write() as transaction:
            inbox.queue_check(transaction, inbox.Check(patient, record_id.hex(), now_ms, record=record_id))


def note_patient(transaction: DatabaseTransaction, record: OwnRecord, now_ms: int) -> None:
    """Follow a patient whose own Patient names the institution or one of its staff as her general practitioner."""
    own_organization = {
        text(link.get("reference")) for link in parts(record.resource.get("managingOrganization"))
    }
    doctors = {text(link.get("reference")) for link in parts(record.resource.get("generalPractitioner"))}
    is_named = record.names.has_institution or (
        doctors & own_organization - {""} and not record.names.has_outsider
    )
    if record.names.staff or is_named:
        _start(transaction, record._replace(creator=b""), "family-doctor", now_ms)
    else:
        following.end(transaction, record.patient, record.name)


def note_plan(transaction: DatabaseTransaction, record: OwnRecord, now_ms: int) -> None:
    """Follow a patient for as long as the institution's own plan is active."""
    plan = record.resource
    period = data_period({"period": plan.get("period")}, strict.date_zone())
    until_ms = period.end_ms if period else None
    is_active = plan.get("status") in ("active", "on-hold") and plan.get("intent") not in (
        "proposal",
        "option",
    )
    if is_active and not record.names.has_outsider and (until_ms is None or now_ms < until_ms):
        _start(transaction, record, "care-plan", now_ms, until_ms)
    else:
        following.end(transaction, record.patient, record.name)


def note_order(transaction: DatabaseTransaction, record: OwnRecord, care: Care | None, now_ms: int) -> None:
    """Follow an order or a referral, and make it come back if nobody answers. `care` is None if it is cancelled."""
    patient, due_name = record.patient, following.due_name(record.name)
    earlier = following.find(transaction, patient, record.name)
    is_by_author = earlier is not None and bool(record.creator) and earlier.clinician in (record.creator, b"")
    if care is None or record.names.has_outsider:
        if earlier is None:
            return
        if care is None and record.resource and not is_by_author:
            # The performer's reason, or a result after all, can follow.
            following.start(transaction, replace(earlier, until_ms=now_ms + ANSWERED_ORDER_MS))
        else:
            following.end(transaction, patient, record.name)
        _end_wait(transaction, record, now_ms, tells_author=care is None and not is_by_author)
        return
    if earlier is None and (
        care.is_finished or care.start_ms is None or care.start_ms < now_ms - NEWS_MS_MAX
    ):
        return
    reason: Reason = "referral" if care.kind == "referral" else "order"
    answer_ms = ANSWER_MS.get(text(record.resource.get("priority")), ANSWER_MS["routine"])
    due_ms = (care.end_ms or care.start_ms or now_ms) + answer_ms
    due_item = inbox.find(transaction, patient, due_name)
    until_ms = due_ms + OPEN_ORDER_MS
    is_reinstated = not care.is_finished and due_item is not None and due_item.parts[0].change == "withdrawn"
    if earlier is not None and not is_reinstated and (due_item is None or due_item.state == "done"):
        until_ms = earlier.until_ms or until_ms
    follower = _start(transaction, record, reason, now_ms, until_ms)
    part = inbox.Part(
        display.concept_text(record.resource.get("code")),
        record.ids[-1],
        "ServiceRequest",
        time_ms=care.start_ms or 0,
        is_sensitive=record.is_sensitive,
    )
    if is_reinstated and due_item is not None and not follower.is_answered:
        inbox.save(transaction, replace(due_item, parts=(part,)))
        inbox.set_due(transaction, patient, due_name, max(due_ms, now_ms))
    elif earlier is None:
        kind: inbox.Kind = "overdue-referral" if reason == "referral" else "overdue-order"
        item = inbox.Item(
            patient, due_name, kind, (part,), clinician=follower.clinician, is_responsible=True, due_ms=due_ms
        )
        inbox.add(transaction, item, now_ms)
    elif care.is_finished and is_by_author:  # A system completes an examination before its report exists.
        inbox.close(transaction, patient, due_name, now_ms)
    elif due_item is not None and due_item.state == "waiting":
        inbox.change(transaction, patient, due_name, (part,), now_ms)
        if due_item.parts[0].time_ms != part.time_ms:
            inbox.set_due(transaction, patient, due_name, due_ms)
    # A retry after a failed write is still the order's first version, but has another record id.
    if record.is_sensitive and reason == "order" and (earlier is None or len(record.ids) == 1):
        _queue_check(transaction, record, now_ms, asks_access=True)


def _end_wait(
    transaction: DatabaseTransaction, record: OwnRecord, now_ms: int, *, tells_author: bool
) -> None:
    """Mark an unanswered order as withdrawn. `tells_author` says that a system or a colleague has cancelled it."""
    due_item = inbox.find(transaction, record.patient, following.due_name(record.name))
    if due_item is None or (due_item.acknowledgement is not None and not due_item.acknowledgement.person):
        return  # The order has already ended.
    inbox.save(transaction, replace(due_item, parts=(replace(due_item.parts[0], change="withdrawn"),)))
    inbox.close(transaction, record.patient, due_item.name, now_ms)
    if tells_author:
        name, part = f"cancelled {record.ids[-1].hex()}", replace(due_item.parts[0], time_ms=now_ms)
        item = inbox.Item(
            record.patient, name, "cancelled", (part,), clinician=due_item.clinician, is_responsible=True
        )
        inbox.add(transaction, item, now_ms)


def _start(
    transaction: DatabaseTransaction,
    record: OwnRecord,
    reason: Reason,
    now_ms: int,
    until_ms: int | None = None,
) -> Follower:
    """Store a record's follower. Somebody who only edits a plan or an order does not become responsible for it."""
    earlier = following.find(transaction, record.patient, record.name)
    is_order, ids = reason in ("order", "referral"), record.ids[-RECORDS_MAX:]
    fallback = earlier.clinician if earlier and reason != "family-doctor" else record.creator
    references = [f"ServiceRequest/{record_id.hex()}" for record_id in dict.fromkeys((record.ids[0], *ids))]
    follower = Follower(
        record.patient,
        record.name,
        reason,
        earlier.since_ms if earlier else now_ms,
        until_ms,
        clinician=next(iter(record.names.staff), fallback),
        records=ids,
        references=(*references, *record.own_references) if is_order else (),
        order_numbers=tuple(sorted(orders.order_numbers_of(record.resource))) if is_order else (),
        is_sensitive=record.is_sensitive,
        performers=tuple(recipients_of(record.resource)),
    )
    if earlier is not None:
        # Identical orders without an id have the same name, so they share a follower, which needs the results of each.
        other_references = [name for name in earlier.references if name not in follower.references]
        follower = replace(
            follower,
            references=(*follower.references, *other_references[:RECORDS_MAX]),
            answers=earlier.answers,
            outputs=earlier.outputs,
            due_ms=earlier.due_ms,
        )
    following.start(transaction, follower)
    return follower


def _queue_check(
    transaction: DatabaseTransaction, record: OwnRecord, now_ms: int, *, asks_access: bool
) -> None:
    record_id = record.ids[-1]
    check = inbox.Check(record.patient, record_id.hex(), now_ms, record=record_id, asks_access=asks_access)
    inbox.queue_check(transaction, check, now_ms + ANCHORING_MS)


def is_history_load(old_times_ms: Sequence[int]) -> bool:
    """Return whether the old records that came together lie too far apart to be one late report."""
    return bool(old_times_ms) and max(old_times_ms) - min(old_times_ms) > LATE_MS_MAX


def is_historical(clinical_ms: int, recorded_ms: int) -> bool:
    """Return whether a record was already too old to be news when it was recorded."""
    return clinical_ms < recorded_ms - NEWS_MS_MAX
