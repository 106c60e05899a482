"""Import validated files for `consilium records import`.

No other command loads this module, because it is slow to import.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from rich.console import Console

from consilium.appkit.cli import inputs
from consilium.appkit.cli.inputs import wall_ms
from consilium.appkit.cli.managed_wallets import (
    find_managed_wallet,
    managing_institution,
    open_managed_wallets,
)
from consilium.appkit.cli.output import Report, table
from consilium.cli.context.institutions import AgreeingParty, connect_institutions, institution_targets
from consilium.cli.context.nodes import Target
from consilium.cli.records import registration
from consilium.cli.records.import_progress import progress
from consilium.cli.records.import_results import ImportResults
from consilium.cli.records.import_review import ImportReview
from consilium.cli.records.import_workers import Connection, Importer, WorkerSetup, detached, import_in_worker
from consilium.cli.records.late_categories import protect_dependents
from consilium.client.operations.records.records import author_of
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.weak_passphrases import warn_if_common
from consilium.database import open_database, wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest import bulk, load_quota
from consilium.ingest.intake import (
    Accounts,
    ExternalAccount,
    FileImportResult,
    FolderAccounts,
    Intake,
    SingleAccount,
)
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import DoubtfulPatient, OperatorChoice
from consilium.ingest.readers.input_files import Part
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.files import exists
from consilium.runtime.shared_lookups import wait_shared
from consilium.runtime.workers import Workers

PERSON_CODES: Final = frozenset({"bundle.another_patient", "bundle.person_differs", "bundle.person_unclear"})
UNCLEAR_MAX: Final = 20
FAILURE_CHARS_MAX: Final = 1_800
TABLE_ROWS_MAX: Final = 1_000
WORKER_RESOURCES_MIN: Final = 6_000
"""The smallest import, in resources, for which worker processes are worth their start-up time."""
PATIENT_RESOURCES: Final = 50
"""Setting up one patient takes about as long as importing this many resources."""
_IMPORTED_BEFORE: Final = "records.imported_before"
_PERSON_DIFFERS: Final = "bundle.person_differs"


@contextmanager
def open_journal(node: Target, institution: Wallet) -> Iterator[IntakeJournal]:
    """Yield the import journal from the institution's database. The user must have specified the node by its folder."""
    if node.config is None:
        raise Refused("cli.bad_value", f"{node.url}: give the node's folder instead")
    with open_database(node.config, institution) as database:
        yield IntakeJournal(database)


def chosen_accounts(
    journal: IntakeJournal,
    patient_wallet: Path | None,
    patients: Path | None,
    account_id: bytes | None,
    passphrase_file: Path | None,
) -> tuple[Accounts | ExternalAccount, bytes | None, Callable[[IntakeJournal], Accounts] | None]:
    """Return the accounts that the options name, the chosen account's id, and the workers' `accounts_opener`."""
    if patient_wallet is not None:
        return *account_at(patient_wallet, passphrase_file), None
    if patients is None and account_id is not None:
        return ExternalAccount(account_id), account_id, None
    folder, passphrase = patients or Path(), inputs.optional_passphrase(passphrase_file)
    return accounts_in(folder, journal, passphrase), account_id, accounts_opener(folder, journal, passphrase)


def accounts_in(folder: Path, journal: IntakeJournal, passphrase: str | None) -> Accounts:
    """Return the wallets that `--patients` names: those in the institution's database, or a user's own files."""
    database = journal.database
    if database.config is not None and wallet_folder.is_folder_of(database.config, folder):
        return ManagedAccounts.open(ManagedWallets(database), folder, passphrase)
    if (other_institution := wallet_folder.institution_of(folder)) is not None:
        return ManagedAccounts.open(
            open_managed_wallets(other_institution, inputs.passphrase), folder, passphrase
        )
    if passphrase is not None and not any(folder.glob("*.wallet")):
        warn_if_common(passphrase, f"wallets in {folder}")
    return FolderAccounts.open(folder, passphrase)


def accounts_opener(
    folder: Path, journal: IntakeJournal, passphrase: str | None
) -> Callable[[IntakeJournal], Accounts] | None:
    """Return a picklable function with which a worker process can call `accounts_in`.

    Returns None if opening the accounts may prompt for a passphrase, which a worker cannot do.
    """
    config = journal.database.config
    is_own_folder = config is not None and wallet_folder.is_folder_of(config, folder)
    if not is_own_folder and wallet_folder.institution_of(folder) is not None:
        return None
    return partial(accounts_in, folder, passphrase=passphrase)


def account_at(path: Path, passphrase_file: Path | None) -> tuple[Accounts, bytes]:
    """Open the wallet that `--patient-wallet` names, and return it with its account id. It may be a managed wallet."""
    if (config := managing_institution(path)) is None:
        single_account = SingleAccount(path, inputs.passphrase(passphrase_file, str(path)))
        return single_account, single_account.identity
    store = open_managed_wallets(config, inputs.passphrase)
    account_id = find_managed_wallet(store, path).identity
    return ManagedAccounts(
        store, path.parent, inputs.optional_passphrase(passphrase_file), account_id
    ), account_id


class ImportRun:
    """One run of `records import`.

    Args:
        results: Receives the result of each imported file.
        agreed: The party who agreed to registering the files' national identifiers.
        on_skip: Called for each part that must be skipped. If it is given, the other parts are still imported.
        review: Adds content that will not be recorded to the review queue, before the import begins.
        workers: The processes for a large import, and their setup.
    """

    def __init__(
        self,
        report: Report,
        importer: Importer,
        results: ImportResults,
        *,
        again: bool = False,
        operator_choice: OperatorChoice | None = None,
        agreed: AgreeingParty | None = None,
        on_skip: Callable[[Part, Refused], None] | None = None,
        review: ImportReview | None = None,
        workers: tuple[Workers, WorkerSetup] | None = None,
    ) -> None:
        self._report, self._importer, self._results = report, importer, results
        self._allow_reimport, self._operator_choice, self._agreed = again, operator_choice, agreed
        self._on_skip, self._review, self._workers = on_skip, review, workers
        self._parts: Sequence[Part] = ()
        self._failed: dict[int, Refused] = {}
        self._deferred: list[bulk.PatientFiles] = []
        self._unclear_matches: list[Refused] = []
        self._patients: set[bytes] = set()
        self._is_stopped = False
        self._imported_before: Refused | None = None
        self._protection_error: Refused | None = None

    async def import_files(self, parts: Sequence[Part]) -> None:
        """Match all files to patients and check the quota, then import them in groups.

        A part whose patient is doubtful waits in the review queue, and the run fails after it has imported the rest.

        Raises:
            Refused: With the names of the files that failed, and the number of files that were imported, or
                `records.imported_before` if all of them were already imported.
        """
        self._parts = parts
        async with self._importer.connect(self._operator_choice) as connection:
            session = connection.session
            await self._require_employer(session)
            planned_files = await self._plan(connection.intake(False))
            if self._imported_before is not None:
                raise await protect_dependents(self._importer, self._patients) or self._imported_before
            patients = bulk.by_patient(planned_files)
            await self._require_quota(session, patients)
            if self._review is not None:
                await asyncio.to_thread(self._review.hold)
            try:
                with progress(self._report, "importing", "resources", _count_resources(patients)) as advance:
                    await self._import_all(connection, patients, advance)
                self._protection_error = await protect_dependents(self._importer, self._patients)
                if self._failed or self._unclear_matches:
                    error = self._failure(len(planned_files)) if self._failed else self._held_error()
                    if self._protection_error is None:
                        raise error
                    raise Refused(error.code, f"{self._protection_error.detail} {error.detail}", error.entry)
            except BaseException:
                if self._results:
                    result_values = map(imported_file_value, self._results)
                    self._report.stands(
                        {"imported": result_values}, partial(show_imported_files, self._results)
                    )
                raise

    def report_results(self, file_results: Iterator[dict[str, Any]]) -> None:
        """Print the run's results, which `file_results` has as JSON.

        Raises:
            Refused: `bundle.not_protected` if earlier records that the files made sensitive are not protected yet.
        """
        show = partial(show_imported_files, self._results)
        if self._protection_error is not None:
            self._report.stands({"imported": file_results}, show)
            raise self._protection_error
        self._report.result_list(file_results, show)

    async def _require_employer(self, session: Session) -> None:
        """Check that the recording practitioner, if there is one, works for the node's institution."""
        if self._importer.recorder is None:
            return
        wallet, practitioner = self._importer.recorder
        author = await author_of(Session(session.rpc, session.genesis, wallet, sender=practitioner))
        if author.institution != session.identity:
            raise Refused(
                "cli.bad_value",
                f"--wallet belongs to {practitioner.hex()}, who is not a practitioner of this node's "
                f"institution, {session.identity.hex()}: use the node of their employer",
            )

    async def _plan(self, intake: Intake) -> list[bulk.PlannedFile]:
        """Match the contents of all input files to patient accounts before importing, so that the user sees every
        unclear match together.

        Parts that were already imported are skipped, so an interrupted run can simply be repeated. Their charts
        are still protected, because the earlier run may have failed to do that.

        Raises:
            Refused: The error of an unclear match if the user must correct the command, for example because it names
                the wrong wallet.
        """
        conflicts: list[tuple[Part, Refused]] = []
        already_imported: list[Refused] = []
        planned_files = []
        with progress(self._report, "matching", "files", len(self._parts)) as advance:
            for position, file in enumerate(self._parts):
                try:
                    await intake.require_importable(file, include_duplicates=self._allow_reimport)
                    owner, bundle = intake.matcher.owner(file), file.bundle
                    planned_files.append(
                        bulk.PlannedFile(position, file, owner, len(bundle.entries), bundle.raw_bytes)
                    )
                except Refused as refusal:
                    if refusal.code not in (*PERSON_CODES, _IMPORTED_BEFORE):
                        raise _with_file_name(file, refusal) from None
                    if refusal.code == _IMPORTED_BEFORE:
                        earlier_imports = await asyncio.to_thread(self._importer.journal.imports, file.sha256)
                        self._patients.update(earlier_import.patient for earlier_import in earlier_imports)
                    if self._on_skip is not None:
                        self._on_skip(file, refusal)
                    elif refusal.code == _IMPORTED_BEFORE:
                        already_imported.append(_with_file_name(file, refusal))
                    else:
                        conflicts.append((file, refusal))
                finally:
                    file.release()
                advance(1)
        if conflicts:
            self._hold_conflicts(conflicts, has_other_parts=bool(planned_files))
        elif already_imported and not planned_files:
            self._imported_before = Refused(_IMPORTED_BEFORE, _join_details(already_imported))
        if already_imported and self._imported_before is None:
            self._report.note(f"Imported before, and skipped: {_join_details(already_imported)}")
        return planned_files

    def _hold_conflicts(self, conflicts: Sequence[tuple[Part, Refused]], *, has_other_parts: bool) -> None:
        """Note the doubtful parts for the review queue, unless the command itself seems to be wrong."""
        refusals = [_with_file_name(part, refusal) for part, refusal in conflicts]
        has_doubtful_record = any(
            refusal.code == _PERSON_DIFFERS or isinstance(refusal, DoubtfulPatient)
            for _, refusal in conflicts
        )
        if self._review is None or not (has_other_parts or has_doubtful_record):
            raise Refused(refusals[0].code, f"{_join_details(refusals)} Nothing was imported.")
        self._review.add_conflicts(conflicts)
        self._unclear_matches = refusals

    def _held_error(self) -> Refused:
        outcome = "The other records were imported." if self._results else "Nothing was imported."
        return Refused(
            self._unclear_matches[0].code,
            f"These records wait in the review queue. {outcome} Run `consilium review list` to decide on them. "
            f"{_join_details(self._unclear_matches)}",
        )

    async def _require_quota(self, session: Session, patients: Sequence[bulk.PatientFiles]) -> None:
        """Refuse an import whose new patients exceed the quota, and warn about one that may exceed it."""
        estimate = await load_quota.estimate(session, patients)
        if estimate.certain > estimate.available and self._on_skip is None:
            raise Refused("quota.member_full", f"{estimate.advice()}. Nothing was imported.")
        if estimate.needed > estimate.available:
            self._report.note(f"WARNING: {estimate.advice()}.")

    async def _import_all(
        self,
        connection: Connection,
        patients: Sequence[bulk.PatientFiles],
        advance: Callable[[int], None],
    ) -> None:
        session, lockstep, intake = connection
        groups = list(bulk.groups_of(patients))
        worker_groups = [group for group in groups if bulk.fits(group)]
        estimated_work = sum(
            _count_resources(group) + PATIENT_RESOURCES * len(group) for group in worker_groups
        )
        if self._workers is not None and len(worker_groups) > 1 and estimated_work >= WORKER_RESOURCES_MIN:
            await self._import_in_workers(session, worker_groups, advance, *self._workers)
            groups = [group for group in groups if not bulk.fits(group)]
        while (groups or self._deferred) and not self._is_stopped:
            group = groups.pop(0) if groups else [self._deferred.pop(0)]
            group_result = bulk.GroupResult()
            try:
                await bulk.import_group(
                    intake(len(group) > 1),
                    lockstep,
                    group,
                    group_result,
                    include_duplicates=self._allow_reimport,
                    advance=advance,
                )
            finally:
                await self._record_results(session, group, group_result)

    async def _import_in_workers(
        self,
        session: Session,
        groups: Sequence[bulk.Group],
        advance: Callable[[int], None],
        workers: Workers,
        setup: WorkerSetup,
    ) -> None:
        pending_groups, loop = deque(groups), asyncio.get_running_loop()

        async def feed() -> None:
            while pending_groups and not self._is_stopped:
                group = pending_groups.popleft()
                current_setup = replace(setup, institution=session.wallet.encoded())
                try:
                    group_result = await loop.run_in_executor(
                        workers.executor,
                        import_in_worker,
                        current_setup,
                        detached(group),
                        self._allow_reimport,
                    )
                except BrokenExecutor:
                    message = "a worker process has died, perhaps for lack of memory"
                    group_result = bulk.GroupResult(failed={group[0][0].position: ("cli.internal", message)})
                advance(
                    sum(
                        planned_file.resources
                        for files in group
                        for planned_file in files
                        if planned_file.position in group_result.imported
                    )
                )
                await self._record_results(session, group, group_result)

        async def feed_all() -> None:
            async with asyncio.TaskGroup() as tasks:
                for _ in range(workers.size):
                    tasks.create_task(feed())

        feed_task = asyncio.create_task(feed_all())
        try:
            await wait_shared(feed_task)
        except asyncio.CancelledError:
            # The workers ignore Ctrl-C, so their patients must still be reported and registered.
            self._is_stopped = True
            self._report.note("Finishing the groups in progress.")
            await feed_task
            raise

    async def _record_results(
        self, session: Session, group: bulk.Group, group_result: bulk.GroupResult
    ) -> None:
        """Store and report the import results of one group of patients."""
        self._is_stopped |= group_result.stops_run
        files_by_position = {planned_file.position: planned_file for files in group for planned_file in files}
        self._deferred += [
            [files_by_position[position] for position in files] for files in sorted(group_result.deferred)
        ]
        for position, (code, message) in group_result.failed.items():
            self._failed[position] = _with_file_name(self._parts[position], refused_by_others(code, message))
        for position, file_result in group_result.imported.items():
            self._results.add(position, replace(file_result, patient_file=self._parts[position].patient_file))
            self._patients.add(file_result.imported.patient)
        for position, file_result in sorted(group_result.imported.items()):
            file = self._parts[position]
            if self._review is not None and self._review.findings.numbers:
                await asyncio.to_thread(
                    self._review.findings.imported, file.path, file_result.imported.patient
                )
            if self._review is not None and self._operator_choice not in (None, OperatorChoice()):
                await asyncio.to_thread(self._review.findings.resolve_conflict, file)
            if self._agreed is not None:
                file_result = await self._register_for_discovery(session, file, file_result, self._agreed)
                self._results.add(position, replace(file_result, patient_file=file.patient_file))
            for note in file_result.notes:
                self._report.note(f"{file.patient_file or file.path}: {note}.")
            if file_result.unserved:
                self._report.note(unserved_note(file_result))

    async def _register_for_discovery(
        self, import_session: Session, file: Part, file_result: FileImportResult, agreed: AgreeingParty
    ) -> FileImportResult:
        session = Session(import_session.rpc, import_session.genesis, import_session.wallet, clock_ms=wall_ms)
        try:
            async with connect_institutions(
                session, institution_targets(None, self._importer.node)
            ) as connections:
                found_by, notes = await registration.register(
                    session, file.bundle, file_result.imported.patient, connections.members, agreed.value
                )
        except Refused as refusal:  # A repeated import would skip this file, so the user must be told.
            found_by, notes = (), (f"the patient was not registered for patient discovery ({refusal.code})",)
        file.release()
        return replace(file_result, found_by=found_by, notes=(*file_result.notes, *notes))

    def _failure(self, planned_count: int) -> Refused:
        """Return the run's error. An error that stopped the run comes first, and determines the exit status."""
        failures = [refusal for _, refusal in sorted(self._failed.items())]
        failures.sort(key=lambda refusal: refusal.code.startswith(bulk.PATIENT_ERRORS))
        advice = (
            "Repeat the command only for the other files, because --again would record these twice."
            if self._allow_reimport and self._results
            else "Run the command again to import the rest."
        )
        summary = f"Files imported: {len(self._results)} of {planned_count}. {advice}"
        return Refused(
            failures[0].code, f"{_join_details(failures)[:FAILURE_CHARS_MAX]} {summary}", failures[0].entry
        )


def _count_resources(patients: Sequence[bulk.PatientFiles]) -> int:
    return sum(planned_file.resources for files in patients for planned_file in files)


def _with_file_name(file: Part, refusal: Refused) -> Refused:
    prefix = "" if refusal.code.startswith("wallet.") else f"{file.patient_file or file.path}: "
    return Refused(refusal.code, f"{prefix}{as_sentence(refusal)}", refusal.entry)


def _join_details(refusals: Sequence[Refused]) -> str:
    details = " ".join(refusal.detail for refusal in refusals[:UNCLEAR_MAX])
    omitted_count = len(refusals) - UNCLEAR_MAX
    return f"{details} {omitted_count} more files have similar problems." if omitted_count > 0 else details


def as_sentence(refusal: Refused) -> str:
    """Return an error's message as a sentence with closing punctuation."""
    message = refusal.words
    return message if message.endswith((".", "!", "?")) else f"{message}."


def unserved_note(file_result: FileImportResult) -> str:
    """Tell the user how to deliver key shares to the custodians that do not have them yet."""
    custodian_ids = ", ".join(custodian.hex() for custodian in file_result.unserved)
    return (
        f"{file_result.path.name}: its sensitive records cannot be read until these custodians have their key "
        f"shares: {custodian_ids}. Send them from the patient's wallet with: consilium keys deliver"
    )


def show_imported_files(results: ImportResults, console: Console) -> None:
    """Print a table of the imported files, or their totals if there are more than TABLE_ROWS_MAX."""
    if len(results) > TABLE_ROWS_MAX:
        _show_totals(results, console)
        return
    rows = [
        (
            (file_result.patient_file or file_result.path).name,
            file_result.imported.patient.hex(),
            len(file_result.imported.records),
            file_result.known,
            file_result.corrected,
            file_result.sensitive,
            file_result.imported.bundle.hex(),
        )
        for file_result in results
    ]
    console.print(
        table(
            "Imported",
            ("file", "patient", "records", "known before", "corrected", "sensitive", "bundle"),
            rows,
        )
    )
    wallet_path = next(
        (file_result.wallet for file_result in results if file_result.wallet is not None), None
    )
    if wallet_path is not None and exists(wallet_path):
        naming_hint = "the name of a patient's wallet begins with the patient's id"
        console.print(f"In {wallet_path.parent}, {naming_hint}.", markup=False)
    elif wallet_path is not None:
        console.print("The wallets are in the database. `consilium patients wallets` lists them.")
    for file_result in results:
        if file_result.found_by:
            console.print(
                f"{(file_result.patient_file or file_result.path).name}: "
                f"the patient can be found by {', '.join(file_result.found_by)}",
                markup=False,
            )


def _show_totals(results: ImportResults, console: Console) -> None:
    patients: set[bytes] = set()
    record_count = known_count = corrected_count = sensitive_count = 0
    for file_result in results:
        patients.add(file_result.imported.patient)
        record_count, known_count = (
            record_count + len(file_result.imported.records),
            known_count + file_result.known,
        )
        corrected_count, sensitive_count = (
            corrected_count + file_result.corrected,
            sensitive_count + file_result.sensitive,
        )
    columns = ("files", "patients", "records", "known before", "corrected", "sensitive")
    console.print(
        table(
            "Imported",
            columns,
            [(len(results), len(patients), record_count, known_count, corrected_count, sensitive_count)],
        )
    )


def imported_file_value(file_result: FileImportResult) -> dict[str, Any]:
    """Return an imported file's result as JSON."""
    imported = file_result.imported
    return {
        "file": str(file_result.path),
        "patient": imported.patient.hex(),
        "bundle": imported.bundle.hex() or None,
        "compartment": imported.compartment.hex(),
        "compartments": [compartment.hex() for compartment in imported.compartments],
        "known": file_result.known,
        "corrected": file_result.corrected,
        "sensitive": file_result.sensitive,
        "found_by": list(file_result.found_by),
        "notes": list(file_result.notes),
        "wallet": None if file_result.wallet is None else str(file_result.wallet),
        "unserved": [custodian.hex() for custodian in file_result.unserved],
        "records": [record_id.hex() for record_id in imported.records],
        "transactions": [transaction_id.hex() for transaction_id in imported.transactions],
        "height": imported.height,
    }
