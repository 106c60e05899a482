"""Bring the import journal up to date with the records that the institution has written to a patient's chart.

The journal lacks the records that the SDK or release 499cb9f wrote. After a restore, it also lacks those that are newer
than the backup. Release ef180154 stored too little about each record to order its versions. The institution can decrypt
its own records, so it fingerprints such records once.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.events import events_of, wait_until_visible
from consilium.client.operations.charts.moving import open_own
from consilium.client.operations.network.history import RecordLine, in_parts, records_of
from consilium.client.rpc import BEFORE_ALL, Cursor
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ingest.matching.catching_up import require_repaired
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    Withdrawal,
    derived_references,
    parse,
)
from consilium.ingest.matching.legacy_cda import LegacyDocuments
from consilium.ingest.matching.message_keys import MessageKeys
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX

if TYPE_CHECKING:  # The SDK uses this module without loading the database layer.
    from consilium.ingest.matching.journal import IntakeJournal

READ_AT_ONCE_MAX: Final = 16
"""The number of records that are decrypted together, which bounds the memory."""
_REPAIRABLE: Final = ("vault.unknown", "vault.damaged")
_UNREADABLE: Final = (*_REPAIRABLE, "vault.deleted", "vault.oversized", "sealing.", "erasure.")
_FHIR_JSON: Final = "application/fhir+json"


Fingerprinted = tuple[RecordLine, RecordFingerprint]


class OwnRecord(NamedTuple):
    """A decrypted record of the institution. `resource` is empty if it is not a FHIR resource."""

    header: HeaderFields
    resource: Mapping[str, Any]
    raw: bytes = b""


class Reconciliation(NamedTuple):
    """The result of `reconcile`.

    Attributes:
        missing: The new fingerprints, which the caller must store.
        cursor: The position to pass as `after` next time, with which an unchanged chart costs one request.
        is_complete: False if a record could not be read, so that a later comparison of the whole chart must retry it.
    """

    missing: list[Fingerprinted]
    cursor: Cursor
    is_complete: bool = True


async def read_own_record(
    session: Session, record_id: bytes, *, skips_missing: bool = False
) -> OwnRecord | None:
    """Decrypt one of the institution's records, or return None if it is permanently unreadable.

    With `skips_missing`, the result is also None if the node has yet to fetch the record. The caller must then make no
    lasting change that depends on the record. Raises Refused `rpc.*` or `vault.*`.
    """
    record = await session.state(records.RECORDS, record_id)
    if record is None:
        return None
    try:
        decrypted_record = await open_own(session, record_id, record)
    except Refused as refusal:
        if refusal.code in _REPAIRABLE and not skips_missing:
            await require_repaired(session, [record_id])
            return await read_own_record(session, record_id, skips_missing=True)  # It may have just arrived.
        if refusal.code.startswith(_UNREADABLE):
            return None
        raise
    header = decrypted_record.header.fields
    try:
        return OwnRecord(
            header,
            parse(decrypted_record.payload) if header.media_type == _FHIR_JSON else {},
            decrypted_record.payload,
        )
    except ValueError, RecursionError:
        return OwnRecord(header, {})


async def read_versions(
    session: Session, versions: Sequence[RecordFingerprint], *, skips_missing: bool = False
) -> AsyncIterator[tuple[RecordFingerprint, OwnRecord | None]]:
    """Yield each version with the result of `read_own_record`, and raise as that does."""
    read = partial(read_own_record, session, skips_missing=skips_missing)
    for start in range(0, len(versions), READ_AT_ONCE_MAX):
        part = versions[start : start + READ_AT_ONCE_MAX]
        own_records = await in_parts([version.record for version in part], read)
        for pair in zip(part, own_records, strict=True):
            yield pair


async def reconcile(
    session: Session, journal: IntakeJournal, patient: bytes, after: Cursor | None = None
) -> Reconciliation:
    """Fingerprint the institution's records in a chart if their journal entries are missing or incomplete.

    Raises:
        Refused: `rpc.*`, `vault.*` or `database.*`.
    """
    event_kinds = [records.COMPLETED.name]
    events = [event async for event in events_of(session.rpc, event_kinds, patient, after or BEFORE_ALL)]
    cursor = events[-1].cursor if events else after or BEFORE_ALL
    bundles = [
        codec.decode(event.event.data, records.Completed, EVENT_BYTES_MAX)
        for event in events
        if event.event.subjects[1] == session.identity
    ]
    if not bundles:
        return Reconciliation([], cursor)
    if after is not None:
        is_known = await journal.database.read_grouped(
            journal.has_finished, [completion.bundle for completion in bundles]
        )
    else:
        is_known = await asyncio.to_thread(_knows_chart, journal, patient, bundles)
    if is_known:
        return Reconciliation([], cursor)
    record_lines = await own_lines(session, patient)
    fingerprints_by_record = await asyncio.to_thread(_load_fingerprints, journal, patient)
    if unknown_bundles := {line.bundle for line in record_lines if line.record not in fingerprints_by_record}:
        # An import may have completed without receiving its receipt. Its own fingerprints are more accurate.
        await asyncio.to_thread(journal.finish, *unknown_bundles)
        await wait_until_visible(session.rpc)
        fingerprints_by_record = await asyncio.to_thread(_load_fingerprints, journal, patient)
    missing = await fingerprint_records(session, patient, record_lines, fingerprints_by_record)
    read_count = sum(bool(fingerprint.record) for _, fingerprint in missing)
    return Reconciliation(missing, cursor, read_count == len(_unknown(record_lines, fingerprints_by_record)))


async def own_lines(session: Session, patient: bytes) -> list[RecordLine]:
    """Return the institution's readable records in a chart, with all their versions."""
    lines = await records_of(session.rpc, patient)
    return [line for line in lines if line.visible and line.author == session.identity]


async def chart_fingerprints(session: Session, patient: bytes) -> list[RecordFingerprint]:
    """Return the fingerprints of the institution's records in a chart."""
    if not (record_lines := await own_lines(session, patient)):
        return []
    await wait_until_visible(session.rpc)
    return [fingerprint for _, fingerprint in await fingerprint_records(session, patient, record_lines, {})]


async def fingerprint_records(
    session: Session,
    patient: bytes,
    record_lines: Sequence[RecordLine],
    stored_fingerprints: Mapping[bytes, RecordFingerprint],
) -> list[Fingerprinted]:
    """Decrypt and fingerprint the records in `record_lines` that lack a complete stored fingerprint, oldest first.

    The status changes in their HL7 v2 messages follow, each with the line of its message.
    """
    missing_lines = _unknown(_oldest_first(record_lines), stored_fingerprints)
    if not missing_lines:
        return []
    fingerprinter, new_fingerprints, references_by_record = (
        Fingerprinter(session.wallet.root, patient),
        {},
        {},
    )
    legacy_documents, message_keys = LegacyDocuments(fingerprinter), MessageKeys(fingerprinter)
    for start in range(0, len(missing_lines), READ_AT_ONCE_MAX):
        record_ids = [line.record for line in missing_lines[start : start + READ_AT_ONCE_MAX]]
        for record_id, own_record in zip(
            record_ids,
            await in_parts(record_ids, lambda record_id: read_own_record(session, record_id)),
            strict=True,
        ):
            if own_record is not None:
                new_fingerprints[record_id] = fingerprint = await asyncio.to_thread(
                    _fingerprint, fingerprinter, legacy_documents, record_id, own_record
                )
                if fingerprint.is_original:
                    references_by_record[record_id] = derived_references(own_record.resource)
                if fingerprint.is_original and record_id not in stored_fingerprints:
                    await asyncio.to_thread(message_keys.read, fingerprint, own_record.resource)
    fingerprinted_lines = await asyncio.to_thread(
        _link_versions,
        record_lines,
        missing_lines,
        stored_fingerprints,
        new_fingerprints,
        references_by_record,
        message_keys,
    )
    linked_fingerprints = await asyncio.to_thread(
        legacy_documents.link, [fingerprint for _, fingerprint in fingerprinted_lines]
    )
    notes = [(line, note) for line in missing_lines for note in message_keys.notes.get(line.record, ())]
    return [
        (line, linked_fingerprints.get(fingerprint.record, fingerprint))
        for line, fingerprint in fingerprinted_lines
    ] + sorted(notes, key=lambda line_and_note: line_and_note[1].sent_at)


def _unknown(
    record_lines: Sequence[RecordLine], stored_fingerprints: Mapping[bytes, RecordFingerprint]
) -> list[RecordLine]:
    """Return the records that lack a complete stored fingerprint."""
    return [
        line
        for line in record_lines
        if line.record not in stored_fingerprints or not stored_fingerprints[line.record].kind
    ]


def _knows_chart(journal: IntakeJournal, patient: bytes, bundles: Sequence[records.Completed]) -> bool:
    """Return whether the journal has a full fingerprint of every record in the institution's bundles."""
    if not journal.has_finished(completion.bundle for completion in bundles):
        return False
    fingerprints = _load_fingerprints(journal, patient).values()
    return len(fingerprints) == sum(completion.count for completion in bundles) and all(
        fingerprint.kind for fingerprint in fingerprints
    )


def _load_fingerprints(journal: IntakeJournal, patient: bytes) -> dict[bytes, RecordFingerprint]:
    return {
        fingerprint.record: fingerprint for fingerprint in journal.recorded(patient) if fingerprint.record
    }


def _oldest_first(record_lines: Sequence[RecordLine]) -> list[RecordLine]:
    """Sort records by their time of recording, with every version after the one that it replaces."""
    lines_by_id, replacement_ids = (
        {line.record: line for line in record_lines},
        {line.later for line in record_lines},
    )
    ordered_lines = []
    for first_line in sorted(record_lines, key=lambda line: line.anchored_ms):
        line = None if first_line.record in replacement_ids else first_line
        while line is not None:
            ordered_lines.append(line)
            line = lines_by_id.get(line.later or b"")
    return ordered_lines


def _fingerprint(
    fingerprinter: Fingerprinter, legacy_documents: LegacyDocuments, record_id: bytes, own_record: OwnRecord
) -> RecordFingerprint:
    if not own_record.resource:
        return RecordFingerprint(
            record_id, record_id, record_id, b"", 0, b"", own_record.header.resource_type
        )
    fingerprint = fingerprinter.converted(
        fingerprinter.of(record_id, own_record.header, own_record.resource), own_record.resource, b""
    )
    legacy_documents.note(fingerprint, own_record.resource)
    is_final = fingerprint.stage is Stage.RETRACTED and "id" not in own_record.resource
    # Whether an erasure is pending is unknown, so a resource that returns starts a new record.
    return fingerprint._replace(withdrawal=Withdrawal.ERASED) if is_final else fingerprint


def _link_versions(
    record_lines: Sequence[RecordLine],
    missing_lines: Sequence[RecordLine],
    stored_fingerprints: Mapping[bytes, RecordFingerprint],
    new_fingerprints: Mapping[bytes, RecordFingerprint],
    references_by_record: Mapping[bytes, Sequence[str]],
    message_keys: MessageKeys,
) -> list[Fingerprinted]:
    """Link each new fingerprint to its previous version and to the original from which it was converted."""
    previous_ids = {line.later: line.record for line in record_lines if line.later}
    sources: dict[tuple[bytes, str], bytes] = {}
    for line in missing_lines:
        for reference in references_by_record.get(line.record, ()):
            for bundle in (line.bundle, b""):  # A large file is recorded in several bundles.
                sources.setdefault((bundle, reference), new_fingerprints[line.record].source)
    index, fingerprinted_lines = RecordIndex(stored_fingerprints.values()), []
    for line in missing_lines:
        if (fingerprint := new_fingerprints.get(line.record)) is None:
            continue
        if not fingerprint.is_original:
            source = sources.get((line.bundle, fingerprint.reference)) or sources.get(
                (b"", fingerprint.reference), b""
            )
            fingerprint = (
                fingerprint._replace(source=source)
                if source
                else fingerprint._replace(essence=b"", concept=b"", concept_names=b"")
            )
        if fingerprint.source:
            # Only the original has the sender's timestamp, by which versions are ordered.
            fingerprint = message_keys.with_key(fingerprint._replace(sent_ms=0))
        if (stored_fingerprint := stored_fingerprints.get(line.record)) is not None:
            fingerprint = fingerprint._replace(
                name=stored_fingerprint.name,
                content=stored_fingerprint.content,
                updated_ms=stored_fingerprint.updated_ms,
            )
        elif versions := index.find(previous_ids.get(line.record, b"")):
            previous_version = versions[-1]
            fingerprint = fingerprint._replace(
                earlier=previous_version.record,
                updated_ms=max(fingerprint.updated_ms, previous_version.updated_ms),
                key=fingerprint.key or previous_version.key,
                group=fingerprint.group or previous_version.group,
                sent_ms=max(fingerprint.sent_ms, previous_version.sent_ms),
            )
        index.add(fingerprint)
        fingerprinted_lines.append((line, fingerprint))
    return fingerprinted_lines
