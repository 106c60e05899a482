"""Protect the records of one chart that have become sensitive since they were stored.

For example, a CT study is stored as general, and then its HIV order arrives. The study gets a new version in that
category, which names copies of its images. Custodians refuse its earlier versions from then on. Only the encrypted
study names the old images, so each of them gets an empty later version, which makes custodians refuse them too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from consilium.client.content_ids import content_ids_in, with_copies
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts.moving import MARK_SYSTEM, withdraw
from consilium.client.operations.records.contents import Content, copy_of, own_key
from consilium.client.operations.records.moved_images import ImageRenamer
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session, new_id, slices
from consilium.contracts.kernel.classes import ADOLESCENT
from consilium.contracts.records.records import PATIENTS, RECORDS
from consilium.contracts.registry import operation
from consilium.contracts.writing.corrections import Correct
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.formats.dicom.layout import batches_of
from consilium.gateway.categories.notices import report_readers, report_unprotected
from consilium.gateway.categories.stored_chart import CurrentRecord, StoredChart, has_all_compartments
from consilium.gateway.files.renaming import image_renamer
from consilium.gateway.files.storing import ContentStore
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.intake import Intake
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import OwnRecord, read_own_record
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.queue.inbox import schedule_erasure
from consilium.ingest.queue.recorder import JOINED_ITEMS_MAX, RUN_BYTES_MAX
from consilium.ingest.revisions import with_categories
from consilium.ingest.validation.sender_addresses import FIRST_VERSION

_EMPTY_HEADER: Final = HeaderFields("Binary", "", "application/octet-stream")


class Reclassifier:
    """Writes as the institution of `session`. The constructor blocks."""

    def __init__(self, session: Session, journal: IntakeJournal, contents: ContentStore) -> None:
        database, config = journal.database, journal.database.config
        self._session = session
        self._journal = journal
        self._contents = contents
        self._table = table_of(config)
        self._earlier_classes = EarlierClasses(journal, session.wallet)
        self._accounts = Accounts(
            None if config is None else wallet_folder.folder_of(config), ManagedWallets(database), journal
        )

    async def reclassify(self, patient: bytes) -> None:
        """Protect what has become sensitive. Each new version queues the chart again, for its parts and its readers.

        Raises:
            Refused: `database.*`, `rpc.*`, `vault.*` or a ledger error. Calling it again resumes.
        """
        session, database = self._session, self._journal.database
        if await session.state(PATIENTS, patient) is None:
            return
        intake = await self.intake_for(patient)
        index = await intake.own_records(patient)
        chart = StoredChart(session, patient, await self._contents.class_map_of(patient), self._table)
        await chart.load(index, self._earlier_classes)
        records = list(chart.records.values())
        sources = {name for record in records for name in record.stored.sources}
        await database.run(self._journal.note_dependencies, patient, sources)
        exposed_records = [
            record
            for record in records
            if (record.stored.gained and not has_all_compartments(record.lines[0]))
            or chart.open_content(record, record.content_ids)
        ]
        # Copying a study takes long, so the other records come first.
        exposed_records.sort(key=lambda record: bool(record.content_ids))
        await self._write_versions(intake, chart, exposed_records, index.birth_date)
        gained_by_name = {
            name: sorted(record.stored.gained)
            for record in records
            if record.stored.gained
            for name in record.stored.names
        }
        await database.run(partial(self._earlier_classes.note, is_propagated=True), patient, gained_by_name)
        await self._close_old_content(chart)
        await report_readers(session, database, chart)
        for record in records:
            if record.content_ids and record.version.kind == "ImagingStudy" and record not in exposed_records:
                await self._rename_moved_images(intake, chart, record)

    async def intake_for(self, patient: bytes) -> Intake:
        """Return the import with which a job writes to a patient's chart. Raises Refused `database.*`."""
        session, database = self._session, self._journal.database
        return Intake(
            session.rpc,
            session.genesis,
            session.wallet,
            await database.query(self._accounts.wallet_source, patient),
            self._journal,
            table=self._table,
            lease=partial(import_lease, database),
        )

    async def _rename_moved_images(self, intake: Intake, chart: StoredChart, record: CurrentRecord) -> None:
        """Replace the files of a study that release 0.5.0 moved unchanged. The chart's next turn withdraws them."""
        session, database = self._session, self._journal.database
        versions = [await read_own_record(session, line.record) for line in record.lines]
        current, first = versions[0], versions[-1]
        if current is None or first is None:
            return
        if FIRST_VERSION.encode() not in first.raw and not await self._has_note_of_move(chart, record):
            return
        living_ids = {line.record for line in chart.lines.values() if line.visible}
        moved_count = len(batches_of(first.resource))  # Later batches were sent for the right patient.
        needed_ids = {content_id for other in chart.records.values() for content_id in other.content_ids}
        for version in filter(None, versions):
            renamer, batches = (
                image_renamer(session, self._journal, chart.patient),
                batches_of(version.resource)[:moved_count],
            )
            content_ids = {
                content_id for batch in batches for content_id in (batch.index_id, *batch.content_ids)
            }
            if content_ids <= living_ids:
                await renamer.prepare(batches)
            if renamer.has_wrong_patient and version is current:
                await self._write_versions(intake, chart, [record], "", renamer)
                await database.run(self._journal.queue_reclassification, chart.patient)
                return
            for content_id in sorted(content_ids - needed_ids) if renamer.has_wrong_patient else ():
                if (verdict := await withdraw(session, content_id)).outcome == "pending":
                    await database.run(schedule_erasure, database, verdict.erasure, verdict.due_ms)

    async def _has_note_of_move(self, chart: StoredChart, record: CurrentRecord) -> bool:
        """Return whether the SDK has brought a record from another chart. It stores a note in the same bundle."""
        first = record.lines[-1]
        for line in chart.lines.values() if first.count == 2 else ():
            if line.bundle == first.bundle and line.record != first.record:
                note = await read_own_record(self._session, line.record)
                return note is not None and MARK_SYSTEM.encode() in note.raw
        return False

    async def _write_versions(
        self,
        intake: Intake,
        chart: StoredChart,
        records: Sequence[CurrentRecord],
        birth_date: str,
        renamer: ImageRenamer | None = None,
    ) -> None:
        changes, size_bytes = DeduplicationResult(), 0
        for record in records:
            if (own_record := await read_own_record(self._session, record.version.record)) is None:
                await report_unprotected(self._journal.database, chart.patient, record.version)
                continue
            if record.content_ids or len(changes.payloads) == JOINED_ITEMS_MAX or size_bytes > RUN_BYTES_MAX:
                await intake.write_versions(chart.patient, changes)
                changes, size_bytes = DeduplicationResult(), 0
            if await asyncio.to_thread(
                self._is_adolescent_care, own_record, record.stored.gained, birth_date
            ):
                record.stored.gain([ADOLESCENT])
            record_id, categories = new_id(), chart.categories_for(record)
            header = with_categories(own_record.header, record.stored.gained, self._table)
            raw = await self._with_copies(chart, record, own_record.raw, header, renamer)
            changes.payloads.append(Payload(raw, header, categories, record_id))
            changes.fingerprints.append(
                record.version._replace(record=record_id, earlier=record.version.record)
            )
            changes.corrected[record_id] = record.version.record
            changes.history[record_id] = list(record.history)
            changes.completed.add(record_id)
            size_bytes += len(raw)
        await intake.write_versions(chart.patient, changes)

    def _is_adolescent_care(
        self, own_record: OwnRecord, categories: Collection[int], birth_date: str
    ) -> bool:
        resources = [SourcedResource(None, own_record.resource)]
        (classification,) = classify(
            resources, self._table, birth_date=birth_date, imported_classes=[tuple(categories)]
        )
        return any(reason.rule == "minor" for reason in classification.reasons)

    async def _with_copies(
        self,
        chart: StoredChart,
        record: CurrentRecord,
        raw: bytes,
        header: HeaderFields,
        renamer: ImageRenamer | None,
    ) -> bytes:
        """Copy a record's content to its new categories, and return the record with the ids of the copies."""
        source_ids = [
            content_id
            for content_id in record.content_ids
            if (line := chart.lines.get(content_id)) and line.visible
        ]
        copies = {
            source_id: copy_of(*await own_key(self._session, source_id, entry), header)
            for source_id, entry in zip(
                source_ids, await self._session.states(RECORDS, source_ids), strict=True
            )
            if entry is not None
        }
        if not copies:
            return raw
        if renamer is not None:
            copies = {source_id: renamer.renamed(source_id, copy) for source_id, copy in copies.items()}
        copy_ids = await self._contents.store(
            chart.patient, chart.categories_for(record), list(copies.values())
        )
        return with_copies(raw, dict(zip(copies, copy_ids, strict=True)))

    async def _close_old_content(self, chart: StoredChart) -> None:
        """Give a protected later version to each content record that only less protected versions name."""
        needed_ids = {content_id for record in chart.records.values() for content_id in record.content_ids}
        for record in chart.records.values():
            old_ids: dict[bytes, None] = {}
            for line in chart.open_versions(record):
                if (old_version := await read_own_record(self._session, line.record)) is not None:
                    content_ids = await asyncio.to_thread(content_ids_in, old_version.raw)
                    old_ids |= dict.fromkeys(chart.open_content(record, content_ids))
            newest_ids = {chart.newest_id(old_id) for old_id in old_ids.keys() - needed_ids}
            if not (open_ids := chart.open_content(record, sorted(newest_ids))):
                continue
            empty_contents = [Content([b"\0"], 1, _EMPTY_HEADER) for _ in open_ids]
            later_ids = await self._contents.store(
                chart.patient, chart.categories_for(record), empty_contents
            )
            links = [
                operation("corrections.correct", Correct(later_id, open_id, []))
                for later_id, open_id in zip(later_ids, open_ids, strict=True)
            ]
            for batch in slices(links):
                await self._session.submit(batch)
            needed_ids.update(old_ids)  # Another record may share them, and must not link them again.
