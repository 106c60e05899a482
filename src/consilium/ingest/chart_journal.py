"""Keep the import journal in sync with the chart, and store each step of an import before it takes effect."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from itertools import chain, compress
from typing import Final

from consilium.client.content_ids import listing_id
from consilium.client.operations.records import corrections, records as recording
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import Cursor
from consilium.client.session import Session, new_id
from consilium.client.transactions.outbox import Outbox
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.database.filings import FOLLOWED_TYPES
from consilium.database.people import People
from consilium.formats.fhir.patient_details import is_deceased
from consilium.ingest.chart_import import ChartImport
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.interrupted_imports import BundleOutbox, Closing, settle_chart
from consilium.ingest.matching import care_events, recorded_care, resent_records
from consilium.ingest.matching.arrivals import Deletion
from consilium.ingest.matching.chart_changes import DeduplicationResult, NumberedRecord, UnresolvedChange
from consilium.ingest.matching.chart_summaries import ChartSummary
from consilium.ingest.matching.discarded_records import forget_discarded, may_have_lost_blocks
from consilium.ingest.matching.exchange_events import VISIT_TYPES
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, parse
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.lost_records import lost_records
from consilium.ingest.matching.reconciliation import reconcile
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.matching.related_records import PATIENTS, RelatedRecords
from consilium.ingest.outside_visits import attest_visit
from consilium.ingest.payloads import Prepared
from consilium.ingest.review.unresolved import hold_skipped_results, hold_unresolved
from consilium.ingest.revisions import categories_of
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

UNLINKABLE: Final = (
    "corrections.has_versions",
    "corrections.outdated",
    "corrections.too_many",
    "erasure.erased",
)
"""Errors that mean that the old record can no longer be replaced. The new record is then kept separately."""
COMPARED_CHARTS_MAX: Final = 3
"""The number of other charts that are searched for a report, because a sender may give many patients one number."""
IN_TWO_CHARTS: Final = (
    "An earlier import filed this URL under another patient, and `meta.lastUpdated` does not say which version is "
    "newer. Both charts have the record. Ask the sender which patient is right, and withdraw the other copy."
)

Note = Callable[[], Awaitable[None]]
"""Durably stores something that must precede a bundle's records."""


class ChartJournal:
    """The interface through which `ImportDriver` reads and writes the import journal. Methods raise Refused
    `database.*` or `rpc.*`.

    Args:
        lease: Keeps other writers out of a patient's chart (`ingest.queue.import_leases`).
        reconciled: A cache of the event up to which the journal is known to have each patient's records.
        is_queued: Says whether a record waits in the ingestion queue (`ingest.queue.assigned_ids`). It may block.
    """

    def __init__(
        self,
        session: Session,
        journal: IntakeJournal,
        classifier: ImportClassifier,
        lease: Callable[[bytes], AbstractAsyncContextManager[object]],
        reconciled: dict[bytes, Cursor],
        is_queued: Callable[[bytes], bool],
    ) -> None:
        self._session = session
        self._journal = journal
        self._classifier = classifier
        self._reconciled = reconciled
        self._is_queued = is_queued
        self._durable_cursors: dict[bytes, Cursor] = {}
        """The cursors up to which the journal lacks no record. An import stores its chart's in the summary."""
        self._states_read_ahead: dict[bytes, tuple[bool, ChartSummary | None, bool]] = {}
        self.database = journal.database
        self.lease = lease

    async def settle(self, patient: bytes) -> None:
        """Determine and record the outcome of the patient's interrupted imports."""
        await settle_chart(self._session, self._journal, patient)

    def read_ahead(self, patient: bytes) -> None:
        """Do the database reads of the next `catch_up` in this thread. The caller must hold the lease. This blocks."""
        self._states_read_ahead[patient] = self._read_state(patient)

    async def catch_up(self, patient: bytes, wallet: Wallet | None, *, is_queued: bool = False) -> int:
        """Synchronise the journal with the chart, apply pending version replacements, and return how many were
        applied. A queued write continues from the cursor in the chart's summary instead of checking every record.
        """
        if (state := self._states_read_ahead.pop(patient, None)) is None:
            state = await self.database.read_grouped(self._read_state, patient)
        has_unfinished_work, summary, reports_death = state
        if has_unfinished_work:
            await self.settle(patient)
        stored_cursor = Cursor.parse(summary.reconciled) if summary and summary.reconciled else None
        after = self._reconciled.get(patient)
        if after is None and await may_have_lost_blocks(self._session):
            await forget_discarded(self._session, self._journal, patient)
        elif after is None and is_queued:
            after = stored_cursor
        corrected_count = await self.correct(patient) if has_unfinished_work else 0
        self._durable_cursors.pop(patient, None)
        is_complete = await self._reconcile(patient, wallet, after)
        if is_complete and (after is None or stored_cursor is not None):
            self._durable_cursors[patient] = self._reconciled[patient]
        if is_complete and reports_death:
            await asyncio.to_thread(
                self._journal.forget_unwritten_deaths, patient, self._is_queued, self._session.clock_ms
            )
        return corrected_count

    def birth_date(self, patient: bytes) -> str | None:
        """Return `index(patient).birth_date`, or None if the chart has no summary with marks. This blocks."""
        summary = self._journal.summary(patient)
        if summary is None or not summary.has_marks:
            return None
        if len(summary.birth_dates) <= 1:
            return "".join(summary.birth_dates)
        related = self.related(patient)
        related.extend([PATIENTS])
        return related.index().birth_date

    def related(self, patient: bytes) -> RelatedRecords:
        """Return an empty selection of the records in a chart for which `birth_date` succeeds."""
        return RelatedRecords(partial(self._journal.rows_with, patient))

    def may_have(self, patient: bytes, fingerprints: Sequence[RecordFingerprint]) -> bool:
        """Return whether a chart for which `birth_date` succeeds may have one of these resources. This blocks."""
        return self._journal.may_have(patient, fingerprints)

    def index(self, patient: bytes) -> RecordIndex:
        """Return the institution's records in a chart. This blocks."""
        return RecordIndex(self._journal.recorded(patient))

    async def lost(self, patient: bytes) -> Collection[bytes]:
        """Return the ids of the institution's records in a chart that are lost, because no node stores them any
        more.
        """
        index = await asyncio.to_thread(self.index, patient)
        return await lost_records(self._session, chain.from_iterable(index.resources))

    async def moves(
        self, patient: bytes, changes: DeduplicationResult, *, is_queued: bool
    ) -> dict[bytes, list[Deletion]]:
        """Return the resources to withdraw from their earlier patients' charts.

        Resources that already have a newer version in another chart are dropped from `changes`. If a file's times do
        not say which chart is right, a reviewer is told. The queue's sources know the order of their own changes.
        """
        times_by_url = {
            url: time_ms for url, time_ms in changes.about_patient.items() if time_ms or not is_queued
        }
        if not times_by_url:
            return {}
        arriving_by_reference = {fingerprint.reference: fingerprint for fingerprint in changes.fingerprints}
        deletions: dict[bytes, list[Deletion]] = {}
        outdated_ids, undecided_urls = set(), {}
        for url, account, placed_ms in await asyncio.to_thread(self._journal.place, patient, times_by_url):
            if (new := arriving_by_reference.get(url)) is None:
                continue
            if not (placed_ms and new.updated_ms) or placed_ms == new.updated_ms:
                undecided_urls[account] = url
            elif placed_ms > new.updated_ms:
                outdated_ids.add(new.record)
            else:
                deletion = Deletion(new.kind, url, b"", SourceVersion(sent_ms=new.updated_ms), True)
                deletions.setdefault(account, []).append(deletion)
                changes.moved += 1
        changes.older += changes.drop(outdated_ids)
        for account, url in () if is_queued else undecided_urls.items():
            if account not in (await People(self._session, self.database).of(patient)).accounts:
                changes.unresolved.append(
                    UnresolvedChange(patient + account + url.encode(), url, IN_TWO_CHARTS)
                )
        return deletions

    async def before_writing(self, job: ChartImport, changes: DeduplicationResult) -> None:
        """Store what must survive a crash during the write: review items, care and skipped ids."""
        if changes.numbered_records:
            changes.unresolved += await self._records_elsewhere(job.patient, changes.numbered_records)
        if changes.unresolved:
            await asyncio.to_thread(
                hold_unresolved, self.database, job.source, job.patient, changes.unresolved
            )
        if changes.skipped_results:
            await asyncio.to_thread(
                hold_skipped_results, self.database, job.source, job.patient, changes.skipped_results
            )
        await self.note_care(
            job.patient, changes, job.run.writer if job.run else b"", is_queued=job.run is not None
        )
        if changes.payloads and job.run is not None:
            await job.run.keep_same(changes.same)

    def category_notes(
        self, job: ChartImport, prepared: Prepared, changes: DeduplicationResult
    ) -> list[Note]:
        """Return the steps that store a bundle's categories, which `write_once` must take before it writes."""
        return [
            partial(self._classifier.note, job.bundle, job.patient, prepared),
            partial(self._classifier.note_served_ids, job.patient, changes),
        ]

    async def note_care(
        self, patient: bytes, changes: DeduplicationResult, creator: bytes = b"", *, is_queued: bool = False
    ) -> None:
        """Durably store what the changes say about the patient's care and death.

        Changes that are not queued may never be written, so they end a death only in `end_deaths`.
        """
        if versions := care_events.followed_versions(
            changes, self.database.config, is_tentative=not is_queued
        ):
            versions = await care_events.with_names(self._session, versions)
            await self.database.write_grouped(
                self._journal.note_care, patient, versions, creator, self._session.clock_ms
            )
            if any(version.fingerprint.kind in VISIT_TYPES for version in versions):
                await attest_visit(self._session, self.database, patient)

    async def end_deaths(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Forget the deaths that written changes have corrected. After a crash, `deaths.corrections` does that."""
        if not any(fingerprint.kind == "Patient" for fingerprint in changes.fingerprints):
            return
        versions = care_events.followed_versions(changes, self.database.config)
        if record_ids := care_events.ended_reports(versions):
            await self.database.write_grouped(
                self._journal.change_deaths, patient, (), record_ids, self._session.clock_ms
            )

    async def write_once(
        self,
        recorder: Session,
        write: Callable[..., Awaitable[Imported]],
        patient: bytes,
        source_digest: bytes,
        changes: DeduplicationResult,
        linked_record_ids: Collection[bytes],
        resumed_bundle_id: bytes | None,
        notes: Sequence[Note] = (),
    ) -> Imported:
        """Call `write`, a partial `import_records`, so that the next import can learn its outcome after a crash.

        `source_digest` identifies the file or run, `linked_record_ids` are the new versions that `write`
        links to their predecessors, and `resumed_bundle_id` is the bundle that an earlier attempt left
        incomplete. `notes` run first, and share their commit with the start of the import.

        Raises:
            Refused: `records.id_taken` if that bundle has other records, and as `import_records`.
        """
        anchored_ids = (
            set()
            if resumed_bundle_id is None
            else await self._anchored_ids(resumed_bundle_id, changes.fingerprints)
        )
        bundle_id = resumed_bundle_id or new_id()
        await asyncio.gather(
            *(note() for note in notes),
            self.database.write_grouped(self._begin, patient, source_digest, bundle_id, changes),
        )
        outbox = Outbox[Closing](recorder, BundleOutbox(self._journal, bundle_id))
        import_result = await outbox.run(
            lambda keep: write(bundle=bundle_id, keep_last=keep, anchored=anchored_ids), Closing
        )
        if linked_record_ids:
            await self.database.write_grouped(self._journal.corrected, *linked_record_ids)
        await outbox.complete()
        return import_result

    async def after_writing(self, job: ChartImport, changes: DeduplicationResult) -> None:
        """Finish an import by notifying applications that the chart has changed. If the import wrote no new records,
        also store what it has learned about the order of versions.
        """
        if not changes.payloads:
            await self.observe(job.patient, changes)
        if job.run is None:
            await self.end_deaths(job.patient, changes)
        if (changes.duplicates or changes.older) and any(map(_reports_death, job.bundle.entries)):
            await recorded_care.recheck_deaths(self._session, self._journal, job.patient, changes.same)
        types = {entry.resource_type for entry in job.bundle.entries}
        types.update(deletion.kind for deletion in (job.run.deletions if job.run else ()))
        if followed_types := types & FOLLOWED_TYPES:
            await self.database.write_grouped(
                self._journal.note_filed, job.patient, followed_types, self._session.clock_ms
            )

    async def observe(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Durably store the version ordering information from a batch that adds no new records."""
        if changes.observed:
            await asyncio.to_thread(self._journal.note_recorded, patient, b"", changes.observed, {})

    async def correct(self, patient: bytes) -> int:
        """Apply the version replacements that earlier imports left pending, and return their number."""
        pending_corrections = await self.database.read_grouped(self._journal.corrections, patient)
        if not pending_corrections or not await corrections.can_correct(self._session):
            return 0
        applied_count = len(pending_corrections)
        if not await self._link(pending_corrections):
            applied_count = sum(
                [
                    await self._link({new_record_id: old_record_id})
                    for new_record_id, old_record_id in pending_corrections.items()
                ]
            )
        await self.database.write_grouped(self._journal.corrected, *pending_corrections)
        return applied_count

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _records_elsewhere(
        self, patient: bytes, records: Sequence[NumberedRecord]
    ) -> list[UnresolvedChange]:
        """Store the chart of some records, and return a notice for each that another person's chart has too."""
        records = resent_records.distinctive(records)
        names = {name: 0 for record in records for name in resent_records.placement_names(record)}
        placements = await self.database.write_grouped(self._journal.place, patient, names)
        if not (accounts := {placement.identity for placement in placements}):
            return []
        accounts.difference_update((await People(self._session, self.database).of(patient)).accounts)
        notices = []
        for account in sorted(accounts)[:COMPARED_CHARTS_MAX]:
            index = await asyncio.to_thread(self.index, account)
            fingerprinter = Fingerprinter(self._session.wallet.root, account)
            notices += [
                UnresolvedChange(
                    patient + account + resent_records.placement_names(record)[0].encode(),
                    f"{resent_records.NAMES_BY_KIND[record.kind]} {record.identifier.partition('|')[2]}",
                    resent_records.NOTICE.format(account=account.hex()),
                )
                for record in await asyncio.to_thread(resent_records.still_in, index, fingerprinter, records)
            ]
        return notices

    def _read_state(self, patient: bytes) -> tuple[bool, ChartSummary | None, bool]:
        """Return whether a chart has unsettled imports or pending version replacements, its summary, and whether an
        import has noted a death.
        """
        journal = self._journal
        has_unfinished_work = bool(journal.unsettled(patient) or journal.corrections(patient))
        return has_unfinished_work, journal.summary(patient), bool(journal.death_reports(patient))

    async def _reconcile(self, patient: bytes, wallet: Wallet | None, after: Cursor | None) -> bool:
        """Add the institution's records in a chart to the journal if they are missing from it. Return whether all of
        them could be read.
        """
        missing_records, cursor, is_complete = await reconcile(self._session, self._journal, patient, after)
        if missing_records:
            general_id, _, _ = await recording.general_compartment(self._session, patient)
            class_map = None if wallet is None else await recording.class_map_from(self._session, wallet)
            sensitive_records = [
                (record_summary, fingerprint)
                for record_summary, fingerprint in missing_records
                if record_summary.compartment != general_id and fingerprint.record
            ]
            await self._classifier.note_found(
                patient,
                [
                    (fingerprint, categories_of(record_summary, class_map))
                    for record_summary, fingerprint in sensitive_records
                ],
            )
            # A program without the journal has classified these records by their own content only.
            link_ids = await People(self._session, self.database).link_record_ids(patient)
            if any(line.record not in link_ids for line, _ in missing_records):
                await asyncio.to_thread(self._journal.queue_reclassification, patient)
            await recorded_care.note_missing(self._session, self._journal, patient, missing_records)
            fingerprints = [fingerprint for _, fingerprint in missing_records]
            await asyncio.to_thread(self._journal.note_recorded, patient, b"", fingerprints, {})
        self._reconciled[patient] = cursor
        return is_complete

    def _begin(
        self, patient: bytes, source_digest: bytes, bundle_id: bytes, changes: DeduplicationResult
    ) -> None:
        cursor = self._durable_cursors.pop(patient, None)
        self._journal.begin(source_digest, patient, bundle_id)
        self._journal.note_recorded(
            patient,
            bundle_id,
            [*changes.observed, *changes.fingerprints],
            changes.corrected,
            "" if cursor is None else str(cursor),
        )

    async def _link(self, old_ids_by_new_id: Mapping[bytes, bytes]) -> bool:
        """Link new versions to the records that they replace.

        Return False if an old record has been erased or corrected manually in the meantime.
        """
        try:
            await corrections.correct(self._session, old_ids_by_new_id)
        except Refused as refusal:
            if refusal.code not in UNLINKABLE:
                raise
            return False
        return True

    async def _anchored_ids(self, bundle_id: bytes, fingerprints: Sequence[RecordFingerprint]) -> set[bytes]:
        """Return the record ids that an incomplete bundle has anchored, after checking that it was started with the
        same records.
        """
        bundle_state = await self._session.state(records.BUNDLES, self._session.identity, bundle_id)
        record_states = await self._session.states(
            records.RECORDS, [fingerprint.record for fingerprint in fingerprints]
        )
        anchored_ids = {
            fingerprint.record
            for position, (fingerprint, record_state) in enumerate(
                zip(fingerprints, record_states, strict=True)
            )
            if record_state is not None
            and (record_state.bundle, record_state.position) == (bundle_id, position)
        }
        if bundle_state is not None and bundle_state.count > len(
            fingerprints
        ):  # Listings follow the records.
            listing_ids = [listing_id(fingerprint.record) for fingerprint in fingerprints]
            anchored_ids.update(
                compress(listing_ids, await self._session.states(records.RECORDS, listing_ids))
            )
        if (
            bundle_state is None
            or bundle_state.count < len(fingerprints)
            or bundle_state.anchored != len(anchored_ids)
        ):
            raise Refused("records.id_taken", f"bundle {bundle_id.hex()} was started with different records")
        return anchored_ids


def _reports_death(entry: Entry) -> bool:
    return entry.resource_type == "Patient" and b"deceased" in entry.raw and is_deceased(parse(entry.raw))
