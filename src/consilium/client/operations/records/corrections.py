"""Correct a record by superseding it with a new one, and notify its readers.

The ledger notifies the patient and every reader of the old version in the access log
(`contracts.writing.corrections`). The author must notify its own staff, whose reads bypass the ledger.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import next_chain, standing_of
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
    old_ids_by_new_id: Mapping[bytes, bytes], readers_by_record: Mapping[bytes, Sequence[ReadBy]]
) -> list[Operation]:
    operations_by_correction = [
        _operations(new_record_id, old_record_id, readers_by_record[old_record_id])
        for new_record_id, old_record_id in old_ids_by_new_id.items()
    ]
    return [
        *(linking_operation for linking_operation, *_ in operations_by_correction),
        *(notification for _, *notifications in operations_by_correction for notification in notifications),
    ]


async def _readers_by_record(
    session: Session, old_ids_by_new_id: Mapping[bytes, bytes]
) -> dict[bytes, tuple[ReadBy, ...]]:
    records_by_id: dict[bytes, records.Record] = {}
    for old_id in old_ids_by_new_id.values():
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
    return await in_parts(named, lambda record_id: state.judge(partial(_newest, record_id=record_id)))


def newest_lines(lines: Sequence[RecordLine], shown: Sequence[RecordLine]) -> list[RecordLine]:
    """Return the entries of `shown` that no other shown record supersedes.

    Args:
        lines: All entries from `history.records_of`, which link records to their corrections.
        shown: The entries to filter.

    Returns:
        The remaining entries, in their original order.
    """
    ranks_by_record = {
        record_summary.record: writing.confirmation_rank(record_summary.written) for record_summary in shown
    }
    newest_ids = newest_of(
        ranks_by_record, {record_summary.record: record_summary.later for record_summary in lines}
    )
    return [record_summary for record_summary in shown if record_summary.record in newest_ids]


def newest_of(shown: Mapping[bytes, int], later: Mapping[bytes, bytes | None]) -> set[bytes]:
    """Return the records of `shown` that no other shown record supersedes.

    An unconfirmed record never supersedes a confirmed one.

    Args:
        shown: Each record's confirmation rank (`writing.confirmation_rank`), by id.
        later: The id of each record's correction, or None.

    Returns:
        The ids of the remaining records.
    """

    def is_corrected(record_id: bytes) -> bool:
        successor_id = later.get(record_id)
        while successor_id is not None and shown.get(successor_id, HIDDEN_RANK) > shown[record_id]:
            successor_id = later.get(successor_id)
        return successor_id is not None

    return {record_id for record_id in shown if not is_corrected(record_id)}


def _newest(state: StateReader, record_id: bytes) -> bytes:
    """Return the id of a record's newest visible version, skipping versions that are less trusted than the record
    itself.

    A confirmed version is trusted most, then an unconfirmed one, and then one that the patient has hidden.
    """
    version_ids = corrections.versions_of(state, record_id)
    while (next_chain_start := next_chain(state, version_ids[-1], version_ids)) is not None:
        version_ids += corrections.versions_of(state, next_chain_start)
    if version_ids[-1] == record_id:
        return record_id
    own_rank = _confirmation_rank(state, record_id)
    later_versions = version_ids[version_ids.index(record_id) + 1 :]
    return next(
        (
            version_id
            for version_id in reversed(later_versions)
            if _confirmation_rank(state, version_id) <= own_rank
        ),
        record_id,
    )


def _confirmation_rank(state: StateReader, record_id: bytes) -> int:
    record_state = records.visible_record(state, record_id)
    if record_state is None:
        return HIDDEN_RANK
    return writing.confirmation_rank(standing_of(state, record_id))


def _operations(new_record_id: bytes, old_record_id: bytes, readers: Sequence[ReadBy]) -> list[Operation]:
    """Build the correction operations that notify each reader once, split if one operation cannot list them all."""
    last_read_by_reader = {read.reader: read for read in readers}
    readings = [
        corrections.Reading(read.transaction, read.operation, read.verdict)
        for read in last_read_by_reader.values()
    ]
    batch_size = corrections.READINGS_MAX
    batches = [readings[start : start + batch_size] for start in range(0, len(readings), batch_size)] or [[]]
    return [
        operation("corrections.correct", corrections.Correct(new_record_id, old_record_id, batch))
        for batch in batches
    ]
