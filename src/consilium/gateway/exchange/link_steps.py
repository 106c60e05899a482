"""Record an account's half of its links, and carry out the consequences of a link that has ended."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from consilium.client import patient_requests
from consilium.client.discovery import messages
from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.operations.network.history import AccessLine, accesses_of, records_of
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Payload
from consilium.client.rpc.patient_requests import NOTIFY, Accepted
from consilium.contracts.records.records import RECORDS
from consilium.database import DatabaseTransaction, following, inbox, people
from consilium.database.exchange import matches, registrations
from consilium.database.exchange.matches import Match
from consilium.database.exchange.registrations import Ending
from consilium.formats import dates
from consilium.formats.person_matching import discovery
from consilium.gateway.exchange import treatment_steps
from consilium.gateway.exchange.turn import Turn
from consilium.ingest.review.items import LINK_UNDONE, NO_ORIGINAL, Detail, Finding
from consilium.ingest.review.ranking import HARM
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

WAIT_MS_MIN: Final = 500
WAIT_MS_MAX: Final = 3_600_000
WAIT_SHARE: Final = 4
"""A link that lacks the other half is checked again after this share of its age."""
LISTED_DAYS_MAX: Final = 30
END_NOTE: Final = msgspec.json.encode({"format": "consilium-ended-link", "version": 1})


async def complete_links(turn: Turn) -> None:
    """Tell the other providers of new links and reviews, and record our half of each link."""
    for match in await turn.read(matches.of_account, turn.account):
        if match.state == "linked":
            await turn.attempt(_complete(turn, match))
        elif match.must_tell:
            await turn.attempt(_tell(turn, match, messages.SearchAgain(match.other)))


async def _complete(turn: Turn, match: Match) -> None:
    link, demographics = document.read_link(match.link), turn.registration.demographics
    if discovery.changes_identity(match.own_demographics, demographics) and discovery.is_vetoed(
        demographics, match.demographics
    ):
        await _end(turn, match, is_wrong=False)  # A correction has made her somebody else.
        return
    if match.must_tell:
        try:
            await _tell(turn, match, messages.CompleteLink(match.link))
        except Refused as refusal:
            if refusal.code not in ("discovery.bad_request", "links.bad_document"):
                raise
            await turn.write(_search_again, match, turn.now_ms)  # The offer has ended, or its key has.
            return
    await turn.people.add_link(link, is_active=False)
    await _record(turn, match.record, match.link)

    def status(state: StateReader) -> tuple[bool, bool]:
        return document.is_active(state, link), all(RECORDS.get(state, half.record) for half in link.halves)

    is_active, is_recorded = await turn.judge(status)
    if is_recorded and not is_active:
        await _end(
            turn, match, is_wrong=False
        )  # The patient has ended it, or the other provider's news is late.
    elif not is_recorded:
        turn.return_at(
            turn.now_ms + min(max((turn.now_ms - match.time_ms) // WAIT_SHARE, WAIT_MS_MIN), WAIT_MS_MAX)
        )


def _search_again(transaction: DatabaseTransaction, match: Match, now_ms: int) -> None:
    if matches.find(transaction, match.account, match.other) == match:
        matches.delete(transaction, match)
        registrations.search_again(transaction, match.account, now_ms)


async def _end(turn: Turn, match: Match, *, is_wrong: bool) -> None:
    def end(transaction: DatabaseTransaction) -> None:
        if (stored := matches.find(transaction, match.account, match.other)) is not None:
            matches.end_link(transaction, stored, turn.now_ms, is_wrong=is_wrong)

    await turn.write(end)


async def _tell(turn: Turn, match: Match, request: messages.Request) -> None:
    def note_told(transaction: DatabaseTransaction) -> None:
        stored = matches.find(transaction, match.account, match.other)
        if stored is not None and stored.state == match.state:
            matches.save(transaction, replace(stored, must_tell=False))

    await turn.members.call(match.member, request)
    await turn.write(note_told)


async def _record(turn: Turn, record_id: bytes, content: bytes) -> None:
    """Add a general record with this id to the account, unless the ledger has it."""
    if await turn.session.state(RECORDS, record_id) is None:
        payload = Payload(content, document.HEADER, record=bytes(record_id))
        imported = await recording.import_records(turn.session, turn.account, [payload])
        await turn.session.rpc.wait(imported.transactions[-1], certified=True)


async def finish_endings(turn: Turn) -> None:
    """End each undone link on the ledger, end the treatments that rested on it, and tell everybody concerned."""
    for ending in turn.registration.endings:
        await turn.attempt(_finish(turn, ending))


async def _finish(turn: Turn, ending: Ending) -> None:
    link, account = document.read_link(ending.link), turn.account
    other, half = link.other(account), link.half(account)
    # The other provider learns first that the link is wrong, or it would only see that it has ended.
    is_told, error_count = ending.is_told, len(turn.errors)
    if not is_told:
        await turn.attempt(
            turn.members.call(ending.member, messages.EndLink(other, account, ending.is_wrong))
        )
        is_told = len(turn.errors) == error_count
    if half is not None and await turn.session.state(RECORDS, half.record) is not None:
        await _record(turn, half.end, END_NOTE)
        await treatment_steps.end_between(turn, account, ending.member)
        await treatment_steps.end_between(turn, other, turn.session.identity)
        await _tell_readers(turn, ending, link)
    if is_told:
        await turn.change(
            lambda stored: replace(stored, endings=tuple(one for one in stored.endings if one != ending))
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
    if ending.is_wrong:
        finding = _finding(turn, name, ending, reads)
        await asyncio.to_thread(lambda: ReviewQueue(turn.database).hold(finding, is_acknowledged=True))
        with suppress(Refused):  # A patient without a device learns of it from the privacy officer.
            await patient_requests.send(turn.session, own_id, NOTIFY, turn.account, b"", Accepted)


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
