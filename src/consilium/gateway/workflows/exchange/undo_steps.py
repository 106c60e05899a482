"""Carry out the consequences of a link that has ended: on the ledger, and for the people who relied on it."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from consilium.client import patient_requests
from consilium.client.discovery import messages
from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.operations.network.history import AccessLine, accesses_of, records_of
from consilium.client.rpc.patient_requests import NOTIFY, Accepted
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.records.records import RECORDS
from consilium.database import DatabaseTransaction, following, inbox, people
from consilium.database.exchange import matches, work
from consilium.database.exchange.registrations import Ending
from consilium.formats import dates
from consilium.formats.clinical.decisions import decision_of
from consilium.formats.fhir.values import parts as elements, text
from consilium.gateway.workflows.exchange import treatment_steps
from consilium.gateway.workflows.exchange.link_steps import record
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ingest.matching.catching_up import require_recent_block
from consilium.ingest.matching.following_events import responsible_ids
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import own_lines, read_own_record
from consilium.ingest.review.items import LINK_UNDONE, NO_ORIGINAL, Detail, Finding
from consilium.ingest.review.ranking import HARM
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused

LISTED_DAYS_MAX: Final = 30
TITLE_CHARS_MAX: Final = 200
UNREAD_DECISION: Final = (
    "A record about a medicine could not be read, and may rest on another person's records"
)
END_NOTE: Final = msgspec.json.encode({"format": "consilium-ended-link", "version": 1})


async def finish_endings(turn: Turn, journal: IntakeJournal) -> None:
    """End each undone link on the ledger, end the treatments that rested on it, and tell the people concerned."""
    for ending in turn.registration.endings:
        await turn.attempt(_finish(turn, ending, journal))


async def _finish(turn: Turn, ending: Ending, journal: IntakeJournal) -> None:
    link, account = document.read_link(ending.link), turn.account
    other, half = link.other(account), link.half(account)
    # The other provider learns first that the link is wrong, or it would only see that it has ended.
    is_told, error_count = ending.is_told, len(turn.errors)
    if not is_told:
        await turn.attempt(
            turn.members.call(ending.member, messages.EndLink(other, account, ending.is_wrong))
        )
        is_told = len(turn.errors) == error_count
    if not ending.is_applied:
        await require_recent_block(turn.session)
    if (
        not ending.is_applied
        and half is not None
        and await turn.session.state(RECORDS, half.record) is not None
    ):
        await record(turn, half.end, END_NOTE)
        await _end_treatments(turn, other, ending.member)
        await _tell_readers(turn, ending, link)
        if ending.is_wrong:
            await _return_decisions(turn, ending, link, journal)
    remaining = () if is_told else (replace(ending, is_applied=True),)
    await turn.change(
        lambda stored: replace(
            stored,
            endings=(
                *(stored_ending for stored_ending in stored.endings if stored_ending != ending),
                *remaining,
            ),
        )
    )


async def _end_treatments(turn: Turn, other: bytes, member: bytes) -> None:
    """End the treatments of an ended link, except those on an account that another link still reaches.

    Such a link remains when staff undo a merge. Its account needs a turn, because the care may have been a stranger's.
    """
    if not await turn.read(_is_linked_to, turn.account, member):
        await treatment_steps.end_between(turn, turn.account, member)
    remaining_accounts = [
        match.account
        for match in await turn.read(matches.of_other, other)
        if match.state == "linked" and match.merged_with != turn.account
    ]
    if not remaining_accounts:
        await treatment_steps.end_between(turn, other, turn.session.identity)
    for account in remaining_accounts:
        await turn.write(work.request, account)


def _is_linked_to(transaction: DatabaseTransaction, account: bytes, member: bytes) -> bool:
    return any(
        (match.state, match.member) == ("linked", member)
        for match in matches.of_account(transaction, account)
    )


async def _tell_readers(turn: Turn, ending: Ending, link: Link) -> None:
    """Tell the staff who may have relied on the other account's records, the privacy officer and the patient."""
    other, own_id = link.other(turn.account), turn.session.identity
    reads = [
        line
        for line in await accesses_of(turn.session.rpc, other)
        if line.allow
        and line.patient == other
        and line.time_ms >= link.time_ms
        and own_id in (line.institution, line.reader)
    ]
    last_read_ms = max((line.time_ms for line in reads), default=0)
    record_counts = Counter(
        (dates.format_instant(line.anchored_ms)[:10], line.author)
        for line in (await records_of(turn.session.rpc, other) if reads else ())
        if line.visible and line.author != own_id and line.anchored_ms <= last_read_ms
        if line.compartment in {read.compartment for read in reads}
    )
    titles = [
        f"{turn.name_of(author)}, recorded on {day}: {count} {'record' if count == 1 else 'records'}"
        for (day, author), count in sorted(record_counts.items(), reverse=True)[:LISTED_DAYS_MAX]
    ]
    parts = tuple(map(inbox.Part, [f"All records from {turn.name_of(ending.member)}", *titles]))
    name = f"ended link {link.record_in(turn.account).hex()}"
    if reads:
        await turn.write(
            _add_items, turn.account, name, ending, parts, _readers_of(reads, own_id), turn.now_ms
        )
    elif not await turn.read(_is_linked_to, turn.account, ending.member):
        await turn.write(treatment_steps.warn_followers, turn)
    if ending.is_wrong:
        finding = _finding(turn, name, ending, reads)
        await asyncio.to_thread(lambda: ReviewQueue(turn.database).hold(finding, is_acknowledged=True))
        with suppress(Refused):  # A patient without a device learns of it from the privacy officer.
            await patient_requests.send(turn.session, own_id, NOTIFY, turn.account, b"", Accepted)


async def _return_decisions(turn: Turn, ending: Ending, link: Link, journal: IntakeJournal) -> None:
    """Give each decision about a medicine from the time of a wrong link back to a prescriber, who must decide again.

    Our own decisions may rest on the other person's records, and the other provider's may have suspended our orders.
    """
    items = [
        item
        for account in (turn.account, link.other(turn.account))
        for item in await _own_decisions(turn, account, link.time_ms, journal)
    ]
    warning = inbox.Part(
        "Another provider's decision about this medicine may have been meant for another person"
    )
    items += [
        inbox.Item(
            turn.account, item.name, "wrong-link", (warning, *item.parts), b"", item.clinician, item.team
        )
        for item in await turn.read(inbox.of_patient, turn.account)
        if item.kind.startswith("medication-")
        and item.source == ending.member
        and item.changed_ms >= link.time_ms
    ]
    for item in items:
        name = f"returned {item.name} of {link.record_in(turn.account).hex()}"
        returned = replace(item, name=name, source=ending.member, is_with_team=True, is_responsible=True)
        await turn.write(inbox.add, returned, turn.now_ms)


async def _own_decisions(
    turn: Turn, account: bytes, since_ms: int, journal: IntakeJournal
) -> list[inbox.Item]:
    """Return an item for each decision that the institution's prescribers have filed in an account since a time."""
    fingerprints = await turn.database.query(journal.recorded, account)
    statement_ids = {
        fingerprint.record for fingerprint in fingerprints if fingerprint.kind == "MedicationStatement"
    }
    items = []
    for line in await own_lines(turn.session, account) if statement_ids else ():
        if line.record not in statement_ids or line.anchored_ms < since_ms or line.later is not None:
            continue
        if (own_record := await read_own_record(turn.session, line.record, skips_missing=True)) is None:
            part = inbox.Part(UNREAD_DECISION, time_ms=line.anchored_ms)
            items.append(inbox.Item(turn.account, line.record.hex(), "wrong-link", (part,)))
            continue
        if not (kind := decision_of(own_record.resource)):
            continue
        resource = own_record.resource
        is_named = not line.also and await turn.judge(partial(is_general, compartment_id=line.compartment))
        names = [text(concept.get("text")) for concept in elements(resource.get("medicationCodeableConcept"))]
        medicine = ("".join(names)[:TITLE_CHARS_MAX] if is_named else "") or "a medicine"
        title = f"Your decision to {kind} {medicine} may rest on another person's records, so decide again"
        prescriber = next(responsible_ids({**resource, "requester": resource.get("informationSource")}), b"")
        part = inbox.Part(title, time_ms=line.anchored_ms)
        items.append(
            inbox.Item(
                turn.account,
                line.record.hex(),
                "wrong-link",
                (part,),
                clinician=prescriber,
            )
        )
    return items


def _readers_of(reads: Sequence[AccessLine], own_id: bytes) -> set[bytes]:
    """Return the staff who have read. An empty id stands for the team, if only the institution's systems have."""
    return {line.reader for line in reads} - {own_id} or {b""}


def _add_items(
    transaction: DatabaseTransaction,
    account: bytes,
    name: str,
    ending: Ending,
    parts: tuple[inbox.Part, ...],
    readers: set[bytes],
    now_ms: int,
) -> None:
    followers = following.followers_of(transaction, people.person_in(transaction, account).merged, now_ms)
    for clinician in sorted(readers | {follower.clinician for follower in followers}):
        item = inbox.Item(account, f"{name} {clinician.hex()}", "wrong-link", parts, ending.member, clinician)
        inbox.add(transaction, replace(item, is_responsible=True), now_ms)


def _finding(turn: Turn, name: str, ending: Ending, reads: Sequence[AccessLine]) -> Finding:
    first_reads = {line.reader: line.time_ms for line in reversed(reads)}
    return Finding(
        key=name.encode(),
        kind=LINK_UNDONE,
        source=turn.name_of(ending.member),
        label="Wrong link",
        format=NO_ORIGINAL,
        original=b"",
        message=(
            f"This patient was wrongly linked to another person at {turn.name_of(ending.member)}, whose staff may have "
            "read her records. Tell her, and check what our staff have copied or decided from those of the other."
        ),
        details=[
            Detail(reader.hex(), "read the other person's records from", dates.format_instant(time_ms))
            for reader, time_ms in first_reads.items()
        ],
        accounts=[turn.account],
        context={HARM: "high"},
    )
