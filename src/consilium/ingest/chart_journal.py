"""The journal's part in an import: bring it up to date with the chart, and store each step before it takes effect."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from itertools import chain
from typing import Final

from consilium.client.operations.records import corrections, records as recording
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import Cursor
from consilium.client.session import Session, new_id
from consilium.client.transactions.outbox import Outbox
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.database.filings import FOLLOWED_TYPES
from consilium.ingest.chart_import import ChartImport
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.interrupted_imports import BundleOutbox, Closing, settle_chart
from consilium.ingest.matching.deduplication import DeduplicationResult, Deletion
from consilium.ingest.matching.discarded_records import forget_discarded
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.lost_records import lost_records
from consilium.ingest.matching.reconciliation import reconcile
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.payloads import Prepared
from consilium.ingest.review.unresolved import hold_unresolved
from consilium.ingest.revisions import categories_of
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

UNLINKABLE: Final = (
    "corrections.has_versions",
    "corrections.outdated",
    "corrections.too_many",
    "erasure.erased",
)
"""Errors that mean that the old record can no longer be replaced. The new record is then kept separately."""


class ChartJournal:
    """What `ImportDriver` reads from and writes to the import journal. Methods raise Refused `database.*` or `rpc.*`.

    Args:
        lease: Keeps other writers out of a patient's chart (`ingest.queue.import_leases`).
        reconciled: A cache of the event up to which the journal is known to have each patient's records.
    """

    def __init__(
        self,
        session: Session,
        journal: IntakeJournal,
        classifier: ImportClassifier,
        lease: Callable[[bytes], AbstractAsyncContextManager[object]],
        reconciled: dict[bytes, Cursor],
    ) -> None:
        self._session = session
        self._journal = journal
        self._classifier = classifier
        self._reconciled = reconciled
        self.database = journal.database
        self.lease = lease

    async def settle(self, patient: bytes) -> None:
        """Learn the outcome of the patient's interrupted imports."""
        await settle_chart(self._session, self._journal, patient)

    async def catch_up(self, patient: bytes, wallet: Wallet | None) -> int:
        """Make the journal and the chart agree, and return the number of pending replacements that this applied."""
        await self.settle(patient)
        if patient not in self._reconciled:
            await forget_discarded(self._session, self._journal, patient)
        corrected = await self.correct(patient)
        await self._reconcile(patient, wallet)
        return corrected

    def index(self, patient: bytes) -> RecordIndex:
        """Return the institution's records in a chart. This blocks."""
        return RecordIndex(self._journal.recorded(patient))

    async def lost(self, patient: bytes) -> Collection[bytes]:
        """Return the ids of the institution's records in a chart that no node has any more."""
        index = await asyncio.to_thread(self.index, patient)
        return await lost_records(self._session, chain.from_iterable(index.resources))

    async def moves(self, patient: bytes, changes: DeduplicationResult) -> dict[bytes, list[Deletion]]:
        """Return the resources to withdraw from their earlier subjects, and drop those that have moved on since."""
        if not changes.about_patient:
            return {}
        places = await asyncio.to_thread(self._journal.place, patient, changes.about_patient)
        outdated = {place.url for place in places if place.updated_ms > changes.about_patient[place.url]}
        changes.older += changes.drop({new.record for new in changes.noted if new.reference in outdated})
        arriving = {new.reference: new for new in changes.noted}
        deletions: dict[bytes, list[Deletion]] = {}
        for place in places:
            if (new := arriving.get(place.url)) is not None and place.updated_ms < new.updated_ms:
                deletion = Deletion(new.kind, place.url, b"", SourceVersion(sent_ms=new.updated_ms), True)
                deletions.setdefault(place.identity, []).append(deletion)
                changes.moved += 1
        return deletions

    async def before_writing(
        self, job: ChartImport, prepared: Prepared, changes: DeduplicationResult
    ) -> None:
        """Store what must survive a crash during the write: review items, skipped ids and categories."""
        if changes.unresolved:
            await asyncio.to_thread(
                hold_unresolved, self.database, job.source, job.patient, changes.unresolved
            )
        if not changes.payloads:
            return
        if job.run is not None:
            await job.run.keep_same(changes.same)
        await self._classifier.note(job.bundle, job.patient, prepared)
        await self._classifier.note_served_ids(job.patient, changes)

    async def write_once(
        self,
        recorder: Session,
        write: Callable[..., Awaitable[Imported]],
        patient: bytes,
        digest: bytes,
        changes: DeduplicationResult,
        links: Collection[bytes],
        resumed: bytes | None,
    ) -> Imported:
        """Call `write`, a partial `import_records`, so that the next import can learn its outcome after a crash.

        `digest` identifies the file or run, `links` are the new versions that `write` links to their predecessors,
        and `resumed` is the bundle that an earlier attempt left incomplete.

        Raises:
            Refused: `records.id_taken` if that bundle has other records, and as `import_records`.
        """
        anchored = set() if resumed is None else await self._anchored(resumed, changes.noted)
        bundle = resumed or new_id()
        await self.database.write_grouped(self._begin, patient, digest, bundle, changes)
        outbox = Outbox[Closing](recorder, BundleOutbox(self._journal, bundle))
        imported = await outbox.run(
            lambda keep: write(bundle=bundle, keep_last=keep, anchored=anchored), Closing
        )
        if links:
            await self.database.write_grouped(self._journal.corrected, *links)
        await outbox.complete()
        return imported

    async def after_writing(self, job: ChartImport, changes: DeduplicationResult) -> None:
        """Store what an import without new records has observed, and tell applications that the chart has changed."""
        if not changes.payloads:
            await self.observe(job.patient, changes)
        types = {entry.resource_type for entry in job.bundle.entries}
        types.update(deletion.kind for deletion in (job.run.deletions if job.run else ()))
        if followed := types & FOLLOWED_TYPES:
            await self.database.write_grouped(
                self._journal.note_filed, job.patient, followed, self._session.clock_ms
            )

    async def observe(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Durably store what a batch without new records says about the order of versions."""
        if changes.observed:
            await asyncio.to_thread(self._journal.note_recorded, patient, b"", changes.observed, {})

    async def correct(self, patient: bytes) -> int:
        """Apply the version replacements that earlier imports left pending, and return their number."""
        waiting = await self.database.read_grouped(self._journal.corrections, patient)
        if not waiting or not await corrections.can_correct(self._session):
            return 0
        done = len(waiting)
        if not await self._link(waiting):
            done = sum([await self._link({new: old}) for new, old in waiting.items()])
        await self.database.write_grouped(self._journal.corrected, *waiting)
        return done

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _reconcile(self, patient: bytes, wallet: Wallet | None) -> None:
        """Add to the journal those of the institution's records in a chart that it lacks."""
        missing, cursor = await reconcile(
            self._session, self._journal, patient, self._reconciled.get(patient)
        )
        if missing:
            general, _, _ = await recording.general_compartment(self._session, patient)
            class_map = None if wallet is None else await recording.class_map_from(self._session, wallet)
            sensitive = [(line, fingerprint) for line, fingerprint in missing if line.compartment != general]
            await self._classifier.note_found(
                patient, [(fingerprint, categories_of(line, class_map)) for line, fingerprint in sensitive]
            )
            fingerprints = [fingerprint for _, fingerprint in missing]
            await asyncio.to_thread(self._journal.note_recorded, patient, b"", fingerprints, {})
        self._reconciled[patient] = cursor

    def _begin(self, patient: bytes, digest: bytes, bundle: bytes, found: DeduplicationResult) -> None:
        self._journal.begin(digest, patient, bundle)
        self._journal.note_recorded(patient, bundle, [*found.observed, *found.noted], found.corrected)

    async def _link(self, outdated: Mapping[bytes, bytes]) -> bool:
        """Replace records. Return False if one has been erased or corrected manually in the meantime."""
        try:
            await corrections.correct(self._session, outdated)
        except Refused as refusal:
            if refusal.code not in UNLINKABLE:
                raise
            return False
        return True

    async def _anchored(self, bundle: bytes, noted: Sequence[RecordFingerprint]) -> set[bytes]:
        """Return the ids that an incomplete bundle has, after checking that it was begun for the same records."""
        begun = await self._session.state(records.BUNDLES, self._session.identity, bundle)
        known = await self._session.states(records.RECORDS, [one.record for one in noted])
        anchored = {
            new.record
            for position, (new, one) in enumerate(zip(noted, known, strict=True))
            if one is not None and (one.bundle, one.position) == (bundle, position)
        }
        if begun is None or (begun.count, begun.anchored) != (len(noted), len(anchored)):
            raise Refused("records.id_taken", f"bundle {bundle.hex()} was begun for other records")
        return anchored
