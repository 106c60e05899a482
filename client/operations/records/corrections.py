"""Correcting records: the new version is a record of its own, takes the place of the old one, and its readers are told.

The ledger tells the patient, and everybody whom the access log shows to have read what is outdated
(`contracts.writing.corrections`). What the author's own staff read without the ledger, the author knows.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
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
"""Of the shared rules: since then they have corrections."""
HIDDEN_APART: Final = 3
"""What a reader does not get stands behind all that they do."""


async def can_correct(session: Session) -> bool:
    """Whether the network's rules have corrections."""
    return await shared_version(session) >= SHARED_VERSION_MIN


async def correct(session: Session, outdated: Mapping[bytes, bytes]) -> dict[bytes, tuple[ReadBy, ...]]:
    """Have records take the place of others: `outdated` has the old one for each new one, all of one patient, recorded
    by this session's institution. Returns who read each old one, and is told.

    Called again after it was cut off, it goes on: what is corrected already stays so, and is told once more. Raises
    Refused `corrections.*`, `rules.missing` where the network's rules have no corrections yet.
    """
    if not outdated:
        return {}
    if not await can_correct(session):
        raise Refused("rules.missing", f"corrections take version {SHARED_VERSION_MIN} of the shared rules")
    known: dict[bytes, records.Record] = {}
    for old in outdated.values():
        record = await session.state(records.RECORDS, old)
        if record is None:
            raise Refused("corrections.unknown_record", old.hex())
        known[old] = record
    state = CertifiedState(session.rpc)
    first = next(iter(known.values()))
    patient = await state.judge(lambda reader: records.patient_of(reader, first))
    readers = await readers_of(session, patient, known)
    for part in slices([one for new, old in outdated.items() for one in _operations(new, old, readers[old])]):
        await session.submit(part)
    return readers


async def newest(session: Session, named: Sequence[bytes]) -> list[bytes]:
    """For each of these records the version that counts: itself where nobody corrected it."""
    state = CertifiedState(session.rpc)
    return await in_parts(named, lambda record: state.judge(partial(_newest, record=record)))


def newest_lines(lines: Sequence[RecordLine], shown: Sequence[RecordLine]) -> list[RecordLine]:
    """Of the lines of a chart that are shown those that no other of them corrects."""
    parts = {line.record: writing.apart(line.written) for line in shown}
    standing = newest_of(parts, {line.record: line.later for line in lines})
    return [line for line in shown if line.record in standing]


def newest_of(shown: Mapping[bytes, int], later: Mapping[bytes, bytes | None]) -> set[bytes]:
    """Of these records those that no other of them corrects. `later` has what took a record's place, if anything, and
    `shown` the part of the chart in which each stands (`writing.apart`): what is not confirmed replaces nothing that
    is."""

    def is_corrected(record: bytes) -> bool:
        after = later.get(record)
        while after is not None and shown.get(after, HIDDEN_APART) > shown[record]:
            after = later.get(after)
        return after is not None

    return {one for one in shown if not is_corrected(one)}


def _newest(state: StateReader, record: bytes) -> bytes:
    """The newest visible version that stands in the same part of the chart, or in a better one."""
    versions = corrections.versions_of(state, record)
    if versions[-1] == record:
        return record
    own = _apart(state, record)
    after = versions[versions.index(record) + 1 :]
    return next((one for one in reversed(after) if _apart(state, one) <= own), record)


def _apart(state: StateReader, record: bytes) -> int:
    known = records.visible_record(state, record)
    if known is None:
        return HIDDEN_APART
    return writing.apart(writing.WRITTEN.get(state, known.author, known.bundle))


def _operations(new: bytes, old: bytes, readers: Sequence[ReadBy]) -> list[Operation]:
    """Each reader is told once; more of them than one operation names take several."""
    last = {one.reader: one for one in readers}
    named = [corrections.Reading(one.transaction, one.operation, one.verdict) for one in last.values()]
    most = corrections.READINGS_MAX
    parts = [named[start : start + most] for start in range(0, len(named), most)] or [[]]
    return [operation("corrections.correct", corrections.Correct(new, old, part)) for part in parts]
