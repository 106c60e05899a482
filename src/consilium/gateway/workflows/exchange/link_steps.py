"""Record an account's half of its links, and end those that no longer hold."""

from __future__ import annotations

from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.client.discovery import messages
from consilium.client.linking import document
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Payload
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.contracts.records.records import RECORDS
from consilium.database import DatabaseTransaction
from consilium.database.exchange import matches, registrations
from consilium.database.exchange.matches import Match
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

WAIT_MS_MIN: Final = 500
WAIT_MS_MAX: Final = 3_600_000
WAIT_SHARE: Final = 4
"""A link that lacks the other half is checked again after this share of its age."""


async def complete_links(turn: Turn) -> None:
    """Tell the other providers of new links and reviews, and record our half of each link."""
    for match in await turn.read(matches.of_account, turn.account):
        if match.state == "linked":
            await turn.attempt(_complete(turn, match))
        elif match.must_tell:
            await turn.attempt(_tell(turn, match, messages.SearchAgain(match.other)))


async def _complete(turn: Turn, match: Match) -> None:
    link, demographics = document.read_link(match.link), turn.registration.demographics
    if discovery.changes_identity(match.own_demographics, demographics) and not await turn.read(
        _is_certain, match.demographics, demographics
    ):
        await _end(turn, match, is_wrong=False)  # A correction may have made her another person.
        return
    if match.merged_with is not None and not await turn.read(_is_still_merged, match):
        await _end(turn, match, is_wrong=False)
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
    await record(turn, match.record, match.link, is_sensitive=match.is_private)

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


def _is_certain(transaction: DatabaseTransaction, other: Demographics, own: Demographics) -> bool:
    return discovery.grade(other, own, partial(registrations.frequency, transaction)) == "certain"


def _is_still_merged(transaction: DatabaseTransaction, match: Match) -> bool:
    """Return whether the merge and the link on which a pair rests are both still in effect."""
    return any(
        (merged_match.account, merged_match.other) == (match.merged_with, match.other)
        for merged_match in matches.of_merged_accounts(transaction, match.account)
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
            matches.queue_merged_accounts(transaction, match.account)

    await turn.members.call(match.member, request)
    await turn.write(note_told)


async def record(turn: Turn, record_id: bytes, content: bytes, *, is_sensitive: bool = False) -> None:
    """Add a record with this id to the account, unless the ledger has it.

    A sensitive one, such as a link to a confidential provider, needs a consent for every sensitive category.
    """
    if await turn.session.state(RECORDS, record_id) is None:
        payload = Payload(
            content, document.HEADER, (RESTRICTED if is_sensitive else GENERAL,), bytes(record_id)
        )
        imported = await recording.import_records(
            turn.session, turn.account, [payload], unsorted=is_sensitive
        )
        await turn.session.rpc.wait(imported.transactions[-1], certified=True)
