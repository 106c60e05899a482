"""The pairs of one of the institution's accounts and another provider's account that may be one person's."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace
from nacl.utils import random

from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.database import people
from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange import registrations, work
from consilium.database.exchange.registrations import Ending
from consilium.database.exchange.schema import MATCHES
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.ledger.errors import Refused

State = Literal["doubtful", "certain", "linked", "rejected"]
"""A `certain` pair waits for the other half of its link. A `rejected` pair is never linked automatically."""

REVIEWS_PER_PAGE: Final = 50


class Match(msgspec.Struct, frozen=True):
    """The institution's `account`, and the account `other` that the provider `member` holds.

    Attributes:
        demographics: Those of the other account, and `own_demographics` ours at the time of the match.
        record: The id of our half of the link, and `end` the id of the record that would end it.
        link: The complete document of a linked pair, or of an ended link that may yet prove to be wrong.
        is_refusal: Whether the other account has announced a refusal, which applies unless the pair is rejected.
        is_private: Whether the account's general records and its copy of a choice must not name the other provider.
        needs_review: Whether only a reviewer may link the pair.
        reviewer: The name of the person who has confirmed or rejected the pair.
        must_tell: Whether the other provider still needs the link, or news of the review.
        was_undone: Whether the pair was linked, and proved to be two people.
        merged_with: Our account whose link to `other` this pair has joined, because staff have merged the two.
    """

    account: bytes
    other: bytes
    member: bytes
    state: State
    time_ms: int
    demographics: Demographics
    own_demographics: Demographics
    record: bytes = b""
    end: bytes = b""
    link: bytes = b""
    is_refusal: bool = False
    is_private: bool = False
    needs_review: bool = False
    reviewer: str = ""
    must_tell: bool = False
    was_undone: bool = False
    merged_with: bytes | None = None


def find(transaction: DatabaseTransaction, account: bytes, other: bytes) -> Match | None:
    """Return a pair, or None."""
    value = transaction.execute(
        sa.select(MATCHES.c.value).where(_is_pair(transaction, account, other))
    ).scalar()
    return None if value is None else transaction.unpack(value, Match)


def of_account(transaction: DatabaseTransaction, account: bytes) -> list[Match]:
    """Return an account's pairs."""
    return [transaction.unpack(row.value, Match) for row in transaction.rows_of(MATCHES, account)]


def of_other(transaction: DatabaseTransaction, other: bytes) -> list[Match]:
    """Return the pairs of another provider's account."""
    query = sa.select(MATCHES.c.value).where(MATCHES.c.other == transaction.database.patient_ref(other))
    return [transaction.unpack(value, Match) for value in transaction.execute(query).scalars().all()]


def certain_accounts(transaction: DatabaseTransaction, account: bytes) -> dict[bytes, bytes]:
    """Return the holder of each account that is linked to this one, or whose refusal was certainly its patient's."""
    registration = registrations.find(transaction, account)
    return {
        refuser.account: refuser.member for refuser in (registration.refusers if registration else ())
    } | {match.other: match.member for match in of_account(transaction, account) if match.state == "linked"}


def of_merged_accounts(transaction: DatabaseTransaction, account: bytes) -> list[Match]:
    """Return the complete links of the accounts that are merged with this one, unless they rest on a merge too."""
    return [
        match
        for merged_account in people.person_in(transaction, account).other_merged
        for match in of_account(transaction, merged_account)
        if match.state == "linked" and not match.must_tell and match.merged_with is None
    ]


def queue_merged_accounts(transaction: DatabaseTransaction, account: bytes) -> None:
    """Queue the accounts that are merged with this one, because they must join or leave one of its links."""
    for merged_account in people.person_in(transaction, account).other_merged:
        work.request(transaction, merged_account)


def doubtful(transaction: DatabaseTransaction, skipped_count: int = 0) -> list[Match]:
    """Return a page of the pairs that wait for a reviewer, oldest first."""
    query = sa.select(MATCHES.c.value).where(MATCHES.c.state == "doubtful").order_by(MATCHES.c.day)
    values = transaction.execute(query.offset(skipped_count).limit(REVIEWS_PER_PAGE)).scalars().all()
    return [transaction.unpack(value, Match) for value in values]


def save(transaction: DatabaseTransaction, match: Match) -> None:
    """Store a pair, unless either account has been erased."""
    owner, other = map(transaction.database.patient_ref, (match.account, match.other))
    if not transaction.refused_among(MATCHES, [owner, other]):
        row = {"patient": owner, "other": other, "state": match.state, "day": match.time_ms // DAY_MS}
        transaction.upsert(MATCHES, {**row, "value": transaction.pack(owner, match)})


def delete(transaction: DatabaseTransaction, match: Match) -> None:
    """Delete a pair."""
    transaction.execute(MATCHES.delete().where(_is_pair(transaction, match.account, match.other)))


def conflicts(transaction: DatabaseTransaction, match: Match, *, is_merged: bool = False) -> bool:
    """Return whether linking a pair would join two accounts that must not be joined without a review.

    That is so if the account has a link to another account of the same provider, or to one that a veto separates from
    the new one. It is also so if the other account has a link to another of our patients, or if a link of the account
    was undone, because a third provider could link itself to both people. `is_merged` says that the pair joins a
    merged account's link, so that a second link to the same provider is expected.
    """
    own_accounts = people.person_in(transaction, match.account).merged
    own_matches = [own_match for account in own_accounts for own_match in of_account(transaction, account)]
    if any(own_match.was_undone for own_match in own_matches):
        return True
    rivals = [
        rival for rival in own_matches if rival.other != match.other and rival.state in ("certain", "linked")
    ]
    return any(
        (rival.member == match.member and not is_merged)
        or discovery.is_vetoed(rival.demographics, match.demographics)
        for rival in rivals
    ) or any(
        rival.state in ("certain", "linked") and rival.account not in own_accounts
        for rival in of_other(transaction, match.other)
    )


def signed(match: Match, link: Link, institution: Wallet) -> tuple[Match, Link]:
    """Sign our half of a link. A pair keeps its ids, so two providers that search at once make the same link."""
    match = replace(match, record=match.record or random(ID_BYTES), end=match.end or random(ID_BYTES))
    return match, document.signed_by_provider(link, institution, match.account, match.record, match.end)


def review(
    transaction: DatabaseTransaction, account: bytes, other: bytes, reviewer: str, *, is_same_person: bool
) -> None:
    """Store a reviewer's decision on a doubtful pair. Raises Refused `discovery.unknown_match`."""
    match, state = find(transaction, account, other), "certain" if is_same_person else "rejected"
    if match is not None and match.reviewer and (match.state == "rejected") != is_same_person:
        return  # The request was repeated.
    if match is None or match.state != "doubtful":
        raise Refused("discovery.unknown_match", account.hex())
    if match.link and not is_same_person:
        end_link(transaction, replace(match, reviewer=reviewer), match.time_ms, is_wrong=True)
        return
    save(
        transaction,
        replace(match, state=state, reviewer=reviewer, link=b"", needs_review=False, must_tell=True),
    )
    work.request(transaction, account)


def undo(transaction: DatabaseTransaction, account: bytes, other: bytes, reviewer: str, now_ms: int) -> None:
    """Undo a wrong link at the request of the institution's staff. Raises Refused `discovery.unknown_match`."""
    match = find(transaction, account, other)
    if match is None or match.state not in ("linked", "rejected"):
        raise Refused("discovery.unknown_match", account.hex())
    end_link(transaction, replace(match, reviewer=reviewer), now_ms, is_wrong=True)


def end_link(
    transaction: DatabaseTransaction, match: Match, now_ms: int, *, is_wrong: bool, is_told: bool = False
) -> None:
    """End a link, and queue its consequences. Unless it `is_wrong`, the pair waits for a reviewer.

    A wrong link also sends the account's other links to review, because one of them could still join the two people.
    """
    if match.state != "linked" and not (is_wrong and match.link):
        return
    ending = Ending(match.link, match.member, now_ms, is_wrong, is_told)
    registrations.change(
        transaction, match.account, lambda stored: replace(stored, endings=(*stored.endings, ending))
    )
    save(
        transaction,
        replace(
            match,
            state="rejected" if is_wrong else "doubtful",
            time_ms=now_ms,
            demographics=Demographics() if is_wrong else match.demographics,
            record=b"",
            end=b"",
            link=b"" if is_wrong else match.link,
            needs_review=not is_wrong,
            reviewer=match.reviewer if is_wrong else "",
            must_tell=False,
            was_undone=is_wrong,
            merged_with=None,
        ),
    )
    work.request(transaction, match.account)
    queue_merged_accounts(transaction, match.account)
    for account in people.person_in(transaction, match.account).merged if is_wrong else ():
        for other_match in of_account(transaction, account):
            end_link(transaction, other_match, now_ms, is_wrong=False)
            if other_match.state == "certain":  # The other half of this link may be on its way.
                save(transaction, replace(other_match, state="doubtful", needs_review=True, reviewer=""))


def _is_pair(transaction: DatabaseTransaction, account: bytes, other: bytes) -> sa.ColumnElement[bool]:
    owner, other_ref = map(transaction.database.patient_ref, (account, other))
    return (MATCHES.c.patient == owner) & (MATCHES.c.other == other_ref)
