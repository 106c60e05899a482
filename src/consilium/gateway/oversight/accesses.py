"""Describe an access to a patient's records for an auditor, from a ledger event, a decision or the local log."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Literal

import msgspec

from consilium.client.rpc.local_access_log import OwnReading
from consilium.contracts.access import accounting
from consilium.contracts.access.access import Decision
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event

BREAK_GLASS: Final = "break-glass"
OWN_RECORDS: Final = "own-records"
VISIT_MS: Final = 10 * 60 * 1_000
"""Local reads within this time of the first one count as a single access, because a chart is read in parts."""
EVENT_KINDS: Final = (accounting.DECIDED.name, accounting.RELEASED.name, accounting.OPENED.name)


class Access(msgspec.Struct, kw_only=True):
    """A request for one patient's records. Ids are hexadecimal.

    Attributes:
        id: The source, followed by the parts that find the access in it, separated by hyphens.
        source: A decision on the `ledger`, a `local` read of the institution's own records, or an emergency `summary`
            that was opened during an outage.
        bases: The bases of the allowed parts, or those of the denial if nothing was allowed.
        records: The number of records requested, or None for whole categories.
        released: The number of records that custodians have reported as released.
        emergency: The id of the emergency that allowed the access, if any.
        flags: The rules that the access contributes to breaking.
    """

    id: str
    source: Literal["ledger", "local", "summary"]
    time_ms: int
    reader: str
    institution: str
    patient: str
    purpose: str
    allowed: bool
    bases: list[str]
    records: int | None
    released: int | None = None
    emergency: str = ""
    flags: list[str] = []


def from_events(events: Iterable[Event]) -> list[Access]:
    """Return the accesses that events of EVENT_KINDS describe, oldest first."""
    accesses: list[Access] = []
    counts_by_access: dict[str, dict[int, int]] = {}
    for event in events:
        if event.kind == accounting.DECIDED.name:
            decision = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
            if decision.patient is not None:
                access_id = _ledger_id(event.transaction, event.operation, decision.patient)
                accesses.append(
                    _ledger_access(access_id, event.time_ms, decision, decision.patient, decision.lines)
                )
        elif event.kind == accounting.RELEASED.name:
            release = codec.decode(event.data, accounting.RecordsReleased, EVENT_BYTES_MAX)
            access_id = _ledger_id(release.request, release.request_operation, release.patient)
            counts = counts_by_access.setdefault(access_id, {})
            # Several custodians release parts of the same records.
            counts[release.verdict] = max(counts.get(release.verdict, 0), release.records)
        elif event.kind == accounting.OPENED.name:
            disclosure = codec.decode(event.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX)
            accesses.append(
                from_summary(
                    disclosure.glass,
                    disclosure.opened_ms,
                    disclosure.opener,
                    disclosure.institution,
                    disclosure.patient,
                )
            )
    for access in accesses:
        if access.source == "ledger":
            access.released = sum(counts_by_access.get(access.id, {}).values())
    return accesses


def from_decision(
    transaction_id: bytes, operation_index: int, patient: bytes, decision: Decision
) -> Access | None:
    """Return the `Access` that a stored access decision describes for one patient, or None if the decision does not
    concern that patient.
    """
    lines = [
        accounting.AccessLine(
            index,
            verdict.compartment,
            verdict.also,
            None if verdict.records is None else len(verdict.records),
            verdict.allow,
            verdict.basis,
            verdict.ground,
            verdict.valid_until,
        )
        for index, verdict in enumerate(decision.verdicts)
        if verdict.patient == patient
    ]
    access_id = _ledger_id(transaction_id, operation_index, patient)
    return _ledger_access(access_id, decision.time_ms, decision, patient, lines) if lines else None


def from_summary(
    emergency_id: bytes, time_ms: int, opener: bytes, institution: bytes, patient: bytes
) -> Access:
    """Return the access that describes the opening of a patient's emergency summary."""
    return Access(
        id=f"summary-{emergency_id.hex()}",
        source="summary",
        time_ms=time_ms,
        reader=opener.hex(),
        institution=institution.hex(),
        patient=patient.hex(),
        purpose=EMERGENCY_PURPOSE,
        allowed=True,
        bases=[BREAK_GLASS],
        records=1,
        released=1,
        emergency=emergency_id.hex(),
    )


def visits(reads: Iterable[OwnReading]) -> list[list[OwnReading]]:
    """Group the entries of the local log by reader, patient and purpose, within VISIT_MS of each group's first."""
    visit_groups: list[list[OwnReading]] = []
    open_visit_by_key: dict[tuple[bytes, bytes, str], list[OwnReading]] = {}
    for reading in reads:
        key = (reading.reader, reading.patient, reading.purpose)
        if (
            key not in open_visit_by_key
            or abs(reading.read_ms - open_visit_by_key[key][0].read_ms) > VISIT_MS
        ):
            open_visit_by_key[key] = []
            visit_groups.append(open_visit_by_key[key])
        open_visit_by_key[key].append(reading)
    return visit_groups


def from_visit(reads: Sequence[OwnReading]) -> Access:
    """Combine one group of local log entries, as `visits` returns them, into a single `Access`."""
    first_read, record_count = reads[0], len({record for reading in reads for record in reading.records})
    return Access(
        id=f"local-{first_read.sequence}",
        source="local",
        time_ms=first_read.read_ms,
        reader=first_read.reader.hex(),
        institution=first_read.institution.hex(),
        patient=first_read.patient.hex(),
        purpose=first_read.purpose,
        allowed=True,
        bases=[OWN_RECORDS],
        records=record_count,
        released=record_count,
    )


def _ledger_id(transaction_id: bytes, operation_index: int, patient: bytes) -> str:
    return f"ledger-{transaction_id.hex()}-{operation_index}-{patient.hex()}"


def _ledger_access(
    access_id: str,
    time_ms: int,
    request: accounting.AccessDecided | Decision,
    patient: bytes,
    lines: Sequence[accounting.AccessLine],
) -> Access:
    counted_lines = [line for line in lines if line.allow] or lines
    counts = [line.records for line in counted_lines if line.records is not None]
    return Access(
        id=access_id,
        source="ledger",
        time_ms=time_ms,
        reader=request.reader.hex(),
        institution=(request.institution or b"").hex(),
        patient=patient.hex(),
        purpose=request.purpose,
        allowed=counted_lines[0].allow,
        bases=sorted({line.basis for line in counted_lines}),
        records=sum(counts) if len(counts) == len(counted_lines) else None,
        emergency=next(
            (line.ground.hex() for line in counted_lines if line.basis == BREAK_GLASS and line.ground), ""
        ),
    )
