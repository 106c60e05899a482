"""Record one patient's validated resources: compare them with the chart, order their versions, and write one bundle.

Every import runs through `ImportDriver`. `ingest.intake` finds the patient, and passes a journal. Only a program
without the institution's database passes none (`ingest.importer`). The transaction that completes the
bundle also links each new version to the old one, so that no reader sees both.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import in_parts
from consilium.client.operations.records import corrections, records as recording
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.ingest import banned_writes
from consilium.ingest.chart_import import ChartImport
from consilium.ingest.classification.table import Table
from consilium.ingest.matching.arrivals import Deletion
from consilium.ingest.matching.catching_up import require_blocks_of
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.corrected_details import report_replaced_corrections
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.fingerprints import Fingerprinter
from consilium.ingest.matching.moved_copies import is_moved_copy
from consilium.ingest.matching.moved_records import drop_returning
from consilium.ingest.matching.reconciliation import OwnRecord
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.matching.related_records import have_senders_keys
from consilium.ingest.payloads import Prepared, labelled_as_repair
from consilium.ingest.revisions import RevisionResolver, read_contents
from consilium.ingest.validation.bundle import Entry
from consilium.ledger.errors import Refused

if TYPE_CHECKING:  # An import without a journal does not load the database layer.
    from consilium.ingest.chart_journal import ChartJournal, Note


class ImportOutcome(NamedTuple):
    """What an import has changed in a chart."""

    imported: Imported
    changes: DeduplicationResult
    linked: int
    """The number of its records that replaced an earlier version."""
    linked_late: int
    """The number of old record versions that this import marked as replaced because earlier imports had left that step
    unfinished.
    """


class ImportDriver:
    """Writes to charts as the institution of `session`. The caller keeps other writers out of the chart.

    Args:
        journal: Makes an import survive a crash, and remembers what the ledger cannot show, such as deletions.
        recorder: The session of a practitioner who signs the records on the institution's behalf.
        vaults: The custodians that receive envelopes immediately. The rest fetch them from this node.
    """

    def __init__(
        self,
        session: Session,
        table: Table,
        journal: ChartJournal | None = None,
        *,
        recorder: Session | None = None,
        vaults: Sequence[RpcClient] = (),
    ) -> None:
        self._session = session
        self._revisions = RevisionResolver(session, table)
        self._journal = journal
        self._recorder = recorder or session
        self._vaults = tuple(vaults)

    async def record(self, job: ChartImport) -> ImportOutcome:
        """Record the resources that the chart lacks, and replace their earlier versions.

        Raises:
            Refused: `bundle.condition_failed`, `database.*`, a ledger error, or as `job.open_account`.
        """
        journal, patient, run = self._journal, job.patient, job.run
        linked_late = await journal.catch_up(patient, job.wallet, is_queued=run is not None) if journal else 0
        lost_ids = await journal.lost(patient) if journal and not run else ()
        in_thread = (
            journal.database.compute_grouped if journal and run and run.is_small else asyncio.to_thread
        )
        contents: dict[bytes, bytes | None] = {}
        prepared, changes = await in_thread(self._compare, job, lost_ids, contents, None)
        # A queued run is small and frequent, so it checks only the records that it duplicates.
        if run and changes.same and (lost_ids := await run.find_lost(changes.same.values())):
            prepared, changes = await in_thread(self._compare, job, lost_ids, contents, prepared)
        while changes.wanted:
            contents |= await self._read(patient, changes)
            prepared, changes = await in_thread(self._compare, job, lost_ids, contents, prepared)
        class_map = await job.open_account()
        if journal:
            for other_patient, deletions in (
                await journal.moves(patient, changes, is_queued=run is not None)
            ).items():
                await (
                    run.move(other_patient, deletions)
                    if run
                    else self._withdraw(journal, other_patient, deletions)
                )
        is_banned = bool(changes.corrected) and await banned_writes.is_banned(self._session, patient)
        if self._needs_comparison(job):
            await self._revisions.resolve(
                patient, changes, class_map, run.erase if run else None, may_start_chain=not is_banned
            )
        if run and not _is_by_part2_programme(prepared):
            await self._revisions.place_decisions(patient, changes)
        if journal:
            await journal.before_writing(job, changes)
        notes = journal.category_notes(job, prepared, changes) if journal else ()
        import_result: Imported | None
        if is_banned and changes.corrected:
            import_result, linked_count = await self._anchor_corrections(patient, changes, class_map, notes)
        elif changes.payloads:
            import_result, linked_count = await self._anchor(
                patient, job.digest, changes, class_map, job.progress, run.resumed if run else None, notes
            )
        else:
            import_result, linked_count = None, 0
        if journal:
            await journal.after_writing(job, changes)
        import_result = import_result or await recording.empty_import(self._session, patient)
        return ImportOutcome(import_result, changes, linked_count, linked_late)

    async def write(self, patient: bytes, changes: DeduplicationResult, class_map: ClassMap | None) -> None:
        """Record a repair, whose changes the caller has already compared with the chart. Nothing is erased.

        Raises:
            Refused: `database.*` or a ledger error.
        """
        await self._revisions.resolve(patient, changes, class_map, None)
        changes.payloads = [
            labelled_as_repair(payload, fingerprint.record)
            for payload, fingerprint in zip(changes.payloads, changes.fingerprints, strict=True)
        ]
        if self._journal:
            await self._journal.note_care(patient, changes)
        if changes.payloads:
            await self._anchor(patient, secrets.token_bytes(32), changes, class_map)
        elif self._journal:
            await self._journal.observe(patient, changes)
        if self._journal:
            await self._journal.end_deaths(patient, changes)

    async def reclassify(
        self, patient: bytes, changes: DeduplicationResult, class_map: ClassMap | None
    ) -> None:
        """Record new versions that inherit no category from the versions that they replace. Raises as `write`."""
        await self._anchor(patient, secrets.token_bytes(32), changes, class_map)

    async def _read(self, patient: bytes, changes: DeduplicationResult) -> dict[bytes, bytes | None]:
        """Return the content of the wanted records, with None for the permanently unreadable ones."""
        record_ids = list(changes.wanted)

        async def read_all() -> dict[bytes, OwnRecord | None]:
            results = await in_parts(
                record_ids,
                lambda record_id: read_contents(
                    self._session, patient, record_id, is_current=record_id in changes.current_ids
                ),
            )
            return {key: own_record for result in results for key, own_record in result.items()}

        if None in (own_records := await read_all()).values():
            await wait_until_visible(self._session.rpc)  # Another process may have only just recorded one.
            await require_blocks_of(self._session, record_ids)
            own_records = await read_all()
        return {
            key: own_record.raw if own_record is not None and own_record.resource else None
            for key, own_record in own_records.items()
        }

    def _needs_comparison(self, job: ChartImport) -> bool:
        """Return whether the import needs fingerprints. It may need them even for an empty chart, because HL7 v2
        messages can update each other.
        """
        if self._journal:
            return True
        return not job.include_duplicates and (
            bool(job.existing_records) or any(entry.version for entry in job.bundle.entries)
        )

    def _compare(
        self,
        job: ChartImport,
        lost_ids: Collection[bytes],
        contents: Mapping[bytes, bytes | None],
        prepared: Prepared | None,
    ) -> tuple[Prepared, DeduplicationResult]:
        """Classify a bundle unless it is `prepared`, and compare it with the chart. This blocks. The chart's index
        stays in memory only during this call. It is not loaded if its summary shows that all resources are new, and
        HL7 v2 messages load only their related records.
        """
        journal, run = self._journal, job.run
        deletions = run.deletions if run else ()
        has_keys = run is not None and not run.recorded and have_senders_keys(job.bundle.entries, deletions)
        may_skip_index = has_keys or (not prepared and _only_creates(job))
        if journal and may_skip_index and (birth_date := journal.birth_date(job.patient)) is not None:
            prepared = prepared or job.classify(birth_date)
            compare = partial(self._deduplicate, job, prepared, lost_ids=lost_ids, contents=contents)
            if has_keys:
                if (changes := journal.related(job.patient).compare(compare, deletions)) is not None:
                    return prepared, changes
            elif are_independent(changes := compare(RecordIndex()), prepared) and not journal.may_have(
                job.patient, changes.fingerprints
            ):
                return prepared, changes
        index = journal.index(job.patient) if journal else RecordIndex(job.existing_records)
        prepared = prepared or job.classify(index.birth_date)
        if not self._needs_comparison(job):
            return prepared, DeduplicationResult(payloads=list(prepared.payloads))
        return prepared, self._deduplicate(job, prepared, index, lost_ids, contents)

    def _deduplicate(
        self,
        job: ChartImport,
        prepared: Prepared,
        index: RecordIndex,
        lost_ids: Collection[bytes],
        contents: Mapping[bytes, bytes | None],
    ) -> DeduplicationResult:
        fingerprinter, run = Fingerprinter(self._session.wallet.root, job.patient), job.run
        changes = RecordDeduplicator(fingerprinter, index, run.seed if run else b"", contents).sort(
            prepared.payloads,
            job.bundle.entries,
            run.deletions if run else (),
            include_duplicates=job.include_duplicates,
            recorded_ids=run.recorded if run else (),
            lost_ids=lost_ids,
        )
        drop_returning(changes, index)
        report_replaced_corrections(changes)
        return changes

    async def _withdraw(self, journal: ChartJournal, patient: bytes, deletions: Sequence[Deletion]) -> None:
        """Withdraw resources from another patient's chart, whose wallet may not be available."""
        async with journal.lease(patient):
            await journal.settle(patient)
            index = await asyncio.to_thread(journal.index, patient)
            deduplicator = RecordDeduplicator(Fingerprinter(self._session.wallet.root, patient), index)
            await self.write(patient, deduplicator.sort((), (), deletions), None)

    async def _anchor_corrections(
        self, patient: bytes, changes: DeduplicationResult, class_map: ClassMap | None, notes: Sequence[Note]
    ) -> tuple[Imported, int]:
        """Write a banned institution's corrections. Raise Refused `writing.stopped` if the changes have new records.

        The bundles do not get the source's digest, so that a later attempt still records the rest.
        """
        results = [
            (await self._anchor(patient, secrets.token_bytes(32), bundle, class_map, notes=notes))[0]
            for bundle in banned_writes.correction_bundles(changes)
        ]
        if new_count := len(changes.payloads) - len(changes.corrected):
            raise Refused(
                "writing.stopped",
                "The corrections were recorded. The institution is banned from writing without a basis, so these "
                f"new records were not: {new_count}",
            )
        import_result = replace(
            results[-1],
            records=tuple(record_id for result in results for record_id in result.records),
            compartments=tuple(compartment for result in results for compartment in result.compartments),
            transactions=tuple(transaction for result in results for transaction in result.transactions),
        )
        return import_result, len(changes.corrected)

    async def _anchor(
        self,
        patient: bytes,
        source_digest: bytes,
        changes: DeduplicationResult,
        class_map: ClassMap | None,
        progress: Callable[[int, int], None] = lambda done_count, total: None,
        resumed_bundle_id: bytes | None = None,
        notes: Sequence[Note] = (),
    ) -> tuple[Imported, int]:
        """Write the payloads as one bundle, and return the result and the number of records that were replaced."""
        can_link = changes.corrected and await corrections.can_correct(self._session)
        old_ids_by_new_id = changes.corrected if can_link else {}
        write = partial(
            recording.import_records,
            self._recorder,
            patient,
            changes.payloads,
            progress,
            class_map=class_map,
            vaults=self._vaults,
            unsorted=class_map is None,
            closing=partial(corrections.correction_operations, self._session, old_ids_by_new_id),
            map_is_verified=True,
        )
        if self._journal is None:
            return await write(), len(old_ids_by_new_id)
        import_result = await self._journal.write_once(
            self._recorder,
            write,
            patient,
            source_digest,
            changes,
            old_ids_by_new_id,
            resumed_bundle_id,
            notes,
        )
        return import_result, len(old_ids_by_new_id)


def _is_by_part2_programme(prepared: Prepared) -> bool:
    """Return whether the law makes the records sensitive because of their author, whatever they are about."""
    return any(
        reason.rule == "author" for classification in prepared.classified for reason in classification.reasons
    )


def _only_creates(job: ChartImport) -> bool:
    """Return whether a job is a queued run without deletions, conditions, version information or a report's Patient."""
    if job.run is None or job.run.deletions or job.run.recorded:
        return False
    return are_plain(job.bundle.entries)


def are_plain(entries: Iterable[Entry]) -> bool:
    """Return whether no entry has a condition or version information, or is a report's Patient."""
    return not any(
        entry.version or entry.is_in_report or (entry.condition and entry.condition.needs_journal)
        for entry in entries
    )


def are_independent(changes: DeduplicationResult, prepared: Prepared) -> bool:
    """Return whether a comparison has kept every resource, and only names, contents and URNs can relate them to earlier
    records. A resource that was converted from another format is also matched by its original, and a moved
    copy by its facts.
    """
    return len(changes.fingerprints) == len(prepared.payloads) and not any(
        fingerprint.source or fingerprint.essence or is_moved_copy(fingerprint)
        for fingerprint in changes.fingerprints
    )
