"""Correct a record by superseding it with a new one, and notify its readers.

The ledger notifies the patient and every reader of the old version in the access log
(`contracts.writing.corrections`). The author must notify its own staff, whose reads bypass the ledger.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import next_chain
from consilium.client.operations.network.history import RecordLine, in_parts
from consilium.client.operations.network.rules import shared_version
from consilium.client.operations.records.readers import ReadBy, readers_of
from consilium.client.session import Session, slices
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.contracts.writing import corrections, writing
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Operation

SHARED_VERSION_MIN: Final = 4
"""The first protocol version that supports corrections."""
HIDDEN_RANK: Final = 3
"""The sort rank of records that a reader cannot see, which is after all others."""


async def can_correct(session: Session) -> bool:
    """Return whether the network's protocol version supports corrections.

    Returns:
        True from protocol version SHARED_VERSION_MIN on.
    """
    return await shared_version(session) >= SHARED_VERSION_MIN


async def correct(session: Session, outdated: Mapping[bytes, bytes]) -> dict[bytes, tuple[ReadBy, ...]]:
    """Supersede records with corrected versions. A retry resumes safely, but may notify readers again.

    Args:
        session: The session of the institution that authored the records.
        outdated: Maps each new record's id to the id that it replaces, all for one patient.

    Returns:
        The notified readers of each old record.

    Raises:
        Refused: `corrections.*`, or `rules.missing` if the protocol version has no corrections.
    """
    if not outdated:
        return {}
    if not await can_correct(session):
        raise Refused("rules.missing", f"corrections require protocol version {SHARED_VERSION_MIN}")
    readers = await _readers_by_record(session, outdated)
    for batch in slices(_all_operations(outdated, readers)):
        await session.submit(batch)
    return readers


async def correction_operations(session: Session, outdated: Mapping[bytes, bytes]) -> list[Operation]:
    """Build the operations that `correct` submits, for the transaction that also completes the new records' bundle.

    Args:
        outdated: Maps each new record's id to the id that it replaces, all for one patient.

    Returns:
        The operations. Those that link the versions come before those that only notify further readers.

    Raises:
        Refused: `corrections.unknown_record`.
    """
    return _all_operations(outdated, await _readers_by_record(session, outdated)) if outdated else []


def _all_operations(
    outdated: Mapping[bytes, bytes], readers: Mapping[bytes, Sequence[ReadBy]]
) -> list[Operation]:
    operations_by_correction = [
        _operations(new_record, old_record, readers[old_record])
        for new_record, old_record in outdated.items()
    ]
    return [
        *(linking_operation for linking_operation, *_ in operations_by_correction),
        *(notification for _, *notifications in operations_by_correction for notification in notifications),
    ]


async def _readers_by_record(
    session: Session, outdated: Mapping[bytes, bytes]
) -> dict[bytes, tuple[ReadBy, ...]]:
    records_by_id: dict[bytes, records.Record] = {}
    for old_id in outdated.values():
        record = await session.state(records.RECORDS, old_id)
        if record is None:
            raise Refused("corrections.unknown_record", old_id.hex())
        records_by_id[old_id] = record
    state = CertifiedState(session.rpc)
    first_record = next(iter(records_by_id.values()))
    patient = await state.judge(lambda reader: records.patient_of(reader, first_record))
    return await readers_of(session, patient, records_by_id)


async def newest(session: Session, named: Sequence[bytes]) -> list[bytes]:
    """Return the current version of each record, which is the record itself if it was never corrected.

    Args:
        named: The records' ids.

    Returns:
        The ids of the current versions, in the same order.
    """
    state = CertifiedState(session.rpc)
    return await in_parts(named, lambda record: state.judge(partial(_newest, record=record)))


def newest_lines(lines: Sequence[RecordLine], shown: Sequence[RecordLine]) -> list[RecordLine]:
    """Return the entries of `shown` that no other shown record supersedes.

    Args:
        lines: All entries from `history.records_of`, which link records to their corrections.
        shown: The entries to filter.

    Returns:
        The remaining entries, in their original order.
    """
    ranks_by_record = {line.record: writing.confirmation_rank(line.written) for line in shown}
    newest_ids = newest_of(ranks_by_record, {line.record: line.later for line in lines})
    return [line for line in shown if line.record in newest_ids]


def newest_of(shown: Mapping[bytes, int], later: Mapping[bytes, bytes | None]) -> set[bytes]:
    """Return the records of `shown` that no other shown record supersedes.

    An unconfirmed record never supersedes a confirmed one.

    Args:
        shown: Each record's confirmation rank (`writing.confirmation_rank`), by id.
        later: The id of each record's correction, or None.

    Returns:
        The ids of the remaining records.
    """

    def is_corrected(record: bytes) -> bool:
        successor = later.get(record)
        while successor is not None and shown.get(successor, HIDDEN_RANK) > shown[record]:
            successor = later.get(successor)
        return successor is not None

    return {record for record in shown if not is_corrected(record)}


def _newest(state: StateReader, record: bytes) -> bytes:
    """Return a record's newest visible version with the same or a better confirmation rank."""
    versions = corrections.versions_of(state, record)
    while (next_chain_start := next_chain(state, versions[-1], versions)) is not None:
        versions += corrections.versions_of(state, next_chain_start)
    if versions[-1] == record:
        return record
    own_rank = _confirmation_rank(state, record)
    later_versions = versions[versions.index(record) + 1 :]
    return next(
        (version for version in reversed(later_versions) if _confirmation_rank(state, version) <= own_rank),
        record,
    )


def _confirmation_rank(state: StateReader, record: bytes) -> int:
    record_state = records.visible_record(state, record)
    if record_state is None:
        return HIDDEN_RANK
    return writing.confirmation_rank(writing.WRITTEN.get(state, record_state.author, record_state.bundle))


def _operations(new_record: bytes, old_record: bytes, readers: Sequence[ReadBy]) -> list[Operation]:
    """Build the correction operations that notify each reader once, split if one operation cannot list them all."""
    last_read_by_reader = {read.reader: read for read in readers}
    readings = [
        corrections.Reading(read.transaction, read.operation, read.verdict)
        for read in last_read_by_reader.values()
    ]
    batch_size = corrections.READINGS_MAX
    batches = [readings[start : start + batch_size] for start in range(0, len(readings), batch_size)] or [[]]
    return [
        operation("corrections.correct", corrections.Correct(new_record, old_record, batch))
        for batch in batches
    ]
