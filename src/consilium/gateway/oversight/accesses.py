"""One access to a patient's records, as an auditor sees it, and how each source describes one."""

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
"""A chart is read in parts. Local reads within this time of the first are one access."""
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
    found: list[Access] = []
    released: dict[str, dict[int, int]] = {}
    for event in events:
        if event.kind == accounting.DECIDED.name:
            data = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
            if data.patient is not None:
                identifier = _ledger_id(event.transaction, event.operation, data.patient)
                found.append(_decided(identifier, event.time_ms, data, data.patient, data.lines))
        elif event.kind == accounting.RELEASED.name:
            release = codec.decode(event.data, accounting.RecordsReleased, EVENT_BYTES_MAX)
            identifier = _ledger_id(release.request, release.request_operation, release.patient)
            counts = released.setdefault(identifier, {})
            # Several custodians release parts of the same records.
            counts[release.verdict] = max(counts.get(release.verdict, 0), release.records)
        elif event.kind == accounting.OPENED.name:
            one = codec.decode(event.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX)
            found.append(from_summary(one.glass, one.opened_ms, one.opener, one.institution, one.patient))
    for access in found:
        if access.source == "ledger":
            access.released = sum(released.get(access.id, {}).values())
    return found


def from_decision(transaction: bytes, operation: int, patient: bytes, decision: Decision) -> Access | None:
    """Return a patient's part of a decision in state, or None if it does not concern the patient."""
    lines = [
        accounting.AccessLine(
            index,
            one.compartment,
            one.also,
            None if one.records is None else len(one.records),
            one.allow,
            one.basis,
            one.ground,
            one.valid_until,
        )
        for index, one in enumerate(decision.verdicts)
        if one.patient == patient
    ]
    identifier = _ledger_id(transaction, operation, patient)
    return _decided(identifier, decision.time_ms, decision, patient, lines) if lines else None


def from_summary(glass: bytes, time_ms: int, opener: bytes, institution: bytes, patient: bytes) -> Access:
    """Return the opening of an emergency summary."""
    return Access(
        id=f"summary-{glass.hex()}",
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
        emergency=glass.hex(),
    )


def visits(reads: Iterable[OwnReading]) -> list[list[OwnReading]]:
    """Group the entries of the local log by reader, patient and purpose, within VISIT_MS of each group's first."""
    found: list[list[OwnReading]] = []
    newest: dict[tuple[bytes, bytes, str], list[OwnReading]] = {}
    for one in reads:
        key = (one.reader, one.patient, one.purpose)
        if key not in newest or abs(one.read_ms - newest[key][0].read_ms) > VISIT_MS:
            newest[key] = []
            found.append(newest[key])
        newest[key].append(one)
    return found


def from_visit(reads: Sequence[OwnReading]) -> Access:
    """Return the access that one group of `visits` describes."""
    first, records = reads[0], len({record for one in reads for record in one.records})
    return Access(
        id=f"local-{first.sequence}",
        source="local",
        time_ms=first.read_ms,
        reader=first.reader.hex(),
        institution=first.institution.hex(),
        patient=first.patient.hex(),
        purpose=first.purpose,
        allowed=True,
        bases=[OWN_RECORDS],
        records=records,
        released=records,
    )


def _ledger_id(transaction: bytes, operation: int, patient: bytes) -> str:
    return f"ledger-{transaction.hex()}-{operation}-{patient.hex()}"


def _decided(
    identifier: str,
    time_ms: int,
    request: accounting.AccessDecided | Decision,
    patient: bytes,
    lines: Sequence[accounting.AccessLine],
) -> Access:
    counted = [one for one in lines if one.allow] or lines
    counts = [one.records for one in counted if one.records is not None]
    return Access(
        id=identifier,
        source="ledger",
        time_ms=time_ms,
        reader=request.reader.hex(),
        institution=(request.institution or b"").hex(),
        patient=patient.hex(),
        purpose=request.purpose,
        allowed=counted[0].allow,
        bases=sorted({one.basis for one in counted}),
        records=sum(counts) if len(counts) == len(counted) else None,
        emergency=next((one.ground.hex() for one in counted if one.basis == BREAK_GLASS and one.ground), ""),
    )
