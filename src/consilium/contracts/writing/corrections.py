"""Corrections: a new version supersedes a record, and the old version's readers are notified.

Both versions must have the same authoring institution and patient, and only that institution can correct them. A
record's versions form a linear chain of at most VERSIONS_MAX. Access is unaffected: each version is an ordinary
record, and readers select the newest (`client.operations.charts.charts`).

The author lists the decisions under which the old version was read, and the ledger verifies each, so no one is
notified about a chart that they never saw. Erasing one version erases all of them. Corrections are available from
protocol version 4.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.access import access, accounting
from consilium.contracts.erasure import erasure
from consilium.contracts.erasure.erasure_types import (
    ERASURES,
    RECORDS_PER_ERASURE_MAX,
    CarryOutErasure,
    ErasureVerdict,
    RequestErasure,
)
from consilium.contracts.kernel import fields, keys, weights
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Slot,
)
from consilium.contracts.people.attestation import institution_of
from consilium.contracts.records import records
from consilium.contracts.writing.amended import amended
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

VERSIONS_MAX: Final = 32
READINGS_MAX: Final = 32
"""The maximum number of past access decisions that one correction lists, so that their readers are notified. Repeat the
correction to notify more readers.
"""


class Reading(codec.Wire, frozen=True):
    """A reference to a verdict that allowed reading the outdated record: its transaction, operation and index."""

    transaction: Annotated[codec.Bytes32, fields.REQUEST]
    operation: Annotated[accounting.OperationIndex, fields.REQUEST]
    verdict: Annotated[accounting.VerdictIndex, fields.REQUEST]


class Correct(codec.Wire, frozen=True):
    """`corrections.correct`: the author of both records, or one of its practitioners, supersedes the newest version
    `outdated` with `record`. The readers in `readings` are notified. Repeating the same pair notifies further readers.
    """

    record: fields.Id
    outdated: fields.Id
    readings: Annotated[
        list[Reading],
        msgspec.Meta(max_length=READINGS_MAX),
        fields.Why("the outdated version's readers, which the access log already shows"),
    ]


class Corrected(codec.Wire, frozen=True):
    """The data of `corrections.corrected`, for the patient and author, and of `corrections.read_before`, for a past
    reader and their institution.
    """

    record: fields.Id
    outdated: fields.Id
    patient: fields.Patient


class Version(codec.Wire, frozen=True):
    """A record's previous and next versions, and its 1-based version number."""

    number: Annotated[int, msgspec.Meta(ge=1, le=VERSIONS_MAX), fields.SEQUENCE]
    earlier: fields.Id | None
    later: fields.Id | None


VERSIONS: Final = Slot(keys.VERSION, (ID_BYTES,), Version, 64)
CORRECTED: Final = EventKind("corrections.corrected", Corrected)
READ_BEFORE: Final = EventKind("corrections.read_before", Corrected)


# --- queries ----------------------------------------------------------------------------------------------------------


def versions_of(state: StateReader, record_id: bytes) -> list[bytes]:
    """Return the ids of all versions of a record, oldest first. An uncorrected record is its only version."""
    version_ids = [record_id]
    version = VERSIONS.get(state, record_id)
    while version is not None and version.earlier is not None:
        version_ids.insert(0, version.earlier)
        version = VERSIONS.get(state, version.earlier)
    version = VERSIONS.get(state, record_id)
    while version is not None and version.later is not None:
        version_ids.append(version.later)
        version = VERSIONS.get(state, version.later)
    return version_ids


def was_read(record: records.Record, record_id: bytes, verdict: access.Verdict) -> bool:
    """Return whether a verdict allowed reading a record. A verdict that expired before the record was anchored does not
    count.
    """
    return access.opens(verdict, record, record_id) and record.anchored_ms < verdict.valid_until


# --- correcting -----------------------------------------------------------------------------------------------------


def _correct(body: Correct, context: OperationContext) -> None:
    state = context.state
    author = institution_of(state, context.sender)
    outdated_record = _require_authored_record(body.outdated, author, state)
    record = _require_authored_record(body.record, author, state)
    patient = records.patient_of(state, outdated_record)
    if records.patient_of(state, record) != patient:
        raise Refused("corrections.another_patient", body.record.hex())
    outdated_version = VERSIONS.get(state, body.outdated) or Version(1, None, None)
    if outdated_version.later != body.record:
        _supersede(body, outdated_version, context)
        CORRECTED.emit(
            context, _unique_subjects(patient, author), Corrected(body.record, body.outdated, patient)
        )
    context.charge(weights.FACT * len(body.readings))
    notified_readers: set[bytes] = set()
    for reading in body.readings:
        decision = access.DECISIONS.get(state, reading.transaction, access.operation_bytes(reading.operation))
        verdicts = [] if decision is None else decision.verdicts[reading.verdict : reading.verdict + 1]
        if decision is None or not any(
            was_read(outdated_record, body.outdated, verdict) for verdict in verdicts
        ):
            raise Refused("corrections.not_read", reading.transaction.hex())
        if decision.reader in notified_readers:
            continue
        notified_readers.add(decision.reader)
        subjects = _unique_subjects(decision.reader, decision.institution)
        READ_BEFORE.emit(context, subjects, Corrected(body.record, body.outdated, patient))


correct: Final = _correct
"""The handler of `corrections.correct`, for other contracts. Its own name is part of the frozen protocol versions."""


def _unique_subjects(*identities: bytes | None) -> list[bytes]:
    return list(dict.fromkeys(subject for subject in identities if subject is not None))


def _require_authored_record(record_id: bytes, author: bytes | None, state: StateReader) -> records.Record:
    """Return a visible record of this author, or raise Refused."""
    record, is_erased = records.known_record(state, record_id)
    if is_erased:
        raise Refused("erasure.erased", record_id.hex())
    if record is None:
        raise Refused("corrections.unknown_record", record_id.hex())
    if record.author != author:
        raise Refused("corrections.not_yours", record_id.hex())
    return record


def _supersede(body: Correct, outdated_version: Version, context: OperationContext) -> None:
    """Link a new version of a record to the outdated one.

    The outdated version must be the newest, and the new record must have no other versions. This prevents forks and
    cycles.
    """
    if outdated_version.later is not None:
        raise Refused(
            "corrections.outdated", f"record {outdated_version.later.hex()} has already replaced this record"
        )
    if body.record == body.outdated or VERSIONS.get(context.state, body.record) is not None:
        raise Refused("corrections.has_versions", body.record.hex())
    if outdated_version.number >= VERSIONS_MAX:
        raise Refused("corrections.too_many", f"a record can have at most {VERSIONS_MAX} versions")
    VERSIONS.put(context.state, msgspec.structs.replace(outdated_version, later=body.record), body.outdated)
    VERSIONS.put(context.state, Version(outdated_version.number + 1, body.outdated, None), body.record)


# --- erasing --------------------------------------------------------------------------------------------------------


def request_erasure(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Request an erasure, extended to all versions of the named records."""
    if body.records is not None:
        body = msgspec.structs.replace(body, records=with_versions(body.records, context))
    return erasure.request(body, context)


def carry_out_erasure(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    """Execute an erasure, including versions added during the contest period."""
    stored_erasure = ERASURES.get(context.state, body.erasure)
    if (
        stored_erasure is not None
        and stored_erasure.records is not None
        and stored_erasure.outcome == erasure.PENDING
    ):
        record_ids = with_versions(stored_erasure.records, context)
        ERASURES.put(context.state, msgspec.structs.replace(stored_erasure, records=record_ids), body.erasure)
    return erasure.carry_out(body, context)


def with_versions(record_ids: list[bytes], context: OperationContext) -> list[bytes]:
    """Return the named records in order, followed by their other unerased versions."""
    state = context.state
    other_versions: dict[bytes, None] = {}
    for record_id in record_ids:
        version_ids = versions_of(state, record_id)
        context.charge(weights.FACT * (len(version_ids) - 1))
        for version_id in version_ids:
            record = records.RECORDS.get(state, version_id)
            if version_id not in record_ids and record is not None and not records.is_erased(state, record):
                other_versions[version_id] = None
    if len(record_ids) + len(other_versions) > RECORDS_PER_ERASURE_MAX:
        detail = (
            f"{len(record_ids)} records have {len(other_versions)} further versions; "
            f"at most {RECORDS_PER_ERASURE_MAX} together"
        )
        raise Refused("erasure.too_large", detail)
    return [*record_ids, *other_versions]


CONTRACT: Final = Contract(
    name="corrections",
    operations=(OperationSpec("corrections.correct", Correct, _correct, quota=Quota.CARE),),
    slots=(VERSIONS,),
    events=(CORRECTED, READ_BEFORE),
)
ERASURE: Final = amended(
    erasure.CONTRACT, {"erasure.request": request_erasure, "erasure.carry_out": carry_out_erasure}
)
"""The erasure contract of version 1, extended to cover all versions of a record."""
