"""Apply the connector's exclusions to a reviewer's replay of a resource that the connector has held.

The gateway that replays cannot ask the source server, so the connector stores keyed hashes of its patient lists.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from consilium.client.operations.consent.preferences import preferences_of
from consilium.client.session import Session
from consilium.database import Database, people
from consilium.gateway.protocols.connector.members import DESCRIBED, Members, terms_of
from consilium.gateway.protocols.connector.skipped import SkippedResources
from consilium.gateway.protocols.connector.state_store import (
    SyncStateStore,
    source_id,
    source_name,
    stored_sources,
)
from consilium.gateway.protocols.connector.versions import PATIENT, Version, parse_versions
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.erasure import identifier_hashes
from consilium.ingest.review import items
from consilium.ingest.review.bundles import decode_changes
from consilium.ingest.review.items import Item

_LISTS: Final = "lists"
_ACCOUNT_REFERENCE: Final = re.compile(r"Patient/([0-9a-f]{32})")
_OPTED_OUT: Final = "the patient has opted out of the connector's import. Discard the item."


class _Lists(msgspec.Struct, frozen=True):
    """The hashed terms of the opt-out lists and of the followed Group, in hexadecimal."""

    opted_out: frozenset[str]
    has_opted_out_identifiers: bool
    group: frozenset[str] | None


def save_lists(store: SyncStateStore, opted_out: Members, group: Members | None) -> None:
    """Store the lists that the connector has just read. This blocks."""

    def hashes(members: Members, *, is_opt_out: bool) -> frozenset[str]:
        return frozenset(store.term_hash(term).hex() for term in members.terms(is_opt_out=is_opt_out))

    group_hashes = None if group is None else hashes(group, is_opt_out=False)
    lists = _Lists(hashes(opted_out, is_opt_out=True), bool(opted_out.identifiers), group_hashes)
    store.set_value(_LISTS, msgspec.to_builtins(lists))


def forget_lists(store: SyncStateStore) -> None:
    """Stop all replays, because an opt-out list has become unreadable. This blocks."""
    store.set_value(_LISTS, None)


async def objection_to(session: Session, database: Database, item: Item, original: bytes) -> str | None:
    """Return why an item must not be replayed, or None if it may be, or is not the connector's.

    Raises Refused `review.bad_original`, `database.*` or `rpc.*`.
    """
    objection, accounts = await asyncio.to_thread(_apply_lists, database, item, original)
    for account in () if objection else accounts:
        if (await preferences_of(session, account)).opt_out:
            return _OPTED_OUT
    return objection


def _apply_lists(database: Database, item: Item, original: bytes) -> tuple[str | None, Collection[bytes]]:
    """Return the lists' objection, if they have one, and the accounts that would receive the records."""
    description, base = item.description, item.description.source
    source = source_id(database, source_name(base))
    if "://" not in base or source not in stored_sources(database):
        return None, ()
    versions: list[Version] = []
    unreadable = [original]
    if description.format == items.CHANGES:
        resources = [change.resource for change in decode_changes(original) if change.resource is not None]
        if not resources:  # A deletion applies to an excluded patient too.
            return None, ()
        versions, unreadable = parse_versions(resources, base)
    store = SyncStateStore(database, source, base)
    if (lists := msgspec.convert(store.get_value(_LISTS), _Lists | None)) is None:
        return "the connector has not read its patient lists. Run it, and replay again.", ()
    accounts = _accounts(database, item, versions)
    if not lists.opted_out and lists.group is None:
        return None, accounts
    # The ingestion queue can find a patient in more ways than the connector, so the reviewer must name her.
    if description.assigned is None and (
        unreadable
        or not all(version.patient or version.is_shared for version in versions)
        or len({version.patient for version in versions} - {""}) != 1
    ):
        return "assign the item to its patient, so that the connector's patient lists can be applied.", ()
    is_redirected = description.assigned is not None and description.assigned not in description.accounts
    hashes = _term_hashes(database, store, base, accounts, [] if is_redirected else versions)
    return _objection(lists, hashes, is_described=store.term_hash(DESCRIBED).hex() in hashes), accounts


def _objection(lists: _Lists, hashes: set[str], *, is_described: bool) -> str | None:
    if not lists.opted_out.isdisjoint(hashes):
        return _OPTED_OUT
    if lists.group is not None and lists.group.isdisjoint(hashes):
        return "the patient is not known to be in the Group that the connector follows."
    if lists.has_opted_out_identifiers and not is_described:
        return (
            "the connector does not know this patient's identifiers, which its opt-out list may contain. "
            "Update her Patient resource on the server, or let the record refer to it."
        )
    return None


def _accounts(database: Database, item: Item, versions: Sequence[Version]) -> set[bytes]:
    """Return the accounts to which a replay may write, and those that are merged with them."""
    description = item.description
    accounts = {description.assigned} if description.assigned else set(description.accounts)
    skipped, journal = SkippedResources(database, description.source), IntakeJournal(database)
    for version in () if description.assigned else versions:
        accounts.update(skipped.accounts(version.patient) if version.patient else ())
        if account_reference := _ACCOUNT_REFERENCE.fullmatch(version.patient):
            accounts.add(bytes.fromhex(account_reference[1]))
        for key in skipped.numbers(version) if version.resource_type == PATIENT else ():
            accounts.update(filter(None, (known.identity for known in journal.known_by(key))))
    database.prepare(people.SCHEMA)
    with database.read() as transaction:
        return {merged for account in accounts for merged in people.person_in(transaction, account).merged}


def _term_hashes(
    database: Database,
    store: SyncStateStore,
    base: str,
    accounts: Collection[bytes],
    versions: Sequence[Version],
) -> set[str]:
    """Return the hashed terms of the server's patients whom the accounts or the resources name."""
    references, hasher = {version.patient for version in versions} - {""}, QueueHasher.of(database)
    marks = {hasher.hash_reference(f"{base}/{reference}") for reference in references}
    with database.read() as transaction:
        marks.update(mark for account in accounts for mark in identifier_hashes(transaction, account))
    terms = {term for version in versions if version.resource_type == PATIENT for term in terms_of(version)}
    terms.update(("patient", reference) for reference in references)
    return {term_hash.hex() for term_hash in (*store.term_hashes(marks), *map(store.term_hash, terms))}
