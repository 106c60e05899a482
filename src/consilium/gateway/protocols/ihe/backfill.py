"""Index the patients whom the import journal knows but the patient index does not.

Earlier releases had no index or fewer terms, and a restore can bring back accounts that are newer than the
backup's index. Further passes find the deaths and the current care in the records that a restored database lacks,
and in those that earlier releases wrote.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import sqlalchemy as sa
import structlog

from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.session import Session
from consilium.database import recorded_deaths
from consilium.database.jobs import ItemId, failed_items, for_each
from consilium.formats.fhir.patient_details import is_deceased
from consilium.gateway.shared.state.listed_work import ListedWork
from consilium.ingest.interrupted_imports import settle_chart
from consilium.ingest.matching import duplicates, patient_index, recorded_care
from consilium.ingest.matching.catching_up import require_recent_block
from consilium.ingest.matching.fingerprints import parse
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import read_own_record, reconcile
from consilium.ingest.queue.import_leases import import_lease
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

JOB: Final = "patient_index.backfill"
DUPLICATES_JOB: Final = "patient_index.duplicates"
ACCOUNTS_PER_QUERY: Final = 100
ACCOUNT_TIMEOUT_S: Final = 3_600.0
"""A step may have to decrypt every record of a very large chart. It holds no claim, so a restart repeats it at once."""
DUPLICATES_INTERVAL_S: Final = 5.0

_log = structlog.get_logger("gateway")


class IndexBackfill:
    """One pass over the accounts. `institution` is the session that can decrypt the institution's records."""

    def __init__(self, journal: IntakeJournal, institution: Session) -> None:
        self._journal = journal
        self._database = journal.database
        self._institution = institution
        self._last_patient_ref = b""
        self._is_done = False
        self._later_passes = [
            (journal.restored, self._compare_restored),
            (journal.without_vital_status, self._check_vital_status),
            (journal.with_failed_imports, self._restore_deaths),
        ]
        self._last_checked_ref = b""
        self._unfinished: dict[bytes, Callable[[bytes], Awaitable[None]]] = {}
        """The accounts that the pass has reached and not finished, each with its step."""
        self._may_have_failures = True
        self._unchecked_patients = ListedWork[sa.Row[Any]](
            name=DUPLICATES_JOB,
            database=self._database,
            clock_ms=lambda: institution.clock_ms,
            select=duplicates.unchecked,
            handle=lambda row: self._database.run(duplicates.check, self._database, row),
            identify=lambda row: ItemId(row.patient, patient_ref=row.patient),
        )

    async def run(self) -> None:
        """Continue the pass until it is complete. Raises Refused during an outage, and the next call resumes."""
        while not self._is_done:
            accounts = await self._database.query(
                self._journal.unindexed, self._last_patient_ref, ACCOUNTS_PER_QUERY
            )
            await self._handle(accounts, self._index)
            self._last_patient_ref = max([self._last_patient_ref, *map(self._database.patient_ref, accounts)])
            self._is_done = not accounts
        while self._later_passes:
            list_accounts, step = self._later_passes[0]
            accounts = await self._database.query(list_accounts, self._last_checked_ref, ACCOUNTS_PER_QUERY)
            await self._handle(accounts, step)
            self._last_checked_ref = max(map(self._database.patient_ref, accounts), default=b"")
            if not accounts:
                del self._later_passes[0]
        if self._may_have_failures:
            await self._finish(list(self._unfinished), is_complete=True)
            self._may_have_failures = bool(self._unfinished)

    async def _handle(self, accounts: Sequence[bytes], step: Callable[[bytes], Awaitable[None]]) -> None:
        for account in accounts:
            self._unfinished.setdefault(account, step)
        await self._finish(accounts, is_complete=False)

    async def _finish(self, accounts: Sequence[bytes], *, is_complete: bool) -> None:
        async def run_step(account: bytes) -> None:
            await self._unfinished[account](account)
            del self._unfinished[account]

        await for_each(
            self._database,
            JOB,
            accounts,
            run_step,
            identify=lambda account: ItemId(account, account),
            clock_ms=lambda: self._institution.clock_ms,
            is_complete=is_complete,
            timeout_s=ACCOUNT_TIMEOUT_S,
        )

    async def find_duplicates(self) -> None:
        """Compare the newly indexed patients with the others, a few at a time."""
        await self._unchecked_patients.run()

    async def is_complete(self) -> bool:
        """Return whether the pass has no account left to index, except for those whose error will not pass."""
        if not self._is_done:
            next_accounts = await self._database.query(self._journal.unindexed, self._last_patient_ref, 1)
            if next_accounts:
                return False
        has_skipped_accounts = self._index in self._unfinished.values()
        return not (has_skipped_accounts and await self._database.query(self._has_delayed_accounts))

    def _has_delayed_accounts(self) -> bool:
        self._database.prepare(failed_items.SCHEMA)
        with self._database.read() as transaction:
            return failed_items.has_delayed(transaction, JOB)

    async def _index(self, account: bytes) -> None:
        if patient_records := await self._patient_records(account):
            await self._database.run(patient_index.add_recorded, self._database, account, patient_records)
            await self._note_care_and_deaths(account, patient_records)

    async def _compare_restored(self, account: bytes) -> None:
        """Note the care and the deaths in the records that are newer than the restored database."""
        session, journal = self._institution, self._journal
        await require_recent_block(session)
        async with import_lease(self._database, account):
            await settle_chart(session, journal, account)
            reconciliation = await reconcile(session, journal, account)
            if reconciliation.missing:
                await recorded_care.note_missing(session, journal, account, reconciliation.missing)
        await self._database.run(journal.note_compared, account)

    async def _restore_deaths(self, account: bytes) -> None:
        """Note the deaths in a chart again, because version 0.5.0 forgot one if the import of an update failed."""
        await require_recent_block(self._institution)
        async with import_lease(self._database, account):
            await recorded_care.recheck_deaths(self._institution, self._journal, account, ())

    async def _check_vital_status(self, account: bytes) -> None:
        if patient_records := await self._patient_records(account):
            await self._note_care_and_deaths(account, patient_records)

    async def _note_care_and_deaths(self, account: bytes, patient_records: dict[bytes, bytes]) -> None:
        """Note the deaths last, because their row ends their pass for an account."""
        try:
            await recorded_care.note_current(self._institution, self._journal, account)
        except Refused as refusal:
            if is_transient_error(refusal):
                raise
            _log.warning("gateway.refused", code=refusal.code, detail=refusal.detail)
        await self._database.run(self._note_deaths, account, patient_records)

    def _note_deaths(self, account: bytes, patient_records: dict[bytes, bytes]) -> None:
        """Store which records report a death, unless an import or an erasure has come first."""
        record_ids = [record_id for record_id, raw in patient_records.items() if is_deceased(parse(raw))]
        with self._database.write() as transaction:
            is_admitted = transaction.without_erased(recorded_deaths.PATIENTS, [account])
            if is_admitted and recorded_deaths.records_of(transaction, account) is None:
                recorded_deaths.put(transaction, account, record_ids)

    async def _patient_records(self, account: bytes) -> dict[bytes, bytes]:
        """Return the content of the institution's newest Patient record by its id, and then that of any others that
        the journal knows as Patients.

        A record must be decrypted to learn its type, so those that the journal knows as another type come last.
        """
        session = self._institution
        record_lines = await records_of(session.rpc, account)
        own_lines = [
            record_line
            for record_line in record_lines
            if record_line.visible and record_line.author == session.identity
        ]
        fingerprints = await self._database.query(self._journal.recorded, account)
        other_ids = {
            fingerprint.record for fingerprint in fingerprints if fingerprint.kind not in ("", "Patient")
        }
        patient_ids = {fingerprint.record for fingerprint in fingerprints if fingerprint.kind == "Patient"}
        patient_records: dict[bytes, bytes] = {}
        # A file usually begins with its Patient.
        for own_line in sorted(
            newest_lines(record_lines, own_lines),
            key=lambda record_line: (
                record_line.record in other_ids,
                -record_line.anchored_ms,
                record_line.position,
            ),
        ):
            if patient_records and own_line.record not in patient_ids:
                continue
            record = await read_own_record(session, own_line.record)
            if record is not None and record.resource.get("resourceType") == "Patient":
                patient_records[own_line.record] = record.raw
        return patient_records
