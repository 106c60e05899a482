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
"""The maximum number of decisions in one operation. Repeat the correction to notify more readers."""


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


def versions_of(state: StateReader, record: bytes) -> list[bytes]:
    """Return the ids of all versions of a record, oldest first. An uncorrected record is its only version."""
    found = [record]
    known = VERSIONS.get(state, record)
    while known is not None and known.earlier is not None:
        found.insert(0, known.earlier)
        known = VERSIONS.get(state, known.earlier)
    known = VERSIONS.get(state, record)
    while known is not None and known.later is not None:
        found.append(known.later)
        known = VERSIONS.get(state, known.later)
    return found


def was_read(record: records.Record, identifier: bytes, verdict: access.Verdict) -> bool:
    """Return whether a verdict allowed reading a record. One that expired before the record was anchored did not."""
    return access.opens(verdict, record, identifier) and record.anchored_ms < verdict.valid_until


# --- correcting -----------------------------------------------------------------------------------------------------


def _correct(body: Correct, context: OperationContext) -> None:
    state = context.state
    author = institution_of(state, context.sender)
    outdated = _own(body.outdated, author, state)
    record = _own(body.record, author, state)
    patient = records.patient_of(state, outdated)
    if records.patient_of(state, record) != patient:
        raise Refused("corrections.another_patient", body.record.hex())
    before = VERSIONS.get(state, body.outdated) or Version(1, None, None)
    if before.later != body.record:
        _supersede(body, before, context)
        CORRECTED.emit(
            context, _unique_subjects(patient, author), Corrected(body.record, body.outdated, patient)
        )
    context.charge(weights.FACT * len(body.readings))
    told: set[bytes] = set()
    for reading in body.readings:
        decision = access.DECISIONS.get(state, reading.transaction, access.operation_bytes(reading.operation))
        verdicts = [] if decision is None else decision.verdicts[reading.verdict : reading.verdict + 1]
        if decision is None or not any(was_read(outdated, body.outdated, one) for one in verdicts):
            raise Refused("corrections.not_read", reading.transaction.hex())
        if decision.reader in told:
            continue
        told.add(decision.reader)
        subjects = _unique_subjects(decision.reader, decision.institution)
        READ_BEFORE.emit(context, subjects, Corrected(body.record, body.outdated, patient))


def _unique_subjects(*who: bytes | None) -> list[bytes]:
    return list(dict.fromkeys(one for one in who if one is not None))


def _own(identifier: bytes, author: bytes | None, state: StateReader) -> records.Record:
    """Return a visible record of this author, or raise Refused."""
    known, erased = records.known_record(state, identifier)
    if erased:
        raise Refused("erasure.erased", identifier.hex())
    if known is None:
        raise Refused("corrections.unknown_record", identifier.hex())
    if known.author != author:
        raise Refused("corrections.not_yours", identifier.hex())
    return known


def _supersede(body: Correct, before: Version, context: OperationContext) -> None:
    """Link a new version. Only the newest version can be corrected, by an unversioned record, which prevents forks and
    cycles.
    """
    if before.later is not None:
        raise Refused("corrections.outdated", f"record {before.later.hex()} has already replaced this record")
    if body.record == body.outdated or VERSIONS.get(context.state, body.record) is not None:
        raise Refused("corrections.has_versions", body.record.hex())
    if before.number >= VERSIONS_MAX:
        raise Refused("corrections.too_many", f"a record can have at most {VERSIONS_MAX} versions")
    VERSIONS.put(context.state, msgspec.structs.replace(before, later=body.record), body.outdated)
    VERSIONS.put(context.state, Version(before.number + 1, body.outdated, None), body.record)


# --- erasing --------------------------------------------------------------------------------------------------------


def request_erasure(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Request an erasure, extended to all versions of the named records."""
    if body.records is not None:
        body = msgspec.structs.replace(body, records=_with_versions(body.records, context))
    return erasure.request(body, context)


def _carry_out_erasure(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    """Execute an erasure, including versions added during the contest period."""
    asked = ERASURES.get(context.state, body.erasure)
    if asked is not None and asked.records is not None and asked.outcome == erasure.PENDING:
        named = _with_versions(asked.records, context)
        ERASURES.put(context.state, msgspec.structs.replace(asked, records=named), body.erasure)
    return erasure.carry_out(body, context)


def _with_versions(named: list[bytes], context: OperationContext) -> list[bytes]:
    """Return the named records in order, followed by their other unerased versions."""
    state = context.state
    more: dict[bytes, None] = {}
    for one in named:
        versions = versions_of(state, one)
        context.charge(weights.FACT * (len(versions) - 1))
        for version in versions:
            known = records.RECORDS.get(state, version)
            if version not in named and known is not None and not records.is_erased(state, known):
                more[version] = None
    if len(named) + len(more) > RECORDS_PER_ERASURE_MAX:
        told = f"{len(named)} records have {len(more)} further versions; at most {RECORDS_PER_ERASURE_MAX} together"
        raise Refused("erasure.too_large", told)
    return [*named, *more]


CONTRACT: Final = Contract(
    name="corrections",
    operations=(OperationSpec("corrections.correct", Correct, _correct, quota=Quota.CARE),),
    slots=(VERSIONS,),
    events=(CORRECTED, READ_BEFORE),
)
ERASURE: Final = amended(
    erasure.CONTRACT, {"erasure.request": request_erasure, "erasure.carry_out": _carry_out_erasure}
)
"""The erasure contract of version 1, extended to cover all versions of a record."""
