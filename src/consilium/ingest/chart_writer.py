"""Write one batch to a patient's chart: new records, new versions and withdrawals, in one bundle.

The transaction that completes the bundle also links each new version to the old one, so that no reader sees both.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from consilium.client.operations.records import corrections, records as recording
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import RpcClient
from consilium.client.session import Session, new_id
from consilium.client.transactions.outbox import Outbox, Outcome
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records
from consilium.ingest.matching.deduplication import DeduplicationResult
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.errors import Refused

UNLINKABLE: Final = (
    "corrections.has_versions",
    "corrections.outdated",
    "corrections.too_many",
    "erasure.erased",
)
"""Errors that mean that the old record can no longer be replaced. The new record is then kept separately."""


class Closing(NamedTuple):
    """An outbox entry: the transaction that completes a bundle."""

    transaction: bytes


class BundleOutbox(NamedTuple):
    """The outbox store of one bundle, in the import journal."""

    journal: IntakeJournal
    bundle: bytes

    async def save(self, entry: Closing) -> None:
        """Store the transaction before it is sent."""
        await self.journal.database.write_grouped(self.journal.close, self.bundle, entry.transaction)

    async def settle(self, entry: Closing, outcome: Outcome) -> None:
        """Finish or abandon the import."""
        await self.journal.database.write_grouped(
            self.journal.finish if outcome == "committed" else self.journal.abandon, self.bundle
        )


class ChartWriter:
    """Writes to charts as the institution of `session`. `recorder` signs the transactions."""

    def __init__(
        self,
        session: Session,
        recorder: Session,
        journal: IntakeJournal,
        vaults: Sequence[RpcClient] = (),
    ) -> None:
        self._session = session
        self._recorder = recorder
        self._journal = journal
        self._database = journal.database
        self._vaults = vaults

    async def anchor(
        self,
        patient: bytes,
        digest: bytes,
        found: DeduplicationResult,
        class_map: ClassMap | None,
        progress: Callable[[int, int], None] = lambda done, total: None,
        resumed: bytes | None = None,
    ) -> tuple[Imported, int]:
        """Record the payloads, and return the result and the number of records that were replaced.

        `digest` identifies the file or run, and `resumed` is the bundle that an earlier attempt left incomplete.
        `class_map` must come from `class_map_from`.

        Raises:
            Refused: `records.id_taken` if that bundle has other records, and as `import_records`.
        """
        anchored = set() if resumed is None else await self._anchored(resumed, found.noted)
        bundle = resumed or new_id()
        await self._database.write_grouped(self._begin, patient, digest, bundle, found)
        links = found.corrected if found.corrected and await corrections.can_correct(self._session) else {}
        outbox = Outbox[Closing](self._recorder, BundleOutbox(self._journal, bundle))
        imported = await outbox.run(
            lambda keep: recording.import_records(
                self._recorder,
                patient,
                found.payloads,
                progress,
                class_map=class_map,
                vaults=self._vaults,
                bundle=bundle,
                keep_last=keep,
                unsorted=class_map is None,
                closing=partial(corrections.correction_operations, self._session, links),
                anchored=anchored,
                map_is_verified=True,
            ),
            Closing,
        )
        if links:
            await self._database.write_grouped(self._journal.corrected, *links)
        await outbox.complete()
        return imported, len(links)

    def observe(self, patient: bytes, found: DeduplicationResult) -> None:
        """Durably store what a batch without new records says about the order of versions. This blocks."""
        if found.observed:
            self._journal.note_recorded(patient, b"", found.observed, {})

    async def correct(self, patient: bytes) -> int:
        """Apply the version replacements that earlier imports left pending, and return their number."""
        waiting = await self._database.read_grouped(self._journal.corrections, patient)
        if not waiting or not await corrections.can_correct(self._session):
            return 0
        done = len(waiting)
        if not await self._link(waiting):
            done = sum([await self._link({new: old}) for new, old in waiting.items()])
        await self._database.write_grouped(self._journal.corrected, *waiting)
        return done

    # --- internals ----------------------------------------------------------------------------------------------------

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
