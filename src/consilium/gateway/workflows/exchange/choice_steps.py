"""Apply a person's choice about sharing to one account, and tell the other providers of a choice that was made here."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace
from nacl.utils import random

from consilium.client.discovery import permissions, queries
from consilium.client.discovery.calls import ask_each
from consilium.client.discovery.messages import Announce, Locator
from consilium.client.discovery.queries import Query
from consilium.client.operations.consent import sharing
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import choices
from consilium.contracts.people.choices import AGREED, REFUSED, Choice
from consilium.database import DatabaseTransaction
from consilium.database.exchange import announcements, forms, matches, registrations, schema
from consilium.database.exchange.matches import Match
from consilium.database.exchange.registrations import Announcement, Refuser, Registration
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

AGREEMENT_LOCATORS: Final = 4
REPEAT_REFUSAL_MS: Final = 7 * DAY_MS
"""A refusal is sent again after this time, for new providers and for those that have restored a backup."""
REPEAT_AGREEMENT_MS: Final = 60 * DAY_MS
"""An agreement is sent again after this time, because an announcement that nobody repeats expires."""


class Standing(NamedTuple):
    """What a person's choices allow for one account.

    Attributes:
        choice: The choice that is in force, or None if she has not been asked.
        has_agreed_here: Whether her agreement was recorded for this account, as sensitive care requires. A Part 2
            programme needs it in writing or with her own key.
        agreeing_members: The providers at which a patient with one of her keys has agreed.
    """

    choice: Choice | None
    is_sharing: bool
    has_agreed_here: bool
    agreeing_members: frozenset[bytes]

    @property
    def has_refused(self) -> bool:
        """Whether a refusal is in force."""
        return self.choice is not None and self.choice.decision == REFUSED


async def apply_choices(turn: Turn, tags: Sequence[bytes]) -> Standing:
    """Copy the choice that prevails among the person's accounts and the announced refusals."""
    account, own_id = turn.account, turn.session.identity
    refusing_matches, heard_accounts, agreeing_members = await _announced(turn, tags)
    other_accounts = (await turn.people.of(account)).accounts[1:]
    stored_matches = await turn.read(matches.of_account, account)
    private_accounts = {match.other for match in stored_matches if match.is_private}
    linked_refusals = await turn.judge(
        lambda state: [
            match
            for match in stored_matches
            if match.state == "linked" and _is_refusal(permissions.own_choice(state, match.other))
        ]
    )
    refusers, former_sources = _sources(
        turn.registration, stored_matches, [*refusing_matches, *linked_refusals], heard_accounts
    )

    def copies(state: StateReader) -> tuple[Choice | None, Choice | None]:
        other_choices = [
            _without_recorder(choice) if other in private_accounts else choice
            for other in other_accounts
            if (choice := permissions.own_choice(state, other)) is not None
        ]
        other_choices += filter(None, (_announced_refusal(state, match) for match in refusing_matches))
        entry = choices.choices_of(state, account)
        has_refusal = any(map(_is_refusal, (entry.own, *other_choices)))
        other_choices += _lasting_choices(state, former_sources, has_refusal=has_refusal)
        return entry.copied, permissions.wanted_copy(entry, other_choices, own_id, turn.now_ms)

    if refusers != turn.registration.refusers:
        await turn.change(lambda stored: replace(stored, refusers=refusers))
    stored_copy, wanted_copy = await turn.judge(copies)
    if stored_copy != wanted_copy and not await _may_have_lost_source(turn, stored_copy, wanted_copy):
        await sharing.copy(turn.session, account, wanted_copy)
    written_ids = (
        {form.id for form in await turn.read(forms.of_account, account) if form.evidence == "signed"}
        if turn.is_part2
        else set()
    )

    def standing(state: StateReader) -> Standing:
        choice, own = choices.choice_of(state, account), permissions.own_choice(state, account)
        is_sharing = permissions.is_sharing(state, [account])
        has_agreed_here = (
            is_sharing
            and own is not None
            and own.decision == AGREED
            and (not turn.is_part2 or own.method == "key" or own.form in written_ids)
        )
        return Standing(choice, is_sharing, has_agreed_here, agreeing_members)

    return await turn.judge(standing)


def _is_refusal(choice: Choice | None) -> bool:
    return choice is not None and choice.decision == REFUSED


async def _may_have_lost_source(turn: Turn, stored_copy: Choice | None, wanted_copy: Choice | None) -> bool:
    """Return whether a copied refusal must stay, because a recent restore may have lost its announcement."""
    if stored_copy is None or stored_copy.decision != REFUSED:
        return False
    if wanted_copy is not None and wanted_copy.chosen_ms >= stored_copy.chosen_ms:
        return False
    repeated_ms = int(await turn.read(schema.setting, schema.RESTORED_MS) or 0) + REPEAT_REFUSAL_MS + DAY_MS
    if turn.now_ms < repeated_ms:
        turn.return_at(repeated_ms)
    return turn.now_ms < repeated_ms


class _FormerSource(NamedTuple):
    """An account whose choice was copied, and whose link or announcement may have ended since."""

    account: bytes
    is_private: bool


def _sources(
    registration: Registration,
    stored_matches: Sequence[Match],
    refusing_matches: Sequence[Match],
    heard_accounts: Collection[bytes],
) -> tuple[tuple[Refuser, ...], list[_FormerSource]]:
    """Return the accounts whose refusals have certainly been hers, and the former sources of her choices."""
    announcing_accounts = {match.other for match in refusing_matches}
    # An account that now announces other details has been corrected, and is not hers.
    refusers = {
        refuser.account: refuser
        for refuser in registration.refusers
        if refuser.account in announcing_accounts or refuser.account not in heard_accounts
    }
    refusers |= {
        match.other: Refuser(match.other, match.member, match.is_private)
        for match in refusing_matches
        if match.state in ("certain", "linked")
    }
    for match in stored_matches:
        if match.state == "rejected":
            refusers.pop(match.other, None)
    return tuple(refusers.values()), [
        *(_FormerSource(refuser.account, refuser.is_private) for refuser in refusers.values()),
        *(
            _FormerSource(match.other, match.is_private)
            for match in stored_matches
            if match.state == "doubtful" and match.link
        ),
    ]


def _lasting_choices(
    state: StateReader, sources: Sequence[_FormerSource], *, has_refusal: bool
) -> list[Choice]:
    """Return the choices of former sources that still apply.

    A refusal outlasts its announcement, its account and a link's review. After she has lifted it, her agreement keeps
    the permits ended, but lifts no other refusal.
    """
    lasting = []
    for source in sources:
        if (choice := choices.choice_of(state, source.account)) is None:
            continue
        if choice.decision == AGREED:
            applies = bool(choice.permits_ended_ms) and not has_refusal
        else:
            applies = choice == permissions.own_choice(state, source.account)
        if applies:
            lasting.append(_without_recorder(choice) if source.is_private else choice)
    return lasting


def _without_recorder(choice: Choice) -> Choice:
    """Return a choice that names no provider, and that is no easier to lift than the original."""
    method = "desk" if choice.method == "import" and choice.witness else choice.method
    return replace(choice, method=method, recorded_by=None, witness=None)


def _announced_refusal(state: StateReader, match: Match) -> Choice | None:
    """Return the refusal behind an announcement, as the ledger has it.

    A doubtful match ends no permit, and does not show the patient where a stranger is registered.
    """
    own, in_force = permissions.own_choice(state, match.other), choices.choice_of(state, match.other)
    if own is None or in_force is None or {own.decision, in_force.decision} != {REFUSED}:
        return None
    if choices.holder_of(state, match.other) != match.member:
        return None
    if match.state == "doubtful" and not match.link:
        return replace(_without_recorder(own), permits_ended_ms=0)
    return _without_recorder(own) if match.is_private else own


async def _announced(turn: Turn, tags: Sequence[bytes]) -> tuple[list[Match], set[bytes], frozenset[bytes]]:
    """Return the pairs with an announced refusal, every readable refusal's account, and the agreeing providers."""
    own_id, registration = turn.session.identity, turn.registration
    received = await turn.read(announcements.with_locators, [queries.locator_id(own_id, tag) for tag in tags])
    refusals = [
        (announcement.member, opened[0])
        for announcement in received
        if announcement.query
        and (opened := queries.open_query(own_id, tags, announcement.locators, announcement.query))
    ]
    stored_matches = await turn.read(matches.of_account, turn.account)
    refusing_matches = []
    if refusals or any(match.is_refusal for match in stored_matches):
        refusing_matches = await turn.write(_grade_refusals, registration, refusals, turn.now_ms)
    return (
        refusing_matches,
        {bytes(query.account) for _, query in refusals},
        frozenset(announcement.member for announcement in received if not announcement.query),
    )


def _grade_refusals(
    transaction: DatabaseTransaction,
    registration: Registration,
    refusals: Sequence[tuple[bytes, Query]],
    now_ms: int,
) -> list[Match]:
    """Return the refusals that may be this patient's. A doubtful one counts until a reviewer has rejected it."""
    demographics, refusing_matches = registration.demographics, []
    stored_matches = {match.other: match for match in matches.of_account(transaction, registration.account)}
    for member, query in refusals:
        match = stored_matches.pop(query.account, None)
        grade = discovery.grade(
            query.demographics, demographics, partial(registrations.frequency, transaction)
        )
        if match is not None and (match.state == "rejected" or match.member != member):
            continue
        if match is None or (match.state == "doubtful" and not match.needs_review):
            if grade == "none":
                stored_matches.update({match.other: match} if match else {})
                continue
            match = Match(
                registration.account,
                query.account,
                member,
                "doubtful",
                now_ms,
                _shown_part(query.demographics, demographics),
                demographics,
                is_private=query.is_private,
            )
            if grade == "certain":
                matches.delete(transaction, match)
                refusing_matches.append(replace(match, state="certain"))
                continue
        match = replace(match, is_refusal=True, is_private=match.is_private or query.is_private)
        matches.save(transaction, match)
        refusing_matches.append(match)
    for match in stored_matches.values():
        if match.is_refusal and match.state == "doubtful" and not match.needs_review:
            matches.delete(transaction, match)
        elif match.is_refusal:
            matches.save(transaction, replace(match, is_refusal=False))
    return refusing_matches


def _shown_part(announced: Demographics, own: Demographics) -> Demographics:
    """Remove the contacts and numbers that the institution does not know, because she has refused to share them."""
    return replace(
        announced,
        names=announced.names[:1],
        addresses=tuple(address for address in announced.addresses if address in own.addresses),
        telephones=tuple(telephone for telephone in announced.telephones if telephone in own.telephones),
        numbers=tuple(number for number in announced.numbers if number in own.numbers),
    )


async def announce(turn: Turn, standing: Standing) -> None:
    """Send the other providers a choice that was recorded for this account, or withdraw one that has ended.

    The operators of those who know her can see the sender. A Part 2 programme therefore announces nothing, and a hidden
    patient's provider announces only a refusal.
    """
    registration, own = (
        turn.registration,
        await turn.judge(partial(permissions.own_choice, account=turn.account)),
    )
    is_refusal = standing.has_refused and own is not None and own.decision == REFUSED
    is_agreement = standing.has_agreed_here and turn.rule.default == "opt-in"
    is_announced = not turn.is_part2 and (is_refusal or (is_agreement and not registration.is_hidden))
    tags, repeat_ms = (
        registration.tags if is_announced else (),
        REPEAT_REFUSAL_MS if is_refusal else REPEAT_AGREEMENT_MS,
    )
    query = Query(turn.account, registration.demographics, is_private=registration.is_hidden)
    earlier = registration.announcement
    if not tags and earlier is None:
        return
    content = turn.database.lookup(
        "exchange.announced", repr((is_refusal, tags, is_refusal and msgspec.msgpack.encode(query)))
    )
    if earlier is None or earlier.content != content or (tags and earlier.time_ms + repeat_ms <= turn.now_ms):
        announcement = Announcement(earlier.id if earlier else random(ID_BYTES), content, turn.now_ms)
        await turn.change(lambda stored: replace(stored, announcement=announcement))
    else:
        announcement = earlier

    def request_for(member: bytes) -> Announce:
        if tags and is_refusal:
            encrypted = queries.encrypt_query(member, tags, query)
            return Announce(announcement.id, encrypted.locators, encrypted.query)
        return Announce(
            announcement.id, [Locator(queries.locator_id(member, tag)) for tag in tags[:AGREEMENT_LOCATORS]]
        )

    waiting_members = [member for member in turn.other_providers if member not in announcement.members]
    answers = await ask_each(waiting_members, lambda member: turn.members.call(member, request_for(member)))
    errors = [answer for answer in answers.values() if isinstance(answer, Refused)]
    turn.errors += errors
    if answers or not tags:
        reached = (*announcement.members, *(member for member, answer in answers.items() if answer is None))
        remaining = replace(announcement, members=reached) if tags or errors else None
        await turn.change(lambda stored: replace(stored, announcement=remaining))
    if tags:
        turn.return_at(announcement.time_ms + repeat_ms)
