"""Corrections: a new version of a record takes the place of the one before, and whoever read that is told.

Both were recorded by one institution, for one patient, and nobody else corrects them. The versions of a record are a
chain without branches, of VERSIONS_MAX at most. Nothing of it changes who may read what: each is a record like any
other, and readers choose the newest (`client.operations.charts.charts`).

Who read the outdated version stands in the access log. The author names these decisions, and the ledger checks that
each opened it: so nobody is told of a chart that they never saw. An erasure of one version erases all, from version 4
of the shared rules on, which have corrections.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.access import access, accounting
from consilium.contracts.erasure import erasure
from consilium.contracts.erasure.forgetting import (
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
"""So many decisions one operation names; the same correction may be told again, to others."""


class Reading(codec.Wire, frozen=True):
    """A verdict that opened the outdated record: its place in the decision on an operation of a transaction."""

    transaction: Annotated[codec.Bytes32, fields.REQUEST]
    operation: Annotated[accounting.OperationIndex, fields.REQUEST]
    verdict: Annotated[accounting.VerdictIndex, fields.REQUEST]


class Correct(codec.Wire, frozen=True):
    """`corrections.correct`: by the author of both records, or its practitioners. `record` takes the place of
    `outdated`, the newest version until then, and the readers of `readings` are told. The same two may be named again,
    to tell others."""

    record: fields.Id
    outdated: fields.Id
    readings: Annotated[
        list[Reading],
        msgspec.Meta(max_length=READINGS_MAX),
        fields.Why("who read what is outdated, as the access log says already"),
    ]


class Corrected(codec.Wire, frozen=True):
    """The data of `corrections.corrected`, which patient and author are told, and of `corrections.read_before`, which
    a reader of the outdated version is told, and the reader's institution."""

    record: fields.Id
    outdated: fields.Id
    patient: fields.Patient


class Version(codec.Wire, frozen=True):
    """Which records stand before and after one that was corrected, or corrects; `number` counts from 1."""

    number: Annotated[int, msgspec.Meta(ge=1, le=VERSIONS_MAX), fields.SEQUENCE]
    earlier: fields.Id | None
    later: fields.Id | None


VERSIONS: Final = Slot(keys.VERSION, (ID_BYTES,), Version, 64)
CORRECTED: Final = EventKind("corrections.corrected", Corrected)
READ_BEFORE: Final = EventKind("corrections.read_before", Corrected)


# --- questions others ask -------------------------------------------------------------------------------------------


def versions_of(state: StateReader, record: bytes) -> list[bytes]:
    """All versions of a record, the oldest first; the record alone where nobody corrected it."""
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
    """Whether somebody could read a record on a verdict. One that ended before it was recorded opened others."""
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
        CORRECTED.emit(context, _told(patient, author), Corrected(body.record, body.outdated, patient))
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
        subjects = _told(decision.reader, decision.institution)
        READ_BEFORE.emit(context, subjects, Corrected(body.record, body.outdated, patient))


def _told(*who: bytes | None) -> list[bytes]:
    return list(dict.fromkeys(one for one in who if one is not None))


def _own(identifier: bytes, author: bytes | None, state: StateReader) -> records.Record:
    """A visible record of this author."""
    known, erased = records.known_record(state, identifier)
    if erased:
        raise Refused("erasure.erased", identifier.hex())
    if known is None:
        raise Refused("corrections.unknown_record", identifier.hex())
    if known.author != author:
        raise Refused("corrections.not_yours", identifier.hex())
    return known


def _supersede(body: Correct, before: Version, context: OperationContext) -> None:
    """Only the newest version is corrected, by a record that stands alone: so there is one newest, and no circle."""
    if before.later is not None:
        raise Refused("corrections.outdated", f"record {before.later.hex()} took its place")
    if body.record == body.outdated or VERSIONS.get(context.state, body.record) is not None:
        raise Refused("corrections.has_versions", body.record.hex())
    if before.number >= VERSIONS_MAX:
        raise Refused("corrections.too_many", f"{VERSIONS_MAX} versions")
    VERSIONS.put(context.state, msgspec.structs.replace(before, later=body.record), body.outdated)
    VERSIONS.put(context.state, Version(before.number + 1, body.outdated, None), body.record)


# --- erasing --------------------------------------------------------------------------------------------------------


def _request_erasure(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Who asks for one version means all of them."""
    if body.records is not None:
        body = msgspec.structs.replace(body, records=_with_versions(body.records, context))
    return erasure.request(body, context)


def _carry_out_erasure(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    """What was corrected while the erasure could be contested goes too."""
    asked = ERASURES.get(context.state, body.erasure)
    if asked is not None and asked.records is not None and asked.outcome == erasure.PENDING:
        named = _with_versions(asked.records, context)
        ERASURES.put(context.state, msgspec.structs.replace(asked, records=named), body.erasure)
    return erasure.carry_out(body, context)


def _with_versions(named: list[bytes], context: OperationContext) -> list[bytes]:
    """The records in their order, with those of their versions that are not erased yet behind them."""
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
    erasure.CONTRACT, {"erasure.request": _request_erasure, "erasure.carry_out": _carry_out_erasure}
)
"""The erasure of version 1, which reaches all versions."""
