"""Index an account, and search for its patient at the other providers."""

from __future__ import annotations

from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.client.crypto.tag_keys import TagKey
from consilium.client.discovery import permissions, queries, tags as tagging
from consilium.client.discovery.calls import ask_each
from consilium.client.discovery.messages import Reply, Search
from consilium.client.discovery.queries import Answer, Query
from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction, people
from consilium.database.exchange import matches, registrations
from consilium.database.exchange.matches import Match
from consilium.database.exchange.registrations import Registration, SearchResult
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Grade
from consilium.gateway.workflows.exchange.choice_steps import Standing
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ledger.errors import Refused

REPEAT_MS_MIN: Final = 60_000
REPEAT_FOR_MS: Final = 90 * DAY_MS
"""How long a provider that is still indexing is asked again. Each wait is three times the time so far, up to a day."""


async def current_tags(turn: Turn, key: TagKey) -> tuple[bytes, ...]:
    """Return the tags of the patient's keys. The members compute them only if the keys have changed."""
    if turn.registration.indexed_keys == _keys_digest(turn, key):
        return turn.registration.tags
    keys = discovery.discovery_keys(turn.registration.demographics)
    return tuple(await tagging.tags_of(turn.members, key, keys)) if keys else ()


async def index(turn: Turn, key: TagKey, tags: tuple[bytes, ...]) -> None:
    """Let other providers find the account under its tags."""
    if (digest := _keys_digest(turn, key)) == turn.registration.indexed_keys:
        return
    account, locator_ids = turn.account, [queries.locator_id(turn.session.identity, tag) for tag in tags]

    def store(transaction: DatabaseTransaction, /) -> Registration | None:
        registration = registrations.change(
            transaction, account, lambda stored: replace(stored, indexed_keys=digest, tags=tags)
        )
        if registration is not None:
            registrations.index(transaction, registration, locator_ids)
        return registration

    indexed = await turn.write(store)
    turn.registration = indexed or turn.registration


def _keys_digest(turn: Turn, key: TagKey) -> bytes:
    return turn.database.lookup(
        "exchange.keys", key.point, *discovery.discovery_keys(turn.registration.demographics)
    )


async def search(turn: Turn, standing: Standing) -> bool:
    """Ask the providers that have not answered in this round. Return whether that has linked an account."""
    registration, stored_matches = turn.registration, await turn.read(matches.of_account, turn.account)
    links = [match for match in stored_matches if match.state == "linked"]
    links += await turn.read(matches.of_merged_accounts, turn.account)
    waiting_members = [
        member
        for member in permitted_members(turn, standing)
        if registration.tags and all(link.member != member for link in links) and _is_due(turn, member)
    ]
    if not waiting_members:
        return False
    accounts, query = (await turn.people.of(turn.account)).accounts, await query_of(turn)
    waiting_members = await turn.judge(
        lambda state: [
            member
            for member in waiting_members
            if not permissions.denies(state, accounts, member, turn.now_ms)
            and not (query.is_private and permissions.is_represented(state, accounts, turn.now_ms))
        ]
    )
    answers = await ask_each(waiting_members, lambda member: search_at(turn, query, member))
    turn.errors += [answer for answer in answers.values() if isinstance(answer, Refused)]
    results = {
        member: SearchResult(answer or "none", registration.round, turn.now_ms, is_provisional=answer is None)
        for member, answer in answers.items()
        if not isinstance(answer, Refused)
    }
    if results:
        await turn.change(lambda stored: replace(stored, results=stored.results | results))
    if any(result.is_provisional for result in results.values()):
        turn.return_at(turn.now_ms + REPEAT_MS_MIN)
    return any(result.grade == "certain" for result in results.values())


def _is_due(turn: Turn, member: bytes) -> bool:
    """Return whether a provider must be asked now. If it must be asked later, this schedules that turn."""
    registration, result = turn.registration, turn.registration.results.get(member)
    if result is None or result.round < registration.round:
        return registration.round > 0
    age_ms = result.time_ms - registration.round_ms
    if not result.is_provisional or age_ms > REPEAT_FOR_MS:
        return False
    if turn.now_ms < (due_ms := result.time_ms + min(max(REPEAT_MS_MIN, 3 * age_ms), DAY_MS)):
        turn.return_at(due_ms)
    return due_ms <= turn.now_ms


async def query_of(turn: Turn) -> Query:
    """Return the query with which the account asks other providers."""
    has_lookalike = await turn.read(_has_lookalike, turn.registration, turn.session.identity)
    return Query(turn.account, turn.registration.demographics, has_lookalike, _is_private(turn))


def _is_private(turn: Turn) -> bool:
    return turn.is_part2 or turn.registration.is_hidden or turn.registration.is_round_sensitive


def permitted_members(turn: Turn, standing: Standing) -> list[bytes]:
    """Return the providers at which her choice permits a search."""
    if _is_private(turn):
        return turn.other_providers if standing.has_agreed_here else []
    if standing.is_sharing:
        return turn.other_providers
    # She may have agreed at another provider before this one registered her.
    return [
        member
        for member in turn.other_providers
        if standing.choice is None and member in standing.agreeing_members
    ]


def _has_lookalike(transaction: DatabaseTransaction, registration: Registration, own_id: bytes) -> bool:
    """Return whether another of the institution's own patients fits the query as well."""
    merged = people.person_in(transaction, registration.account).merged
    locator_ids = [queries.locator_id(own_id, tag) for tag in registration.tags]
    frequency, demographics = partial(registrations.frequency, transaction), registration.demographics
    return any(
        discovery.grade(demographics, candidate.demographics, frequency) == "certain"
        for candidate in registrations.with_locators(transaction, locator_ids)
        if candidate.account not in merged
    )


async def search_at(
    turn: Turn, query: Query, member: bytes, merged_link: Match | None = None
) -> Grade | None:
    """Search at one provider, and accept its link. Return None if it has found nobody in an incomplete index.

    With `merged_link`, the account asks to join that link of a merged account, whatever its own details would find.
    """
    answer, is_complete = await _ask(turn, member, query, merged_link)
    if answer.grade != "certain":
        return answer.grade if is_complete or answer.grade != "none" else None
    link = await _offered_link(turn, member, answer)
    match = Match(
        turn.account,
        link.other(turn.account),
        member,
        "linked",
        turn.now_ms,
        answer.demographics,
        query.demographics,
        is_private=merged_link is not None and merged_link.is_private,
        merged_with=None if merged_link is None else merged_link.account,
    )
    grade = await turn.write(_accept, match, link, answer, query, turn.session.wallet)
    if (
        grade == "doubtful"
    ):  # Only this institution knows of the conflict, so the holder must review the pair.
        await _ask(turn, member, replace(query, needs_review=True), merged_link)
    return grade


async def _ask(turn: Turn, member: bytes, query: Query, merged_link: Match | None) -> tuple[Answer, bool]:
    tags, linked_pair = turn.registration.tags, None
    if merged_link is not None:
        tags, linked_pair = (queries.link_tag(merged_link.link),), (merged_link.other, merged_link.account)
    encrypted = queries.encrypt_query(member, tags, query)
    reply: Reply = await turn.members.call(
        member, Search(encrypted.locators, encrypted.query, linked_pair), Reply
    )
    return queries.open_answer(encrypted.key, reply.box), reply.is_complete


async def _offered_link(turn: Turn, member: bytes, answer: Answer) -> Link:
    """Return the link in a certain answer, after checking that the member has signed its own account's half."""
    link = document.read_link(answer.link)
    half = link.half(link.other(turn.account))
    if not link.is_by_providers or half is None or half.kept_by != member or len(link.halves) != 1:
        raise Refused("links.bad_document", f"{member.hex()} has not signed its half")
    await turn.judge(lambda state: document.require_signed(state, link, turn.session.chain_id, turn.now_ms))
    return link


def _accept(
    transaction: DatabaseTransaction,
    match: Match,
    link: Link,
    answer: Answer,
    query: Query,
    institution: Wallet,
) -> Grade:
    """Sign our half of an offered link, unless what this institution knows speaks against it."""
    stored = matches.find(transaction, match.account, match.other)
    if stored is not None and stored.state in ("linked", "rejected"):
        return "certain" if stored.state == "linked" else "none"
    if stored is not None:
        match = replace(match, record=stored.record, end=stored.end, reviewer=stored.reviewer)
    is_doubtful = (
        query.needs_review
        or (stored is not None and stored.needs_review)
        or discovery.is_vetoed(match.own_demographics, match.demographics)
        or matches.conflicts(transaction, match, is_merged=match.merged_with is not None)
    )
    if is_doubtful and not (answer.is_reviewed or match.reviewer):
        return "doubtful"
    match, link = matches.signed(match, link, institution)
    matches.save(transaction, replace(match, link=link.to_json(), must_tell=True))
    return "certain"
