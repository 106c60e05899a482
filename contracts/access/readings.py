"""Readings of an institution's own records: commitments to the log in which it wrote each of them down.

An institution opens what it recorded with a key of its own, and asks nobody. So that a curious colleague leaves a
proof, its node writes a line before it uses that key: who read, for what purpose, which records, signed by the reader.
Here stands what makes the log unchangeable afterwards: for each *batch* of lines how many there are, the Merkle root
over their hashes (RFC 6962), and the hash of the last, to which the next batch is chained.

A line has 32 random bytes, so nobody can test a guess against any of this: that an institution works is all that shows.
The lines themselves are shown to the patient whom they are about, with a proof that leads to the root
(`client.operations.charts.own_records`).
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Slot,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

FIRST: Final = bytes(32)
"""What the first line of a log is chained to."""
LINES_PER_BATCH_MAX: Final = 4_096
NUMBER_BYTES: Final = 8

Count = Annotated[int, msgspec.Meta(ge=1, le=LINES_PER_BATCH_MAX)]
_ROOT: Final = fields.Why("a Merkle root over salted hashes: each line can be proved, and none be guessed")
_LINES: Final = fields.Why("how many readings there were: a missing one must be seen")


class CommitReadings(codec.Wire, frozen=True):
    """`readings.commit`: by an institution, about the lines of its log that follow those committed before. `previous`
    is the hash of the last of these (zeros where there is none), `last` that of the last new one."""

    previous: Annotated[codec.Bytes32, fields.CHAINED]
    last: Annotated[codec.Bytes32, fields.CHAINED]
    count: Annotated[Count, _LINES]
    root: Annotated[codec.Bytes32, _ROOT]


class ReadingsCommitted(codec.Wire, frozen=True):
    """The data of `readings.committed`. `batch` counts from 1, and so does `first`, the place of the first line."""

    batch: Annotated[codec.Uint, fields.SEQUENCE]
    first: Annotated[codec.Uint, fields.SEQUENCE]
    count: Annotated[codec.Uint, _LINES]


class ReadingLog(codec.Wire, frozen=True):
    """How far an institution's log is committed: batches, lines, the last line's hash."""

    batches: Annotated[codec.Uint, fields.SEQUENCE]
    lines: Annotated[codec.Uint, _LINES]
    last: Annotated[codec.Bytes32, fields.CHAINED]


class ReadingBatch(codec.Wire, frozen=True):
    """One commitment, for ever."""

    first: Annotated[codec.Uint, fields.SEQUENCE]
    count: Annotated[codec.Uint, _LINES]
    root: Annotated[codec.Bytes32, _ROOT]
    committed_ms: fields.Time


LOGS: Final = Slot(keys.READING_LOG, (ID_BYTES,), ReadingLog, 64)
BATCHES: Final = Slot(keys.READING_BATCH, (ID_BYTES, NUMBER_BYTES), ReadingBatch, 64)
COMMITTED: Final = EventKind("readings.committed", ReadingsCommitted)

NOTHING_COMMITTED: Final = ReadingLog(0, 0, FIRST)


def log_of(state: StateReader, institution: bytes) -> ReadingLog:
    """How far an institution's log is committed."""
    return LOGS.get(state, institution) or NOTHING_COMMITTED


def batch_bytes(number: int) -> bytes:
    """A batch's number as a part of its key."""
    return number.to_bytes(NUMBER_BYTES, "big")


def _commit(body: CommitReadings, context: OperationContext) -> ReadingsCommitted:
    state, sender = context.state, context.sender
    if identity.require(state, sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", sender.hex())
    known = log_of(state, sender)
    if body.previous != known.last:
        raise Refused("readings.out_of_order", f"{known.lines} lines are committed")
    told = ReadingsCommitted(known.batches + 1, known.lines + 1, body.count)
    made = ReadingBatch(told.first, body.count, body.root, context.time_ms)
    BATCHES.put(state, made, sender, batch_bytes(told.batch))
    LOGS.put(state, ReadingLog(told.batch, known.lines + body.count, body.last), sender)
    COMMITTED.emit(context, [sender], told)
    return told


CONTRACT: Final = Contract(
    name="readings",
    operations=(
        OperationSpec("readings.commit", CommitReadings, _commit, ReadingsCommitted, quota=Quota.CARE),
    ),
    slots=(LOGS, BATCHES),
    events=(COMMITTED,),
)
