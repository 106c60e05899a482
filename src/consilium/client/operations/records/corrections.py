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
HIDDEN_APART: Final = 3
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
    readers = await _readers(session, outdated)
    for part in slices(_all_operations(outdated, readers)):
        await session.submit(part)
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
    return _all_operations(outdated, await _readers(session, outdated)) if outdated else []


def _all_operations(
    outdated: Mapping[bytes, bytes], readers: Mapping[bytes, Sequence[ReadBy]]
) -> list[Operation]:
    each = [_operations(new, old, readers[old]) for new, old in outdated.items()]
    return [*(first for first, *_ in each), *(one for _, *further in each for one in further)]


async def _readers(session: Session, outdated: Mapping[bytes, bytes]) -> dict[bytes, tuple[ReadBy, ...]]:
    known: dict[bytes, records.Record] = {}
    for old in outdated.values():
        record = await session.state(records.RECORDS, old)
        if record is None:
            raise Refused("corrections.unknown_record", old.hex())
        known[old] = record
    state = CertifiedState(session.rpc)
    first = next(iter(known.values()))
    patient = await state.judge(lambda reader: records.patient_of(reader, first))
    return await readers_of(session, patient, known)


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
    parts = {line.record: writing.confirmation_rank(line.written) for line in shown}
    standing = newest_of(parts, {line.record: line.later for line in lines})
    return [line for line in shown if line.record in standing]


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
        after = later.get(record)
        while after is not None and shown.get(after, HIDDEN_APART) > shown[record]:
            after = later.get(after)
        return after is not None

    return {one for one in shown if not is_corrected(one)}


def _newest(state: StateReader, record: bytes) -> bytes:
    """Return a record's newest visible version with the same or a better confirmation rank."""
    versions = corrections.versions_of(state, record)
    while (following := next_chain(state, versions[-1], versions)) is not None:
        versions += corrections.versions_of(state, following)
    if versions[-1] == record:
        return record
    own = _apart(state, record)
    after = versions[versions.index(record) + 1 :]
    return next((one for one in reversed(after) if _apart(state, one) <= own), record)


def _apart(state: StateReader, record: bytes) -> int:
    known = records.visible_record(state, record)
    if known is None:
        return HIDDEN_APART
    return writing.confirmation_rank(writing.WRITTEN.get(state, known.author, known.bundle))


def _operations(new: bytes, old: bytes, readers: Sequence[ReadBy]) -> list[Operation]:
    """Build the correction operations that notify each reader once, split if one operation cannot list them all."""
    last = {one.reader: one for one in readers}
    named = [corrections.Reading(one.transaction, one.operation, one.verdict) for one in last.values()]
    most = corrections.READINGS_MAX
    parts = [named[start : start + most] for start in range(0, len(named), most)] or [[]]
    return [operation("corrections.correct", corrections.Correct(new, old, part)) for part in parts]
