"""Bring the import journal up to date with the records that the institution has written to a patient's chart.

The journal lacks the records that the SDK or release 499cb9f wrote, and those from after the backup that it was
restored from. Release ef180154 stored too little about each record to order its versions. The institution can decrypt
its own records, so it fingerprints such records once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.events import events_of, wait_until_visible
from consilium.client.operations.charts.moving import open_own
from consilium.client.operations.network.history import RecordLine, in_parts, records_of
from consilium.client.rpc import BEFORE_ALL, Cursor
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    Withdrawal,
    derived_references,
    parse,
)
from consilium.ingest.matching.legacy_cda import LegacyDocuments
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

if TYPE_CHECKING:  # The SDK uses this module without loading the database layer.
    from consilium.ingest.matching.journal import IntakeJournal

READ_AT_ONCE_MAX: Final = 16
"""The number of records that are decrypted together, which bounds the memory."""
_UNREADABLE: Final = ("vault.unknown", "vault.deleted", "vault.oversized", "sealing.", "erasure.")
_FHIR_JSON: Final = "application/fhir+json"


Fingerprinted = tuple[RecordLine, RecordFingerprint]


class OwnRecord(NamedTuple):
    """A decrypted record of the institution. `resource` is empty if it is not a FHIR resource."""

    header: HeaderFields
    resource: Mapping[str, Any]
    raw: bytes = b""


async def read_own_record(session: Session, identifier: bytes) -> OwnRecord | None:
    """Decrypt one of the institution's records, or return None if it cannot be read. Raises Refused `rpc.*`."""
    record = await session.state(records.RECORDS, identifier)
    if record is None:
        return None
    try:
        opened = await open_own(session, identifier, record)
    except Refused as refusal:
        if refusal.code.startswith(_UNREADABLE):
            return None
        raise
    header = opened.header.fields
    try:
        return OwnRecord(
            header, parse(opened.payload) if header.media_type == _FHIR_JSON else {}, opened.payload
        )
    except (ValueError, RecursionError):
        return OwnRecord(header, {})


async def reconcile(
    session: Session, journal: IntakeJournal, patient: bytes, after: Cursor | None = None
) -> tuple[list[Fingerprinted], Cursor]:
    """Fingerprint the institution's records in a chart that the journal does not fully know. The caller stores them.

    Also return the position to pass as `after` next time, with which an unchanged chart costs one request.

    Raises:
        Refused: `rpc.*` or `database.*`.
    """
    kinds = [records.COMPLETED.name]
    events = [one async for one in events_of(session.rpc, kinds, patient, after or BEFORE_ALL)]
    cursor = events[-1].cursor if events else after or BEFORE_ALL
    bundles = [
        codec.decode(one.event.data, records.Completed, EVENT_BYTES_MAX)
        for one in events
        if one.event.subjects[1] == session.identity
    ]
    if not bundles:
        return [], cursor
    if after is not None:
        is_known = await journal.database.read_grouped(journal.has_finished, [one.bundle for one in bundles])
    else:
        is_known = await asyncio.to_thread(_knows_chart, journal, patient, bundles)
    if is_known:
        return [], cursor
    lines = await own_lines(session, patient)
    known = await asyncio.to_thread(_by_record, journal, patient)
    if unknown := {one.bundle for one in lines if one.record not in known}:
        # An import may have completed without learning so, and its own fingerprints are the better ones.
        await asyncio.to_thread(journal.finish, *unknown)
        await wait_until_visible(session.rpc)
        known = await asyncio.to_thread(_by_record, journal, patient)
    return await fingerprint_records(session, patient, lines, known), cursor


async def own_lines(session: Session, patient: bytes) -> list[RecordLine]:
    """Return the institution's readable records in a chart, with all their versions."""
    lines = await records_of(session.rpc, patient)
    return [one for one in lines if one.visible and one.author == session.identity]


async def fingerprint_records(
    session: Session, patient: bytes, lines: Sequence[RecordLine], known: Mapping[bytes, RecordFingerprint]
) -> list[Fingerprinted]:
    """Decrypt and fingerprint those of `own_lines` that are not fully `known`, oldest first."""
    missing = [one for one in _oldest_first(lines) if one.record not in known or not known[one.record].kind]
    if not missing:
        return []
    marks, found, sources = Fingerprinter(session.wallet.root, patient), {}, {}
    legacy = LegacyDocuments(marks)
    for start in range(0, len(missing), READ_AT_ONCE_MAX):
        some = [one.record for one in missing[start : start + READ_AT_ONCE_MAX]]
        for record, own in zip(
            some, await in_parts(some, lambda one: read_own_record(session, one)), strict=True
        ):
            if own is not None:
                found[record] = one = await asyncio.to_thread(_fingerprint, marks, legacy, record, own)
                if one.is_original:
                    sources[record] = derived_references(own.resource)
    completed = await asyncio.to_thread(_completed, lines, missing, known, found, sources)
    linked = await asyncio.to_thread(legacy.link, [one for _, one in completed])
    return [(line, linked.get(one.record, one)) for line, one in completed]


def _knows_chart(journal: IntakeJournal, patient: bytes, bundles: Sequence[records.Completed]) -> bool:
    """Return whether the journal has a full fingerprint of every record in the institution's bundles."""
    if not journal.has_finished(one.bundle for one in bundles):
        return False
    known = _by_record(journal, patient).values()
    return len(known) == sum(one.count for one in bundles) and all(one.kind for one in known)


def _by_record(journal: IntakeJournal, patient: bytes) -> dict[bytes, RecordFingerprint]:
    return {one.record: one for one in journal.recorded(patient) if one.record}


def _oldest_first(lines: Sequence[RecordLine]) -> list[RecordLine]:
    """Sort records by their time of recording, with every version after the one that it replaces."""
    by_id, later = {one.record: one for one in lines}, {one.later for one in lines}
    ordered = []
    for first in sorted(lines, key=lambda one: one.anchored_ms):
        line = None if first.record in later else first
        while line is not None:
            ordered.append(line)
            line = by_id.get(line.later or b"")
    return ordered


def _fingerprint(
    marks: Fingerprinter, legacy: LegacyDocuments, record: bytes, own: OwnRecord
) -> RecordFingerprint:
    if not own.resource:
        return RecordFingerprint(record, record, record, b"", 0, b"", own.header.resource_type)
    one = marks.converted(marks.of(record, own.header, own.resource), own.resource, b"")
    legacy.note(one, own.resource)
    is_final = one.stage is Stage.RETRACTED and "id" not in own.resource
    # Whether an erasure is pending is unknown, so a resource that returns starts a new record.
    return one._replace(withdrawal=Withdrawal.ERASED) if is_final else one


def _completed(
    lines: Sequence[RecordLine],
    missing: Sequence[RecordLine],
    known: Mapping[bytes, RecordFingerprint],
    found: Mapping[bytes, RecordFingerprint],
    derived: Mapping[bytes, Sequence[str]],
) -> list[Fingerprinted]:
    """Add to the new fingerprints their previous versions and their originals."""
    earlier = {one.later: one.record for one in lines if one.later}
    sources: dict[tuple[bytes, str], bytes] = {}
    for line in missing:
        for reference in derived.get(line.record, ()):
            for bundle in (line.bundle, b""):  # A large file is recorded in several bundles.
                sources.setdefault((bundle, reference), found[line.record].source)
    index, completed = RecordIndex(known.values()), []
    for line in missing:
        if (one := found.get(line.record)) is None:
            continue
        if not one.is_original:
            source = sources.get((line.bundle, one.reference)) or sources.get((b"", one.reference), b"")
            one = one._replace(source=source) if source else one._replace(essence=b"", concept=b"")
        if one.source:
            one = one._replace(
                sent_ms=0
            )  # The resource does not say which time its sender would be ordered by.
        if (stored := known.get(line.record)) is not None:
            one = one._replace(name=stored.name, content=stored.content, updated_ms=stored.updated_ms)
        elif versions := index.find(earlier.get(line.record, b"")):
            before = versions[-1]
            one = one._replace(
                earlier=before.record,
                updated_ms=max(one.updated_ms, before.updated_ms),
                key=before.key,
                group=before.group,
                sent_ms=max(one.sent_ms, before.sent_ms),
            )
        index.add(one)
        completed.append((line, one))
    return completed
