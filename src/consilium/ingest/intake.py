"""Find the patient of a validated file, set up their account, and pass the file to `ingest.driver` with a journal.

`ingest.readers.input_files` validates all files first, so that one bad file cannot leave an import half done.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from pathlib import Path
from typing import Final, Protocol

from consilium.client import wallet as wallets
from consilium.client.custody import placement
from consilium.client.operations.consent import representation
from consilium.client.operations.identity import managed
from consilium.client.operations.records import epochs, records as recording, writing
from consilium.client.operations.records.records import Imported, Payload
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.rpc.snapshots import end_snapshot
from consilium.client.session import RefusedByLedger, Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.client.wallet.file import LOCAL_COST, looks_generated
from consilium.client.wallet.managed import ManagedWallet
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people import identity
from consilium.contracts.people.representation import ACCOUNTS
from consilium.database.journal import wait_until_shipped
from consilium.database.managed_wallets import CLAIMED
from consilium.database.wallet_folder import KEY_DIGITS, PASSPHRASE_BYTES, PASSPHRASE_FILE, wallet_name
from consilium.ingest import enrolment
from consilium.ingest.account_snapshots import take_account_snapshot
from consilium.ingest.chart_import import ChartImport, QueuedRun
from consilium.ingest.chart_journal import ChartJournal
from consilium.ingest.classification.letters import LETTER_TYPES, is_letter
from consilium.ingest.classification.links import is_document
from consilium.ingest.classification.part2 import IssuedCredentials
from consilium.ingest.classification.table import Table
from consilium.ingest.denials import Denials, not_applied
from consilium.ingest.driver import ImportDriver, ImportOutcome
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.interrupted_imports import is_complete, settle_import
from consilium.ingest.letters_notice import NOTICE_PERIOD_MS, send_notice
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.discarded_records import may_have_lost_blocks
from consilium.ingest.matching.fingerprints import holds_original, parse
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.lost_records import lost_records
from consilium.ingest.matching.patient_matching import (
    Document,
    MatchedPatient,
    OperatorChoice,
    PatientMatcher,
)
from consilium.ingest.matching.record_index import RecordIndex, last_record
from consilium.ingest.payloads import Prepared, with_record_ids
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.repair.letters import LetterPlan, LetterStep, ReadFile, plan_letters
from consilium.ingest.repair.originals import plan_repair
from consilium.ingest.repair.plan import RepairPlan
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.runtime import files

OPENED_MAX: Final = 1_000
"""The maximum number of decrypted wallets cached during an import."""

JOURNAL_TIMEOUT_S: Final = 2.0
"""How long an enrolment waits until the backup target has the new wallet."""


class ValidatedFile(Document, Protocol):
    """One patient's validated records."""

    @property
    def path(self) -> Path:
        """The source file."""
        ...


@dataclass(frozen=True, slots=True)
class BundleFile:
    """A validated bundle and its source file."""

    path: Path
    bundle: Bundle
    sha256: bytes


@dataclass(frozen=True, slots=True)
class FileImportResult:
    """The result of importing one file.

    Attributes:
        sensitive: The number of records outside the general category.
        unserved: The custodians of those records that received no key share from this import.
        notes: Warnings for the operator, for example about an uncertain patient match.
        found_by: The national identifier schemes under which the patient was registered.
        known: The number of records skipped as duplicates.
        corrected: The number of records that replaced an earlier version.
        wallet: The path under which commands find the wallet that the institution holds for the patient.
        same: The existing record for each entry with an id that was a duplicate or an outdated version.
        patient_file: If `path` is an export of several files, the file that has only this Patient.
    """

    path: Path
    imported: Imported
    sensitive: int
    unserved: tuple[bytes, ...]
    notes: tuple[str, ...] = ()
    found_by: tuple[str, ...] = ()
    known: int = 0
    corrected: int = 0
    wallet: Path | None = None
    same: Mapping[bytes, bytes] = field(default_factory=dict)
    patient_file: Path | None = None


class Accounts(Protocol):
    """Storage for the wallets of patients whose accounts the institution manages."""

    def patient(self, key: PatientKey) -> Wallet:
        """Return the wallet for a patient key, creating it if necessary."""
        ...

    def find_account(self, key: PatientKey) -> bytes | None:
        """Return the identity (16 bytes) of the patient's wallet, or None if it does not exist yet."""
        ...

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Store an updated wallet."""
        ...


class _OpenWallets:
    """A cache of decrypted wallets.

    Decryption deliberately takes 0.1 s, and an import needs each wallet several times.
    """

    def __init__(self, passphrase: str) -> None:
        self._passphrase = passphrase
        self._load_cached = lru_cache(OPENED_MAX)(lambda path, change_marker: wallets.load(path, passphrase))

    def at(self, path: Path) -> Wallet:
        """Return the wallet, reloading it if its file has changed. Raises Refused `wallet.*`."""
        try:
            change_marker = files.change_marker(path)
        except OSError:  # Loading the wallet raises the proper error.
            return wallets.load(path, self._passphrase)
        return self._load_cached(path, change_marker)


class FolderAccounts:
    """A user's own folder with one wallet file per patient, all under one passphrase.

    A file name is the account id followed by digits of the patient key. Release 499cb9f used the whole key instead.
    Protect the folder like the charts: anyone with both can match file names to medical record numbers.
    """

    def __init__(self, folder: Path, passphrase: str, cost: wallets.Cost = wallets.STANDARD) -> None:
        self._folder = folder
        self._passphrase = passphrase
        self._cost = cost
        self._names: dict[PatientKey, str] = {}
        self._wallet_cache = _OpenWallets(passphrase)

    @classmethod
    def open(cls, folder: Path, passphrase: str | None) -> FolderAccounts:
        """Open or create the folder.

        If `passphrase` is None, use a random one stored in the folder's `passphrase` file.
        """
        if passphrase is not None:
            wallets.require_passphrase(passphrase, f"wallets in {folder}")
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise Refused("wallet.unwritable", f"{folder}: {error.strerror}") from None
        if passphrase is not None:
            return cls(folder, passphrase)
        path = folder / PASSPHRASE_FILE
        with contextlib.suppress(FileExistsError):
            files.create_secret(path, secrets.token_hex(PASSPHRASE_BYTES))
        stored_passphrase = files.read_secret(path)
        return cls(
            folder, stored_passphrase, LOCAL_COST if looks_generated(stored_passphrase) else wallets.STANDARD
        )

    def patient(self, key: PatientKey) -> Wallet:
        """Return the patient's wallet, creating it if necessary. Raises Refused `wallet.*`."""
        with files.exclusive_folder_lock(self._folder):  # Concurrent imports must not create two wallets.
            path = self.path(key)
            if files.exists(path):
                return self._wallet_cache.at(path)
            wallet = Wallet.create("patient", identity.PATIENT)
            path = self._folder / wallet_name(wallet.identity, key)
            wallets.save(wallet, path, self._passphrase, self._cost)
            self._names[key] = path.name
            return wallet

    def find_account(self, key: PatientKey) -> bytes | None:
        """Return the identity of the patient's wallet, or None if it does not exist."""
        return self.patient(key).identity if files.exists(self.path(key)) else None

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Overwrite the patient's wallet file."""
        wallets.save(wallet, self.path(key), self._passphrase, self._cost, replace=True)

    def path(self, key: PatientKey) -> Path:
        """Return the path of the patient's wallet."""
        name = self._names.get(key)
        if name is not None and files.exists(self._folder / name):
            return self._folder / name
        path = wallet_path(self._folder, key)  # This lists the whole folder.
        self._names[key] = path.name
        return path


def wallet_path(folder: Path, key: PatientKey) -> Path:
    """Return the path of a patient's wallet in a folder. The file may not exist."""
    return next(folder.glob(f"*-{key[:KEY_DIGITS]}.wallet"), folder / f"{key}.wallet")


class SingleAccount:
    """A single patient's own wallet. `PatientMatcher` checks each file against its `identity`."""

    def __init__(self, path: Path, passphrase: str) -> None:
        self._path = path
        self._passphrase = passphrase
        self._wallet_cache = _OpenWallets(passphrase)
        self.identity = self._wallet_cache.at(path).identity

    def patient(self, key: PatientKey) -> Wallet:
        """Return the wallet, whatever the key."""
        return self._wallet_cache.at(self._path)

    def find_account(self, key: PatientKey) -> bytes | None:
        """Return the wallet's identity."""
        return self.identity

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Overwrite the wallet file."""
        wallets.save(wallet, self._path, self._passphrase, replace=True)


class ExternalAccount:
    """An account known only by its id, for example to a laboratory. Records are delivered to it without a wallet."""

    def __init__(self, identity: bytes) -> None:
        self.identity = identity

    def find_account(self, key: PatientKey) -> bytes | None:
        """Return the identity that the operator specified."""
        return self.identity


class Intake:
    """Imports validated bundles as one institution, through its own node.

    Args:
        other_custodians: Further nodes by institution, in order of preference for a new patient's key shares.
        vaults: The custodians that receive envelopes immediately. The rest fetch them from this node.
        systems: The identifier systems of the institution's medical record numbers, if configured.
        operator_choice: The operator's statement of which patient the files belong to.
        table: The classification table. Defaults to the network's.
        recorder: The session of a practitioner who signs the records on the institution's behalf.
        class_map_cache: A cache of patients whose accounts are already set up, for long-running importers.
        checked_accounts: The cached patients whose basis and protection need no new check. The default is all of them.
        unserved_accounts: Receives each patient of whom a custodian has missed its key shares.
        reconciled: A cache of the event up to which the journal is known to have each patient's records.
        issued: A cache of the Part 2 credentials on the ledger.
        lease: Keeps other writers out of a patient's chart while a file changes it (`ingest.queue.import_leases`).
        is_queued: Says whether a record waits in the ingestion queue (`ingest.queue.assigned_ids`). It may block.
    """

    def __init__(
        self,
        rpc: RpcClient,
        genesis: Genesis,
        institution: Wallet,
        accounts: Accounts | ExternalAccount,
        journal: IntakeJournal,
        *,
        other_custodians: Mapping[bytes, RpcClient] | None = None,
        vaults: Sequence[RpcClient] = (),
        systems: Iterable[str] = (),
        operator_choice: OperatorChoice | None = None,
        table: Table | None = None,
        recorder: Session | None = None,
        class_map_cache: dict[bytes, ClassMap] | None = None,
        checked_accounts: set[bytes] | None = None,
        unserved_accounts: set[bytes] | None = None,
        reconciled: dict[bytes, Cursor] | None = None,
        issued: IssuedCredentials | None = None,
        lease: Callable[[bytes], contextlib.AbstractAsyncContextManager[object]] = contextlib.nullcontext,
        is_queued: Callable[[bytes], bool] = lambda _: False,
    ) -> None:
        self._rpc = rpc
        self._genesis = genesis
        self._session = Session(rpc, genesis, institution)
        self._class_map_cache = class_map_cache
        self._checked_accounts = checked_accounts
        self._unserved_accounts = set() if unserved_accounts is None else unserved_accounts
        self._lease = lease
        self._vaults = tuple(vaults)
        self._accounts = accounts
        self._journal = journal
        self._other_custodians = dict(other_custodians or {})
        self._matcher = PatientMatcher(accounts, journal, systems, operator_choice)
        self._classifier = ImportClassifier(self._session, journal, table, issued)
        self._charts = ChartJournal(
            self._session,
            journal,
            self._classifier,
            lease,
            {} if reconciled is None else reconciled,
            is_queued,
        )
        self._driver = ImportDriver(
            self._session, self._classifier.table, self._charts, recorder=recorder, vaults=vaults
        )

    @property
    def matcher(self) -> PatientMatcher:
        """The matcher that decides which patient a file belongs to."""
        return self._matcher

    async def require_importable(self, file: ValidatedFile, *, include_duplicates: bool = False) -> None:
        """Raise Refused if the file's patient is uncertain, or if it was already imported without `include_duplicates`.

        A file that was already imported is accepted if its patient has records that no node has any more, or
        if only an earlier release has converted it, whose records may be wrong.
        Calling this for all files before importing any also checks the files against each other.
        """
        if self._matcher.has_specified_account:
            # Report a wrong wallet first, because it matters more than a duplicate file.
            await asyncio.to_thread(self._matcher.owner, file)
        earlier_imports = (
            [] if include_duplicates else await asyncio.to_thread(self._journal.imports, file.sha256)
        )
        if earlier_imports and not await self._may_restore(file) and not await self._may_correct(file):
            await self.require_new(file)
        await asyncio.to_thread(self._matcher.owner, file)

    async def _may_restore(self, file: ValidatedFile) -> bool:
        """Return whether the file was imported before for a patient some of whose records no node stores any more.
        Importing the file again may restore them.
        """
        earlier_imports = await asyncio.to_thread(self._journal.imports, file.sha256)
        for patient in {
            earlier_import.patient for earlier_import in earlier_imports if earlier_import.is_done
        }:
            if await lost_records(self._session, await asyncio.to_thread(self._journal.recorded, patient)):
                return True
        return False

    async def _may_correct(self, file: ValidatedFile) -> bool:
        """Return whether the file is converted to FHIR from another format, and only an earlier release has imported
        it. Importing it again may correct that release's conversion.
        """

        def check() -> bool:
            earlier_imports = self._journal.imports(file.sha256)
            if not earlier_imports or not all(
                earlier_import.is_done and self._journal.is_legacy(earlier_import)
                for earlier_import in earlier_imports
            ):
                return False
            return any(holds_original(parse(entry.raw)) for entry in file.bundle.entries)

        return await asyncio.to_thread(check)

    async def require_new(self, file: ValidatedFile) -> None:
        """Check that the file has not been imported.

        Raises:
            Refused: `records.imported_before`, or as `Outbox.resume` if an earlier import's outcome is still
                unknown.
        """
        for earlier_import in await asyncio.to_thread(self._journal.imports, file.sha256):
            if not earlier_import.is_done:
                # That import stopped before learning its outcome, so check the ledger.
                if not await settle_import(self._session, self._journal, earlier_import):
                    continue
            elif await may_have_lost_blocks(self._session) and not await is_complete(
                self._session, earlier_import.bundle
            ):
                continue  # A recovery of the network discarded that import.
            raise Refused(
                "records.imported_before",
                f"as bundle {earlier_import.bundle.hex()} of patient {earlier_import.patient.hex()}",
            )

    async def create_wallets(self, owners: Iterable[MatchedPatient]) -> None:
        """Create new patients' managed wallets together, which costs less than leaving each to `take`.

        Raises:
            Refused: `records.enrolment_suspended` or `database.*`.
        """
        keys = [owner.patient.person for owner in owners if not owner.patient.identity]
        if keys and isinstance(self._accounts, ManagedAccounts):
            await asyncio.to_thread(self._journal.require_enrolment_open)
            await asyncio.to_thread(self._accounts.create_all, keys)

    async def take(
        self,
        file: ValidatedFile,
        progress: Callable[[int, int], None] = lambda done_count, total: None,
        *,
        again: bool = False,
        run: QueuedRun | None = None,
    ) -> FileImportResult:
        """Import a file: match its patient, then classify, order, encrypt and anchor its new records.

        New versions replace old ones, and `again` also imports duplicates. A retry after a failure creates a new
        bundle and leaves the partial one unreferenced. `require_new` reports whether the failed import completed.

        Raises:
            Refused: `records.other_custodian`, `database.locked`, a ledger error, or as `PatientMatcher.owner`.
        """
        if run is not None:
            return await self._take_queued(file, progress, run, include_duplicates=again)
        patient, _ = await self._account(*await asyncio.to_thread(self._match, file))
        async with self._lease(patient):
            # The previous holder of the lease may have enrolled the patient, which changes their wallet.
            owner, wallet_or_account = await asyncio.to_thread(self._match, file)
            patient, wallet = await self._account(owner, wallet_or_account)
            return await self._import_matched(
                file, owner, patient, wallet, progress, include_duplicates=again, run=None
            )

    async def _take_queued(
        self,
        file: ValidatedFile,
        progress: Callable[[int, int], None],
        run: QueuedRun,
        *,
        include_duplicates: bool,
    ) -> FileImportResult:
        """Import a run under the queue's own lease, with few thread switches and requests."""

        def match_and_read() -> tuple[MatchedPatient, Wallet | ExternalAccount]:
            owner, wallet_or_account = self._match(file)
            self._charts.read_ahead(wallet_or_account.identity)
            return owner, wallet_or_account

        in_thread = self._journal.database.compute_grouped if run.is_small else asyncio.to_thread
        owner, wallet_or_account = await in_thread(match_and_read)
        try:
            await self._take_snapshot(wallet_or_account)
            patient, wallet = await self._account(owner, wallet_or_account)
            return await self._import_matched(
                file, owner, patient, wallet, progress, include_duplicates=include_duplicates, run=run
            )
        finally:
            end_snapshot()

    async def _take_snapshot(self, wallet_or_account: Wallet | ExternalAccount) -> None:
        patient = wallet_or_account.identity
        wallet = None if isinstance(wallet_or_account, ExternalAccount) else wallet_or_account
        is_checked = patient in (self._class_map_cache or ()) and patient in (self._checked_accounts or ())
        await take_account_snapshot(
            self._session, patient, wallet, self._other_custodians, checks_account=not is_checked
        )

    async def record(
        self, file: ValidatedFile, earlier_classes: Mapping[str, tuple[int, ...]], *, again: bool
    ) -> tuple[Prepared, ImportOutcome]:
        """Import a file like `take`, for an enrolled patient, and return each entry's payload with the outcome.

        `earlier_classes` has the categories of records that the journal may not know. The caller holds the lease.
        """
        owner, wallet_or_account = await asyncio.to_thread(self._match, file)
        patient, wallet = await self._account(owner, wallet_or_account)
        await self._matcher.record_account_grouped(file, patient)
        self._classifier.remember_named(patient, earlier_classes)
        job, _ = await self._job(file, owner, patient, wallet, include_duplicates=again, run=None)
        classified: list[Prepared] = []

        def classify(birth_date: str) -> Prepared:
            classified.append(with_record_ids(job.classify(birth_date)))
            return classified[-1]

        outcome = await self._driver.record(replace(job, classify=classify))
        return classified[-1], outcome

    async def _job(
        self,
        file: ValidatedFile,
        owner: MatchedPatient,
        patient: bytes,
        wallet: Wallet | None,
        *,
        include_duplicates: bool,
        run: QueuedRun | None,
    ) -> tuple[ChartImport, list[str]]:
        """Return a file's job for the driver, and the list to which the job adds its warnings."""
        consent_notes: list[str] = []
        if run is None and isinstance(self._accounts, ExternalAccount):
            consent_notes += await asyncio.to_thread(self._second_account_notes, owner, patient)

        async def open_and_notify() -> ClassMap | None:
            class_map = await open_account()
            # A denial precedes the records, so an import that has recorded them has also applied it.
            consent_notes.extend(await self._apply_denials(file, patient, wallet))
            has_letters = any(entry.resource_type in LETTER_TYPES for entry in file.bundle.entries)
            if (
                self._classifier.table.screens_letters
                and has_letters
                and await asyncio.to_thread(self._has_letter, file)
            ):
                await send_notice(self._session, patient, self._vaults)
            return class_map

        async def open_account() -> ClassMap | None:
            if wallet is not None:
                return await self._prepare_account(wallet, file, owner.patient.person, run)
            await enrolment.require_custody(self._session, patient)
            await self._matcher.record_account_grouped(file, patient)
            return None

        author = await self._classifier.author_of(file.bundle)
        job = ChartImport(
            patient,
            file.bundle,
            partial(self._classifier.classify, file.bundle, patient, author),
            open_and_notify,
            include_duplicates=include_duplicates,
            source=str(file.path),
            digest=file.sha256,
            wallet=wallet,
            run=run,
        )
        return job, consent_notes

    async def _import_matched(
        self,
        file: ValidatedFile,
        owner: MatchedPatient,
        patient: bytes,
        wallet: Wallet | None,
        progress: Callable[[int, int], None],
        *,
        include_duplicates: bool,
        run: QueuedRun | None,
    ) -> FileImportResult:
        job, consent_notes = await self._job(
            file, owner, patient, wallet, include_duplicates=include_duplicates, run=run
        )
        is_delivery = wallet is None and run is None
        lacks_basis = is_delivery and await writing.lacks_reason(
            self._session, self._session.identity, patient
        )
        imported, changes, linked_count, linked_late = await self._driver.record(
            replace(job, progress=progress)
        )
        notes = (*owner.notes, *consent_notes)
        if is_delivery:
            notes += self._delivery_notes(patient, changes.payloads, lacks_basis=lacks_basis)
        make_result = partial(
            FileImportResult,
            file.path,
            imported,
            _count_sensitive(changes.payloads),
            known=changes.duplicates,
            corrected=linked_count + linked_late,
            same=changes.same,
        )
        if not changes.payloads:
            return make_result(unserved=(), notes=notes + changes.notes)
        accounts = self._accounts
        return make_result(
            unserved=()
            if wallet is None or run is not None
            else await enrolment.unserved(self._session, imported, self._other_custodians),
            notes=notes + changes.notes + (() if linked_count else _unlinked_notes(changes)),
            wallet=accounts.path(owner.patient.person)
            if isinstance(accounts, FolderAccounts | ManagedAccounts)
            else None,
        )

    def _second_account_notes(self, owner: MatchedPatient, patient: bytes) -> list[str]:
        """Warn if the operator has named an account, and the record number already has another. This blocks."""
        accounts = {person.identity for person in self._journal.known_by(owner.patient.person)} - {patient}
        return [
            f"this record number also has the account {account.hex()}: join them with `consilium merges create`"
            for account in sorted(accounts)
            if len(self._journal.one_per_patient({account, patient})) > 1
        ]

    async def _apply_denials(self, file: ValidatedFile, patient: bytes, wallet: Wallet | None) -> list[str]:
        """Apply the denials among a file's Consents, and return a warning for each choice that needs review."""
        is_managed = isinstance(self._accounts, FolderAccounts | ManagedAccounts)
        denials = Denials(self._session, self._journal.database, wallet if is_managed else None)
        notes = []
        for entry in file.bundle.entries:
            if entry.resource_type == "Consent":
                resource = await asyncio.to_thread(json.loads, entry.raw)
                notes += await denials.apply_or_hold(patient, resource, str(file.path))
        return notes

    async def correct(self, patient: bytes) -> int:
        """Apply the version replacements that an interrupted import left pending, and return their number."""
        return await self._charts.correct(patient)

    async def repair(self, patient: bytes, senders: SenderProfiles, *, apply: bool) -> RepairPlan:
        """Convert a chart's stored originals again, and return the differences. Record them if `apply` is set.

        The importer's accounts must be those of this patient alone.

        Raises:
            Refused: `database.*`, `wallet.*` or a ledger error.
        """
        wallet = await self._managed_wallet(patient)
        async with self._lease(patient):
            await self._charts.catch_up(patient, wallet)
            index = await asyncio.to_thread(self._charts.index, patient)
            plan = await plan_repair(self._session, patient, index, self._classifier, senders)
            if apply and plan.differences:
                class_map = None
                if wallet is not None:
                    await writing.invite(Session(self._rpc, self._genesis, wallet), self._session.identity)
                    class_map = await recording.class_map_from(self._session, wallet)
                if any(difference.is_opt_out for difference in plan.differences):
                    reason = "a repair found an earlier opt-out, so send it again if it still holds"
                    denials = Denials(self._session, self._journal.database)
                    await denials.hold(not_applied(patient, {}, "records repair", reason))
                await self._classifier.note_found(patient, plan.sensitive_records())
                await self._classifier.note_served_ids(patient, plan.changes)
                await self._driver.write(patient, plan.changes, class_map)
        return plan

    async def reclassify_letters(
        self, patient: bytes, step: LetterStep, read_file: ReadFile | None = None
    ) -> LetterPlan:
        """Screen a chart's restricted letters, and return their new categories.

        Every step but `preview` tells a patient who has a standing consent. `apply` also records the new categories,
        unless her notice period is still running. The accounts and errors are as for `repair`.
        """
        wallet = await self._managed_wallet(patient)
        async with self._lease(patient):
            await self._charts.catch_up(patient, wallet)
            index = await asyncio.to_thread(self._charts.index, patient)
            class_map = None if wallet is None else await recording.class_map_from(self._session, wallet)
            plan = await plan_letters(self._session, patient, index, self._classifier, class_map, read_file)
            if step == "apply" and not (read_file or plan.needs_notice or plan.waits_until_ms):
                await self._classifier.queue_unread_files(patient, plan.unread)
            is_due = step == "apply" and bool(plan.letters) and not plan.waits_until_ms
            if step == "preview" or not (plan.needs_notice or is_due):
                return plan
            if wallet is not None:
                await writing.invite(Session(self._rpc, self._genesis, wallet), self._session.identity)
            if plan.needs_notice:
                await send_notice(self._session, patient, self._vaults)
                plan.needs_notice, plan.waits_until_ms = (
                    False,
                    await self._session.tip_ms() + NOTICE_PERIOD_MS,
                )
            else:
                await self._classifier.note_served_ids(patient, plan.changes)
                await self._driver.reclassify(patient, plan.changes, class_map)
                plan.is_applied = True
        return plan

    async def own_records(self, patient: bytes) -> RecordIndex:
        """Return the institution's records in a chart, after any write that is in progress. Raises as `repair`."""
        wallet = await self._managed_wallet(patient)
        async with self._lease(patient):
            await self._charts.catch_up(patient, wallet)
            return await asyncio.to_thread(self._charts.index, patient)

    async def write_versions(self, patient: bytes, changes: DeduplicationResult) -> None:
        """Record new versions of records from `own_records`. The accounts and errors are as for `repair`.

        A record that has changed in the meantime is skipped, and its chart is queued to be classified again.
        """
        if not changes.payloads:
            return
        wallet, class_map = await self._managed_wallet(patient), None
        async with self._lease(patient):
            await self._charts.catch_up(patient, wallet)
            index = await asyncio.to_thread(self._charts.index, patient)
            current_ids = {version.record for version in map(last_record, index.resources) if version}
            if changes.drop(
                {new_id for new_id, old_id in changes.corrected.items() if old_id not in current_ids}
            ):
                await asyncio.to_thread(self._journal.queue_reclassification, patient)
            if wallet is not None:
                await writing.invite(Session(self._rpc, self._genesis, wallet), self._session.identity)
                class_map = await recording.class_map_from(self._session, wallet)
            await self._classifier.note_served_ids(patient, changes)
            await self._driver.write(patient, changes, class_map)

    async def _managed_wallet(self, patient: bytes) -> Wallet | None:
        """Return a patient's wallet if the institution still manages it."""
        if isinstance(self._accounts, ExternalAccount):
            return None
        wallet = await asyncio.to_thread(self._accounts.patient, PatientKey(patient.hex()))
        return None if await self._is_claimed(wallet) else wallet

    def _has_letter(self, file: ValidatedFile) -> bool:
        resources = (parse(entry.raw) for entry in file.bundle.entries if entry.resource_type in LETTER_TYPES)
        return any(
            is_letter(resource) and is_document(resource, self._classifier.table) for resource in resources
        )

    def _match(self, file: ValidatedFile) -> tuple[MatchedPatient, Wallet | ExternalAccount]:
        owner = self._matcher.recheck(file)
        return owner, self._wallet(owner)

    def _wallet(self, owner: MatchedPatient) -> Wallet | ExternalAccount:
        """Return a matched patient's wallet, or their account if it is external. A new patient gets a wallet."""
        if not owner.patient.identity:
            self._journal.require_enrolment_open()
        accounts = self._accounts
        wallet_or_account = (
            accounts if isinstance(accounts, ExternalAccount) else accounts.patient(owner.patient.person)
        )
        self._journal.require_same_person(wallet_or_account.identity, owner.patient.person)
        return wallet_or_account

    async def _account(
        self, owner: MatchedPatient, wallet_or_account: Wallet | ExternalAccount
    ) -> tuple[bytes, Wallet | None]:
        """Return a matched patient's account, and their wallet if the ledger still accepts it."""
        if not isinstance(wallet_or_account, ExternalAccount):
            return wallet_or_account.identity, None if owner.patient.identity and await self._is_claimed(
                wallet_or_account
            ) else wallet_or_account
        if (await self._session.identity_of(wallet_or_account.identity)).kind != identity.PATIENT:
            raise Refused("records.not_a_patient", wallet_or_account.identity.hex())
        return wallet_or_account.identity, None

    async def _is_claimed(self, wallet: Wallet) -> bool:
        """Return whether the patient has claimed the account, which revokes the wallet that the institution manages."""
        if not isinstance(self._accounts, FolderAccounts | ManagedAccounts):
            return False
        if wallet.role == CLAIMED:
            return True
        account = await self._session.state(ACCOUNTS, wallet.identity)
        if account is None or not account.generation:
            return False
        key_state = await self._session.state(identity.KEYS, wallet.signing.public)
        return key_state is None or key_state.revoked_ms is not None

    async def _prepare_account(
        self, patient_wallet: Wallet, file: ValidatedFile, key: PatientKey, run: QueuedRun | None
    ) -> ClassMap:
        """Set up the patient's account if necessary, authorise this institution to record, and return the category
        map.
        """
        if (class_map := (self._class_map_cache or {}).get(patient_wallet.identity)) is not None:
            if self._checked_accounts is not None and patient_wallet.identity not in self._checked_accounts:
                await self._protect(patient_wallet)
                await self._renew_erased_keys(patient_wallet, key)
                await self._invite(patient_wallet)
            return class_map
        # An earlier import has delivered the key shares, and the network's replication maintains them.
        if run and run.has_records and (await placement.membership(self._session)).is_replicated:
            await representation.entrust(
                Session(self._rpc, self._genesis, patient_wallet), self._session.identity
            )
        else:
            patient_wallet = await self._admit(patient_wallet, file, key, run)
            if run:
                await self._take_snapshot(patient_wallet)
        await self._protect(patient_wallet)
        await self._renew_erased_keys(patient_wallet, key)
        await self._invite(patient_wallet)
        class_map = await recording.class_map_from(self._session, patient_wallet)
        if self._class_map_cache is not None:
            self._class_map_cache[patient_wallet.identity] = class_map
        return class_map

    async def _invite(self, patient_wallet: Wallet) -> None:
        """Give this institution a basis to record for the patient, unless it has one."""
        await writing.invite(Session(self._rpc, self._genesis, patient_wallet), self._session.identity)
        if self._checked_accounts is not None:
            self._checked_accounts.add(patient_wallet.identity)

    async def _renew_erased_keys(self, patient_wallet: Wallet, key: PatientKey) -> None:
        """Give each erased category its next key. If the ledger refuses that, only those categories wait."""
        patient_session = Session(self._rpc, self._genesis, patient_wallet)
        custodians = {self._session.identity: self._rpc, **self._other_custodians}
        try:
            await epochs.renew_erased(
                patient_session, patient_wallet, partial(self._save, key), to=custodians
            )
        except RefusedByLedger:
            # An attempt that timed out may have started the epoch, whose custodians still need their shares.
            with contextlib.suppress(Refused):
                await recording.deliver_shares(patient_session, patient_wallet, custodians)

    async def _protect(self, patient_wallet: Wallet) -> None:
        """Protect a managed account if the institution has opted in, unless the wallet is not its only key."""
        # The wallet may come from another institution's database, which could not countersign for this one.
        is_managed_here = (
            isinstance(patient_wallet, ManagedWallet)
            and patient_wallet.manager.identity == self._session.identity
        )
        if is_managed_here and await managed.has_opted_in(self._session):
            account = await representation.account_of(self._session, patient_wallet.identity)
            keys = (await self._session.identity_of(patient_wallet.identity)).keys
            if account.manager == self._session.identity and keys == [patient_wallet.signing.public]:
                await managed.protect(self._session, patient_wallet)

    def _delivery_notes(
        self, patient: bytes, payloads: Sequence[Payload], *, lacks_basis: bool
    ) -> tuple[str, ...]:
        """Return warnings about how records imported without the patient's wallet will appear to readers."""
        notes = []
        if lacks_basis:
            notes.append(
                "this institution has no order or other basis to record for the patient, so readers see "
                "these records last, marked as not confirmed, until the patient confirms them. Before the "
                "next import, the patient or a treating clinician can run `consilium records order "
                f"--patient {patient.hex()} --author {self._session.identity.hex()} --until 30d`"
            )
        if sensitive_count := _count_sensitive(payloads):
            notes.append(
                f"sensitive records: {sensitive_count}. Readers other than the patient need consent for every "
                "sensitive category until `consilium records move`, run with the patient's wallet, moves "
                "them to their own categories"
            )
        return tuple(notes)

    async def _admit(
        self, patient_wallet: Wallet, file: ValidatedFile, key: PatientKey, run: QueuedRun | None
    ) -> Wallet:
        """Enrol the patient, open their compartments, deliver key shares, and return the updated wallet."""
        patient_session = Session(self._rpc, self._genesis, patient_wallet)
        # A restore must know the wallet of every account on the ledger, or the patient would get a second account.
        # If the backup target is unreachable, an alert fires and the enrolment proceeds.
        wait_for_backup = partial(wait_until_shipped, self._journal.database, JOURNAL_TIMEOUT_S)
        share_holders = await enrolment.admit(
            self._session, patient_wallet, self._other_custodians, wait_for_backup
        )
        await self._matcher.record_account_grouped(file, patient_wallet.identity)
        if run:
            await self._take_snapshot(patient_wallet)
        # The institution holds the only wallet, so it must manage consent.
        is_managed = isinstance(self._accounts, FolderAccounts | ManagedAccounts)
        if is_managed and patient_wallet.compartments:
            # Each attempt to open the compartments adds secrets to the wallet. In an outage, retries stop here instead.
            await representation.entrust(patient_session, self._session.identity)
        appointment = (
            await representation.entrust_operations(patient_session, self._session.identity)
            if is_managed
            else []
        )
        return await recording.open_compartments(
            patient_session,
            patient_wallet,
            self._session.identity,
            lambda wallet: self._save(key, wallet),
            others=share_holders,
            operations=appointment,
            note_unserved=partial(self._unserved_accounts.add, patient_wallet.identity),
        )

    def _save(self, key: PatientKey, wallet: Wallet) -> None:
        if not isinstance(self._accounts, ExternalAccount):
            self._accounts.save(key, wallet)


def _unlinked_notes(changes: DeduplicationResult) -> tuple[str, ...]:
    """Return the warning for new versions on a network that has no corrections."""
    note = (
        f"new versions of earlier records: {len(changes.corrected)}. Both versions stay visible until the network "
        "runs protocol version 4 and this patient is imported again"
    )
    return (note,) if changes.corrected else ()


def _count_sensitive(payloads: Sequence[Payload]) -> int:
    """Return the number of records outside the general category."""
    return sum(any(code != GENERAL for code in payload.classes) for payload in payloads)
