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
from consilium.client.operations.records.records import author_of
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.weak_passphrases import warn_if_common
from consilium.database import open_database, wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest import bulk, load_quota
from consilium.ingest.intake import (
    Accounts,
    FileImportResult,
    FolderAccounts,
    Intake,
    SingleAccount,
)
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.readers.input_files import Part
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.workers import Workers

PERSON_CODES: Final = frozenset({"bundle.another_patient", "bundle.person_differs", "bundle.person_unclear"})
UNCLEAR_MAX: Final = 20
FAILURE_CHARS_MAX: Final = 1_800
TABLE_ROWS_MAX: Final = 1_000
WORKER_RESOURCES_MIN: Final = 6_000
"""The amount of work, in resources, from which worker processes repay their start."""
PATIENT_RESOURCES: Final = 50
"""A patient costs about as much as this number of resources."""
_BEFORE: Final = "records.imported_before"


@contextmanager
def open_journal(node: Target, institution: Wallet) -> Iterator[IntakeJournal]:
    """Yield the import journal in the database of a node that is given by its folder."""
    if node.config is None:
        raise Refused("cli.bad_value", f"{node.url}: give the node's folder instead")
    with open_database(node.config, institution) as database:
        yield IntakeJournal(database)


def accounts_in(folder: Path, journal: IntakeJournal, passphrase: str | None) -> Accounts:
    """Return the wallets that `--patients` names: those in the institution's database, or a user's own files."""
    database = journal.database
    if database.config is not None and wallet_folder.is_folder_of(database.config, folder):
        return ManagedAccounts.open(ManagedWallets(database), folder, passphrase)
    if (other := wallet_folder.institution_of(folder)) is not None:
        return ManagedAccounts.open(open_managed_wallets(other, inputs.passphrase), folder, passphrase)
    if passphrase is not None and not any(folder.glob("*.wallet")):
        warn_if_common(passphrase, f"wallets in {folder}")
    return FolderAccounts.open(folder, passphrase)


def accounts_opener(
    folder: Path, journal: IntakeJournal, passphrase: str | None
) -> Callable[[IntakeJournal], Accounts] | None:
    """Return a picklable function that repeats `accounts_in`, or None if that may ask for a passphrase."""
    config = journal.database.config
    is_own = config is not None and wallet_folder.is_folder_of(config, folder)
    if not is_own and wallet_folder.institution_of(folder) is not None:
        return None
    return partial(accounts_in, folder, passphrase=passphrase)


def account_at(path: Path, passphrase_file: Path | None) -> tuple[Accounts, bytes]:
    """Return the wallet that `--patient-wallet` names, which may be a managed one, and its account."""
    if (config := managing_institution(path)) is None:
        own = SingleAccount(path, inputs.passphrase(passphrase_file, str(path)))
        return own, own.identity
    store = open_managed_wallets(config, inputs.passphrase)
    identity = find_managed_wallet(store, path).identity
    return ManagedAccounts(
        store, path.parent, inputs.optional_passphrase(passphrase_file), identity
    ), identity


class ImportRun:
    """One run of `records import`.

    Args:
        taken: Receives the result of each imported file.
        agreed: Who agreed to registering the files' national identifiers.
        left_out: Receives each part that must be skipped, in which case the rest is imported.
        review: Holds what is not recorded, before anything is.
        workers: The processes for a large import, and their setup.
    """

    def __init__(
        self,
        report: Report,
        importer: Importer,
        taken: ImportResults,
        *,
        again: bool = False,
        word: OperatorChoice | None = None,
        agreed: AgreeingParty | None = None,
        left_out: Callable[[Part, Refused], None] | None = None,
        review: ImportReview | None = None,
        workers: tuple[Workers, WorkerSetup] | None = None,
    ) -> None:
        self._report, self._importer, self._taken = report, importer, taken
        self._again, self._word, self._agreed = again, word, agreed
        self._left_out, self._review, self._workers = left_out, review, workers
        self._parts: Sequence[Part] = ()
        self._failed: dict[int, Refused] = {}
        self._deferred: list[bulk.PatientFiles] = []
        self._is_stopped = False

    async def import_files(self, parts: Sequence[Part]) -> None:
        """Check that all files can be matched to patients and fit the quota, then import them in groups.

        Raises:
            Refused: With the names of the files that failed, and the number of files that were imported.
        """
        self._parts = parts
        async with self._importer.connect(self._word) as connection:
            session = connection.session
            await self._require_employer(session)
            planned = await self._plan(connection.intake(False))
            patients = bulk.by_patient(planned)
            await self._require_quota(session, patients)
            if self._review is not None:
                await asyncio.to_thread(self._review.hold)
            try:
                with progress(self._report, "importing", "resources", _resources(patients)) as advance:
                    await self._import_all(connection, patients, advance)
                if self._failed:
                    raise self._failure(len(planned))
            except BaseException:
                if self._taken:
                    value = map(imported_file_value, self._taken)
                    self._report.stands({"imported": value}, partial(show_imported_files, self._taken))
                raise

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
        """Match all parts to patients first, so that the user sees every unclear match together.

        Parts that were already imported are skipped, so an interrupted run can simply be repeated.

        Raises:
            Refused: `records.imported_before` if all of them were already imported.
        """
        unclear: list[Refused] = []
        before: list[Refused] = []
        planned = []
        with progress(self._report, "matching", "files", len(self._parts)) as advance:
            for position, file in enumerate(self._parts):
                try:
                    await intake.require_importable(file, again=self._again)
                    owner, bundle = intake.matcher.owner(file), file.bundle
                    planned.append(
                        bulk.PlannedFile(position, file, owner, len(bundle.entries), bundle.raw_bytes)
                    )
                except Refused as refusal:
                    if refusal.code not in (*PERSON_CODES, _BEFORE):
                        raise _named(file, refusal) from None
                    if self._left_out is not None:
                        self._left_out(file, refusal)
                    else:
                        (before if refusal.code == _BEFORE else unclear).append(_named(file, refusal))
                finally:
                    file.release()
                advance(1)
        if unclear:
            raise Refused(unclear[0].code, f"{_together(unclear)} Nothing was imported.")
        if before and not planned:
            raise Refused(_BEFORE, _together(before))
        if before:
            self._report.note(f"Imported before, and skipped: {_together(before)}")
        return planned

    async def _require_quota(self, session: Session, patients: Sequence[bulk.PatientFiles]) -> None:
        """Refuse an import whose new patients exceed the quota, and warn about one that may exceed it."""
        need = await load_quota.estimate(session, patients)
        if need.certain > need.available and self._left_out is None:
            raise Refused("quota.member_full", f"{need.advice()}. Nothing was imported.")
        if need.needed > need.available:
            self._report.note(f"WARNING: {need.advice()}.")

    async def _import_all(
        self,
        connection: Connection,
        patients: Sequence[bulk.PatientFiles],
        advance: Callable[[int], None],
    ) -> None:
        session, lockstep, intake = connection
        groups = list(bulk.groups_of(patients))
        portable = [group for group in groups if bulk.fits(group)]
        work = sum(_resources(group) + PATIENT_RESOURCES * len(group) for group in portable)
        if self._workers is not None and len(portable) > 1 and work >= WORKER_RESOURCES_MIN:
            await self._import_in_workers(session, portable, advance, *self._workers)
            groups = [group for group in groups if not bulk.fits(group)]
        while (groups or self._deferred) and not self._is_stopped:
            group = groups.pop(0) if groups else [self._deferred.pop(0)]
            result = bulk.GroupResult()
            try:
                await bulk.import_group(
                    intake(len(group) > 1), lockstep, group, result, again=self._again, advance=advance
                )
            finally:
                await self._finish(session, group, result)

    async def _import_in_workers(
        self,
        session: Session,
        groups: Sequence[bulk.Group],
        advance: Callable[[int], None],
        workers: Workers,
        setup: WorkerSetup,
    ) -> None:
        waiting, loop = deque(groups), asyncio.get_running_loop()

        async def feed() -> None:
            while waiting and not self._is_stopped:
                group = waiting.popleft()
                try:
                    result = await loop.run_in_executor(
                        workers.executor, import_in_worker, setup, detached(group), self._again
                    )
                except BrokenExecutor:
                    told = "a worker process has died, perhaps for lack of memory"
                    result = bulk.GroupResult(failed={group[0][0].position: ("cli.internal", told)})
                advance(
                    sum(one.resources for files in group for one in files if one.position in result.imported)
                )
                await self._finish(session, group, result)

        async def feed_all() -> None:
            async with asyncio.TaskGroup() as tasks:
                for _ in range(workers.size):
                    tasks.create_task(feed())

        feeding = asyncio.create_task(feed_all())
        try:
            await asyncio.shield(feeding)
        except asyncio.CancelledError:
            # The workers ignore Ctrl-C, so their patients must still be reported and registered.
            self._is_stopped = True
            self._report.note("Finishing the groups in progress.")
            await feeding
            raise

    async def _finish(self, session: Session, group: bulk.Group, result: bulk.GroupResult) -> None:
        """Store and report a group's results."""
        self._is_stopped |= result.stops_run
        planned = {one.position: one for files in group for one in files}
        self._deferred += [[planned[one] for one in files] for files in sorted(result.deferred)]
        for position, (code, words) in result.failed.items():
            self._failed[position] = _named(self._parts[position], refused_by_others(code, words))
        for position, taken in result.imported.items():
            self._taken.add(position, replace(taken, patient_file=self._parts[position].patient_file))
        for position, taken in sorted(result.imported.items()):
            file = self._parts[position]
            if self._review is not None and self._review.held.numbers:
                await asyncio.to_thread(self._review.held.imported, file.path, taken.imported.patient)
            if self._agreed is not None:
                taken = await self._findable(session, file, taken, self._agreed)
                self._taken.add(position, replace(taken, patient_file=file.patient_file))
            for note in taken.notes:
                self._report.note(f"{file.patient_file or file.path}: {note}.")
            if taken.unserved:
                self._report.note(unserved_note(taken))

    async def _findable(
        self, own: Session, file: Part, taken: FileImportResult, agreed: AgreeingParty
    ) -> FileImportResult:
        session = Session(own.rpc, own.genesis, own.wallet, clock_ms=wall_ms)
        try:
            async with connect_institutions(session, institution_targets(None, self._importer.node)) as asked:
                found_by, notes = await registration.register(
                    session, file.bundle, taken.imported.patient, asked.members, agreed.value
                )
        except Refused as refusal:  # A repeated import would skip this file, so the user must be told.
            found_by, notes = (), (f"the patient was not registered for patient discovery ({refusal.code})",)
        file.release()
        return replace(taken, found_by=found_by, notes=(*taken.notes, *notes))

    def _failure(self, planned: int) -> Refused:
        """Return the run's error. An error that stopped the run comes first, and determines the exit status."""
        failed = [refusal for _, refusal in sorted(self._failed.items())]
        failed.sort(key=lambda refusal: refusal.code.startswith(bulk.PATIENT_ERRORS))
        advice = (
            "Repeat the command only for the other files, because --again would record these twice."
            if self._again and self._taken
            else "Run the command again to import the rest."
        )
        count = f"Files imported: {len(self._taken)} of {planned}. {advice}"
        return Refused(failed[0].code, f"{_together(failed)[:FAILURE_CHARS_MAX]} {count}", failed[0].entry)


def _resources(patients: Sequence[bulk.PatientFiles]) -> int:
    return sum(one.resources for files in patients for one in files)


def _named(file: Part, refusal: Refused) -> Refused:
    about = "" if refusal.code.startswith("wallet.") else f"{file.patient_file or file.path}: "
    return Refused(refusal.code, f"{about}{said(refusal)}", refusal.entry)


def _together(refusals: Sequence[Refused]) -> str:
    told = " ".join(refusal.detail for refusal in refusals[:UNCLEAR_MAX])
    more = len(refusals) - UNCLEAR_MAX
    return f"{told} {more} more files have similar problems." if more > 0 else told


def said(refusal: Refused) -> str:
    """Return an error's message as a sentence with closing punctuation."""
    told = refusal.words
    return told if told.endswith((".", "!", "?")) else f"{told}."


def unserved_note(taken: FileImportResult) -> str:
    """Tell the user how to deliver key shares to the custodians that do not have them yet."""
    named = ", ".join(custodian.hex() for custodian in taken.unserved)
    return (
        f"{taken.path.name}: its sensitive records cannot be read until these custodians have their key "
        f"shares: {named}. Send them from the patient's wallet with: consilium keys deliver"
    )


def show_imported_files(taken: ImportResults, console: Console) -> None:
    """Print a table of the imported files, or their totals if there are more than TABLE_ROWS_MAX."""
    if len(taken) > TABLE_ROWS_MAX:
        _show_totals(taken, console)
        return
    rows = [
        (
            (one.patient_file or one.path).name,
            one.imported.patient.hex(),
            len(one.imported.records),
            one.known,
            one.corrected,
            one.sensitive,
            one.imported.bundle.hex(),
        )
        for one in taken
    ]
    console.print(
        table(
            "Imported",
            ("file", "patient", "records", "known before", "corrected", "sensitive", "bundle"),
            rows,
        )
    )
    kept = next((one.wallet for one in taken if one.wallet is not None), None)
    if kept is not None:
        told = "the name of a patient's wallet begins with the patient's id"
        console.print(f"In {kept.parent}, {told}.", markup=False)
        if not kept.exists():
            console.print("The wallets are in the database. `consilium patients wallets` lists them.")
    for one in taken:
        if one.found_by:
            console.print(
                f"{(one.patient_file or one.path).name}: the patient can be found by {', '.join(one.found_by)}",
                markup=False,
            )


def _show_totals(taken: ImportResults, console: Console) -> None:
    patients: set[bytes] = set()
    records = known = corrected = sensitive = 0
    for one in taken:
        patients.add(one.imported.patient)
        records, known = records + len(one.imported.records), known + one.known
        corrected, sensitive = corrected + one.corrected, sensitive + one.sensitive
    columns = ("files", "patients", "records", "known before", "corrected", "sensitive")
    console.print(
        table("Imported", columns, [(len(taken), len(patients), records, known, corrected, sensitive)])
    )


def imported_file_value(taken: FileImportResult) -> dict[str, Any]:
    """Return an imported file's result as JSON."""
    done = taken.imported
    return {
        "file": str(taken.path),
        "patient": done.patient.hex(),
        "bundle": done.bundle.hex() or None,
        "compartment": done.compartment.hex(),
        "compartments": [compartment.hex() for compartment in done.compartments],
        "known": taken.known,
        "corrected": taken.corrected,
        "sensitive": taken.sensitive,
        "found_by": list(taken.found_by),
        "notes": list(taken.notes),
        "wallet": None if taken.wallet is None else str(taken.wallet),
        "unserved": [custodian.hex() for custodian in taken.unserved],
        "records": [record.hex() for record in done.records],
        "transactions": [transaction.hex() for transaction in done.transactions],
        "height": done.height,
    }
