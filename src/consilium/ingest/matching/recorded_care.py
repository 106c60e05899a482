"""Derive care relationships and deaths from records that reached a chart without passing through `care_events`.

For example, Ada is on a ward when the hospital upgrades, or her death is corrected after the backup from which the
hospital later restores its database. The functions here raise Refused `rpc.*` or `database.*`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Final

from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records import corrections
from consilium.client.operations.records.records import Payload, general_compartment
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.database.care_relationships import AFTER_CARE_MS, OPEN_DAYS_MAX
from consilium.formats.fhir.patient_details import is_deceased
from consilium.ingest.matching.care_events import CARE_TYPES, Version, with_names
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import Fingerprinted, own_lines, read_own_record
from consilium.ingest.matching.record_index import RecordIndex

_CURRENT_TYPES: Final = CARE_TYPES | {"CarePlan"}


async def note_missing(
    session: Session, journal: IntakeJournal, patient: bytes, missing_records: Sequence[Fingerprinted]
) -> None:
    """Note the care and the deaths in records that the journal is about to learn from the chart."""
    fingerprints = [fingerprint for _, fingerprint in missing_records]
    histories = await asyncio.to_thread(
        _histories, journal, patient, fingerprints, {"Patient", *_CURRENT_TYPES}, session.clock_ms
    )
    await _note(session, journal, patient, histories, [line for line, _ in missing_records])


async def note_current(session: Session, journal: IntakeJournal, patient: bytes) -> None:
    """Note the care that an earlier release recorded, if it has not ended."""
    if histories := await asyncio.to_thread(
        _histories, journal, patient, (), _CURRENT_TYPES, session.clock_ms
    ):
        await _note(session, journal, patient, histories, await own_lines(session, patient), is_live=False)


async def recheck_deaths(
    session: Session, journal: IntakeJournal, patient: bytes, skipped_ids: Collection[bytes]
) -> None:
    """Note the deaths that the chart reports, and forget those in records that an import has skipped.

    A death is noted before its record is written, and a queued correction ends it before it is written.
    """
    histories = await asyncio.to_thread(_histories, journal, patient, (), {"Patient"}, session.clock_ms)
    lines = await own_lines(session, patient) if histories else ()
    current_ids = {line.record for line in lines if line.later is None}
    reporting_ids = set()
    for *_, newest in histories:
        if newest.record in current_ids and not newest.withdrawal:
            record = await read_own_record(session, newest.record, skips_missing=True)
            if record is not None and is_deceased(record.resource):
                reporting_ids.add(newest.record)
    skipped_ids = set(skipped_ids) - {version.record for versions in histories for version in versions}
    await journal.database.write_grouped(
        journal.change_deaths, patient, reporting_ids, skipped_ids, session.clock_ms
    )


async def corrected_deaths(session: Session, journal: IntakeJournal, patient: bytes) -> set[bytes]:
    """Return the noted reports of death whose newest version on the ledger reports none."""
    noted_ids = list(await journal.database.query_grouped(journal.death_reports, patient))
    ids_by_newest: dict[bytes, set[bytes]] = {}
    for record_id, newest_id in zip(noted_ids, await corrections.newest(session, noted_ids), strict=True):
        if newest_id != record_id:
            ids_by_newest.setdefault(newest_id, set()).add(record_id)
    corrected_ids: set[bytes] = set()
    for newest_id, record_ids in ids_by_newest.items():
        if (record := await read_own_record(session, newest_id)) and not is_deceased(record.resource):
            corrected_ids |= record_ids
    return corrected_ids


def _histories(
    journal: IntakeJournal,
    patient: bytes,
    added: Sequence[RecordFingerprint],
    resource_types: Collection[str],
    now_ms: int,
) -> list[list[RecordFingerprint]]:
    """Return the versions of each resource of these types, except care that is too old to matter. This blocks."""
    since_ms = now_ms - max(OPEN_DAYS_MAX.values()) * DAY_MS - AFTER_CARE_MS

    def matters(newest: RecordFingerprint) -> bool:
        start_ms, end_ms = newest.period
        is_recent = (end_ms or start_ms or now_ms) >= since_ms
        return newest.kind in resource_types and (is_recent or newest.kind in ("CarePlan", "Patient"))

    resources = RecordIndex([*journal.recorded(patient), *added]).resources
    histories = ([version for version in versions if version.record] for versions in resources)
    return [versions for versions in histories if versions and matters(versions[-1])]


async def _note(
    session: Session,
    journal: IntakeJournal,
    patient: bytes,
    histories: Sequence[Sequence[RecordFingerprint]],
    record_lines: Sequence[RecordLine],
    *,
    is_live: bool = True,
) -> None:
    """Note each resource whose newest version is in `record_lines`. Its signer counts as the creator of the care."""
    lines_by_record = {line.record: line for line in record_lines}
    general_id = None
    for *earlier, newest in histories:
        if (line := lines_by_record.get(newest.record)) is None or line.later is not None:
            continue
        payload = None
        if not newest.withdrawal:
            if (record := await read_own_record(session, line.record)) is None or not record.resource:
                continue
            general_id = general_id or (await general_compartment(session, patient))[0]
            category = GENERAL if (line.compartment, *line.also) == (general_id,) else RESTRICTED
            payload = Payload(record.raw, record.header, (category,))
        creator = (line.written and line.written.practitioner) or b""
        # A staff member's entry without a time of its own began when she made it.
        updated_ms = newest.updated_ms or (line.anchored_ms if creator else 0)
        version = Version(newest._replace(updated_ms=updated_ms), earlier, payload)
        versions = await with_names(session, [version])
        await journal.database.write_grouped(
            journal.note_care, patient, versions, creator, session.clock_ms, is_live
        )
