"""Compare a doubtful write or file with what its sender has written since, so that a replay undoes nothing.

For example, an order is refused for its patient's name, and waits for review. Its sender corrects the name, sends the
order again, and later cancels it. A replay of the first request must not make the order active again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, Final

from consilium.client.session import Session
from consilium.contracts.writing.corrections import VERSIONS
from consilium.database import Database
from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.writes.doubtful import sender_in
from consilium.gateway.protocols.writes.sender_ids import identifier_names
from consilium.gateway.protocols.writes.store import OWN_ID, Name, WriteStore
from consilium.ingest.matching.catching_up import require_blocks_of
from consilium.ingest.matching.fingerprints import RecordFingerprint, is_address, parse
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.moved_copies import facts_of
from consilium.ingest.matching.reconciliation import own_lines, read_own_record
from consilium.ingest.queue.api import Change
from consilium.ingest.review.items import Item
from consilium.ingest.validation.references import ABOUT

COMPARED_RECORDS_MAX: Final = 1_000
"""The most later records of the same types that a replay decrypts."""
_ADVICE: Final = (
    "Check the chart. Then discard this item, or edit its original to keep only what is still needed."
)


class Overtaken(Exception):
    """The reason why a reviewer must compare an item with the chart before it can be replayed."""


async def still_needed(
    session: Session, database: Database, review_item: Item, changes: Sequence[Change], *, is_checked: bool
) -> tuple[Change, ...]:
    """Return an item's changes without the resources whose ids the sender has written since.

    Raises:
        Overtaken: If the other changes may undo or repeat a later write, unless `is_checked` is set.
    """
    if (sender := sender_in(review_item.description.source)) is None:
        return tuple(changes)
    resources = await asyncio.to_thread(_patient_records, changes)
    own_ids = {
        position: Name(
            str(resource.get("resourceType")), OWN_ID, changes[position].reference.rpartition("/")[2]
        )
        for position, resource in resources.items()
    }
    identifiers = {
        position: [name for name in identifier_names(own_id.kind, resources[position]) if "|" in name.text]
        for position, own_id in own_ids.items()
    }
    names = {*own_ids.values(), *chain.from_iterable(identifiers.values())}
    stored_names = await asyncio.to_thread(lambda: WriteStore(database).resources_by_name(names, sender))
    later_names = {name for name, named in stored_names.items() if named[0].at_ms > review_item.held_ms}
    kept_changes = tuple(
        change for position, change in enumerate(changes) if own_ids.get(position) not in later_names
    )
    if is_checked:
        return kept_changes
    versions = await _recorded_versions(session, database, review_item)
    if await _has_later_version(session, kept_changes):
        raise Overtaken(f"a record that this request changes has been changed since. {_ADVICE}")
    # A resource with a known id continues its earlier version, so it cannot be doubled.
    unnamed = [position for position, own_id in own_ids.items() if own_id not in stored_names]
    if any(not later_names.isdisjoint(identifiers[position]) for position in unnamed):
        raise Overtaken(f"the sender has since written a record with the same identifier. {_ADVICE}")
    await _require_no_repetition(
        session, versions, review_item, [resources[position] for position in unnamed]
    )
    return kept_changes


async def require_no_later_import(
    session: Session, database: Database, review_item: Item, changes: Sequence[Change]
) -> None:
    """Raise Overtaken if a file's resource has no `meta.lastUpdated`, and its URL has since got other content."""
    untimed = {
        changes[position].reference: resource
        for position, resource in (await asyncio.to_thread(_patient_records, changes)).items()
        if is_address(changes[position].reference)
        and changes[position].version is None
        and not any("lastUpdated" in meta for meta in parts(resource.get("meta")))
    }
    if not untimed or (account := _account_of(review_item)) is None:
        return
    versions = await _recorded_versions(session, database, review_item)
    lines = await own_lines(session, account)
    later_ids = {line.record for line in lines if line.anchored_ms > review_item.held_ms and not line.later}
    for version in versions:
        if version.record in later_ids and version.reference in untimed:
            record = await read_own_record(session, version.record)
            if record and facts_of(record.resource) != facts_of(untimed[version.reference]):
                raise Overtaken(
                    f"the chart has since received another version of {version.reference}. {_ADVICE}"
                )


async def _recorded_versions(
    session: Session, database: Database, review_item: Item
) -> list[RecordFingerprint]:
    """Return the journal's records in an item's chart. Raises Refused `rpc.behind` if the node has yet to fetch one."""
    if (account := _account_of(review_item)) is None:
        return []
    versions = await asyncio.to_thread(lambda: IntakeJournal(database).recorded(account))
    await require_blocks_of(session, [version.record for version in versions if version.record])
    return versions


def _account_of(review_item: Item) -> bytes | None:
    description = review_item.description
    return description.assigned or next(iter(description.accounts), None)


def has_records(changes: Sequence[Change]) -> bool:
    """Return whether some changes write or delete a record about a patient. This is CPU-heavy."""
    return bool(_patient_records(changes)) or any(change.resource is None for change in changes)


def _patient_records(changes: Sequence[Change]) -> dict[int, Mapping[str, Any]]:
    """Return the resources that name a patient, by position. A sender repeats the others in every request."""
    resources = {
        position: parse(change.resource) for position, change in enumerate(changes) if change.resource
    }
    return {position: resource for position, resource in resources.items() if resource.keys() & set(ABOUT)}


async def _has_later_version(session: Session, changes: Sequence[Change]) -> bool:
    record_ids = [
        change.condition.record
        for change in changes
        if change.condition
        and change.condition.record
        and not (change.resource and parse(change.resource).get("resourceType") == "Patient")
    ]
    return any(version and version.later for version in await session.states(VERSIONS, record_ids))


async def _require_no_repetition(
    session: Session,
    versions: Sequence[RecordFingerprint],
    review_item: Item,
    resources: Sequence[Mapping[str, Any]],
) -> None:
    """Raise Overtaken if the item's chart may have received the facts of any of these resources since it was held."""
    if not resources or (account := _account_of(review_item)) is None:
        return
    resource_types = {resource.get("resourceType") for resource in resources}
    other_ids = {
        version.record for version in versions if version.kind and version.kind not in resource_types
    }
    lines = [
        line
        for line in await own_lines(session, account)
        if line.anchored_ms > review_item.held_ms and line.record not in other_ids
    ]
    held_facts = list(map(facts_of, resources))
    for line in sorted(lines, key=lambda line: line.anchored_ms)[:COMPARED_RECORDS_MAX]:
        record = await read_own_record(session, line.record)
        if record and facts_of(record.resource) in held_facts:
            raise Overtaken(f"the chart has since received the same {record.header.resource_type}. {_ADVICE}")
    if len(lines) > COMPARED_RECORDS_MAX and not all(resource.get("identifier") for resource in resources):
        raise Overtaken(
            f"a record has no identifier, and the chart has since received too many records to compare. {_ADVICE}"
        )
