"""A summary of each chart's fingerprints, which lets the queue record new resources without reading all of them.

For example, a new Observation is compared with nothing if the chart has neither its name nor its content. The summary
lists a *mark* for every name, content and URN that a fingerprint has ever had, even in an import that failed. A match
therefore proves nothing, and the importer then compares the resource with the whole chart. An HL7 v2 message needs only
the rows that have the marks of its keys (`related_records`).

A summary is valid only if it covers the chart's last row of fingerprints. The next import rebuilds one that is not.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.moved_copies import likeness
from consilium.ingest.matching.related_records import keys_of
from consilium.ingest.matching.tables import FINGERPRINTS, MARKS, SUMMARIES

MARKS_PER_STATEMENT: Final = 500
BIRTH_DATES_MAX: Final = 2
"""Two different birth dates suffice to show that only the whole chart can tell the current one."""

_PATIENT: Final = sa.bindparam("of", type_=sa.LargeBinary)
_POSITION_AND_SUMMARY: Final = sa.select(
    sa.select(sa.func.max(FINGERPRINTS.c.position))
    .where(FINGERPRINTS.c.patient == _PATIENT)
    .scalar_subquery(),
    sa.select(SUMMARIES.c.summary).where(SUMMARIES.c.patient == _PATIENT).scalar_subquery(),
)
_ALL_FINGERPRINTS: Final = FINGERPRINTS.select().where(FINGERPRINTS.c.patient == _PATIENT)
_POSITIONS: Final = sa.select(MARKS.c.position).where(
    MARKS.c.patient == _PATIENT, MARKS.c.mark.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary))
)


class ChartSummary(NamedTuple):
    """What a queued write needs to know about a chart.

    Attributes:
        position: The position of the last row of fingerprints that the summary covers.
        birth_dates: The different birth dates of the chart's Patient versions, with "" for a version without one.
        reconciled: The cursor of the ledger event up to which the journal has all of the institution's records, or "".
        patient_records: The ids of the chart's Patient versions, including those of failed imports. It is None in
            the summary of an earlier release.
        has_marks: Whether the chart has its marks. It is False in the summary of an earlier release.
    """

    position: int = 0
    birth_dates: tuple[str, ...] = ()
    reconciled: str = ""
    patient_records: tuple[bytes, ...] | None = None
    has_marks: bool = False


def read_summary(transaction: DatabaseTransaction, patient: PatientRef) -> ChartSummary | None:
    """Return a chart's summary, or None if it is missing or outdated."""
    return _read(transaction, patient)[1]


def has_any(
    transaction: DatabaseTransaction, patient: PatientRef, fingerprints: Iterable[RecordFingerprint]
) -> bool:
    """Return whether a chart with a valid summary may have one of these resources, or a moved copy of it."""
    keys = {key for new in fingerprints for key in (new.name, new.content, _urn_of(new), likeness(new))}
    return any(positions_of(transaction, patient, keys))


def positions_of(
    transaction: DatabaseTransaction, patient: PatientRef, keys: Iterable[bytes]
) -> Iterator[int]:
    """Yield the position of each row of fingerprints that has one of these keys, perhaps repeatedly."""
    marks = _marks_of(transaction.database, patient, keys)
    for start in range(0, len(marks), MARKS_PER_STATEMENT):
        values = {"of": patient, "some": marks[start : start + MARKS_PER_STATEMENT]}
        yield from transaction.execute(_POSITIONS, values).scalars().all()


def extend_summary(
    transaction: DatabaseTransaction,
    patient: PatientRef,
    fingerprints: Sequence[RecordFingerprint],
    reconciled: str,
) -> int:
    """Add a new row's fingerprints to a chart's summary, and return the position at which to insert that row."""
    last_position, summary = _read(transaction, patient)
    fingerprints_by_position = {}
    if summary is None or not summary.has_marks:
        summary = ChartSummary()
        for row in transaction.execute(_ALL_FINGERPRINTS, {"of": patient}).all():
            fingerprints_by_position[row.position] = transaction.unpack(
                row.fingerprints, list[RecordFingerprint]
            )
    fingerprints_by_position[last_position + 1] = list(fingerprints)
    for position, bundle in fingerprints_by_position.items():
        keys = {key for new in bundle for key in (*keys_of(new), new.content, _urn_of(new))}
        marks = _marks_of(transaction.database, patient, keys)
        transaction.insert_new(
            MARKS, [{"patient": patient, "mark": mark, "position": position} for mark in marks]
        )
    fingerprints = [fingerprint for bundle in fingerprints_by_position.values() for fingerprint in bundle]
    new_dates = (fingerprint.birth_date for fingerprint in fingerprints if fingerprint.kind == "Patient")
    birth_dates = tuple(dict.fromkeys((*summary.birth_dates, *new_dates)))[:BIRTH_DATES_MAX]
    patient_records = tuple(
        dict.fromkeys((*(summary.patient_records or ()), *patient_records_in(fingerprints)))
    )
    summary = ChartSummary(last_position + 1, birth_dates, reconciled, patient_records, has_marks=True)
    transaction.upsert(SUMMARIES, {"patient": patient, "summary": transaction.pack(patient, summary)})
    return summary.position


def patient_records_in(fingerprints: Iterable[RecordFingerprint]) -> list[bytes]:
    """Return the ids of the Patient records among these fingerprints."""
    return [
        fingerprint.record
        for fingerprint in fingerprints
        if fingerprint.kind == "Patient" and fingerprint.record
    ]


def discard_summary(transaction: DatabaseTransaction, patient: PatientRef) -> None:
    """Delete a chart's summary, because earlier fingerprints have changed."""
    for table in (SUMMARIES, MARKS):
        transaction.execute(table.delete().where(table.c.patient == patient))


def _read(transaction: DatabaseTransaction, patient: PatientRef) -> tuple[int, ChartSummary | None]:
    """Return the position of a chart's last row of fingerprints, and its summary if that is valid."""
    row: Sequence[Any] = transaction.execute(_POSITION_AND_SUMMARY, {"of": patient}).all()[0]
    last_position, packed_summary = row
    if last_position is None:
        return 0, ChartSummary(has_marks=True)
    summary = None if packed_summary is None else transaction.unpack(packed_summary, ChartSummary)
    return last_position, summary if summary is not None and summary.position == last_position else None


def _urn_of(fingerprint: RecordFingerprint) -> bytes:
    is_urn = fingerprint.reference.startswith("urn:")
    return fingerprint.reference.encode("utf-8", "surrogatepass") if is_urn else b""


def _marks_of(database: Database, patient: PatientRef, keys: Iterable[bytes]) -> list[bytes]:
    return sorted(database.lookup("intake.mark", patient, key) for key in keys if key)
