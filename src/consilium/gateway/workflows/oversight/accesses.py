"""Describe an access to a patient's records for an auditor, from a ledger event, a decision or the local log."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Literal, NamedTuple

import msgspec

from consilium.client.rpc import EventAt
from consilium.client.rpc.local_access_log import OwnReading
from consilium.contracts.access import accounting
from consilium.contracts.access.access import Decision
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX

BREAK_GLASS: Final = "break-glass"
OWN_RECORDS: Final = "own-records"
VISIT_MS: Final = 10 * 60 * 1_000
"""Reads within this time of the first one count as a single access, because a chart is read in parts."""
PARTS_MAX: Final = 256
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


class Release(NamedTuple):
    """A custodian's report of how many records it has released on one verdict of a decision."""

    decision: str
    verdict: int
    records: int


class Part(msgspec.Struct):
    """One decision, local read or opened summary. The parts of one opening of a chart make one `Access`.

    Attributes:
        id: The id of the decision or summary, or the hash of the local log's entry.
        height: The block of the event, and `reported_ms` its time.
        reading: The local log's entry, which is the proof in an export.
        released: The number of released records for each verdict.
        is_unrelated: Whether the reader is one of our staff, and needed a relationship but had none.
    """

    id: str
    access: Access
    height: int = 0
    reported_ms: int = 0
    reading: OwnReading | None = None
    released: dict[int, int] = {}
    is_unrelated: bool = False

    def add_release(self, release: Release) -> None:
        """Count a release. Several custodians release parts of the same records, so the largest report counts."""
        self.released[release.verdict] = max(self.released.get(release.verdict, 0), release.records)


class Openings:
    """Assigns each part to the opening that it continues, or begins a new one."""

    def __init__(self) -> None:
        self._latest: dict[str, tuple[int, int, int]] = {}
        """The number, start time and count of parts of the latest opening with each name."""

    def begin(self, access: Access, number: int, part_count: int = 1) -> None:
        """Note an opening that later parts may continue."""
        if (name := opening_name(access)) is not None:
            self._latest[name] = number, access.time_ms, part_count

    def join(self, access: Access, new_number: int) -> int:
        """Return the number of a part's opening, which is `new_number` if the part begins one."""
        if (name := opening_name(access)) is not None and name in self._latest:
            number, start_ms, part_count = self._latest[name]
            if abs(access.time_ms - start_ms) <= VISIT_MS and part_count < PARTS_MAX:
                self._latest[name] = number, start_ms, part_count + 1
                return number
        self.begin(access, new_number)
        return new_number


def opening_name(access: Access) -> str | None:
    """Return what the parts of one opening share. Each denial and each summary is an access of its own."""
    if not access.allowed or access.source == "summary":
        return None
    return " ".join(
        (access.source, access.reader, access.institution, access.patient, access.emergency, access.purpose)
    )


def combine(parts: Sequence[Part]) -> Access:
    """Return the access that the parts of one opening make. It has the id and the time of the first."""
    if reads := [part.reading for part in parts if part.reading is not None]:
        return from_visit(reads)
    if (first := parts[0].access).source != "ledger":
        return msgspec.structs.replace(first)
    counts = [part.access.records for part in parts if part.access.records is not None]
    return msgspec.structs.replace(
        first,
        bases=sorted({basis for part in parts for basis in part.access.bases}),
        records=sum(counts) if len(counts) == len(parts) else None,
        released=sum(sum(part.released.values()) for part in parts),
    )


def from_events(events: Iterable[EventAt]) -> tuple[list[Part], list[Release]]:
    """Return the parts and the releases that events of EVENT_KINDS describe, oldest first."""
    parts: list[Part] = []
    releases: list[Release] = []
    for event_at in events:
        event, access = event_at.event, None
        if event.kind == accounting.DECIDED.name:
            decision = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
            if decision.patient is not None:
                access_id = _ledger_id(event.transaction, event.operation, decision.patient)
                access = _ledger_access(access_id, event.time_ms, decision, decision.patient, decision.lines)
        elif event.kind == accounting.RELEASED.name:
            release = codec.decode(event.data, accounting.RecordsReleased, EVENT_BYTES_MAX)
            access_id = _ledger_id(release.request, release.request_operation, release.patient)
            releases.append(Release(access_id, release.verdict, release.records))
        elif event.kind == accounting.OPENED.name:
            summary = codec.decode(event.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX)
            access = from_summary(
                summary.glass, summary.opened_ms, summary.opener, summary.institution, summary.patient
            )
        if access is not None:
            parts.append(Part(access.id, access, event_at.cursor.height, event.time_ms))
    return parts, releases


def openings_in(events: Iterable[EventAt]) -> list[list[Part]]:
    """Return the parts that events of EVENT_KINDS describe, with their releases, and grouped by opening."""
    parts, releases = from_events(events)
    parts_by_id = {part.id: part for part in parts}
    for release in releases:
        if release.decision in parts_by_id:
            parts_by_id[release.decision].add_release(release)
    openings, parts_by_opening = Openings(), dict[int, list[Part]]()
    for number, part in enumerate(parts):
        parts_by_opening.setdefault(openings.join(part.access, number), []).append(part)
    return list(parts_by_opening.values())


def from_reading(reading: OwnReading) -> Part:
    """Return the part that an entry of the local log describes."""
    return Part(reading.hash.hex(), from_visit([reading]), reading=reading)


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
