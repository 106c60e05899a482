"""Import validated files for `consilium records import`.

No other command loads this module, because it is slow to import.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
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
from consilium.appkit.cli.signing import Signer
from consilium.cli.context.custodians import custodians
from consilium.cli.context.institutions import AgreeingParty, connect_institutions, institution_targets
from consilium.cli.context.nodes import Target
from consilium.cli.records import registration
from consilium.cli.records.import_review import ImportReview
from consilium.client.operations.records.records import author_of
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.weak_passphrases import require_uncommon
from consilium.database import open_database, wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.classification.institution_table import table_of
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
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.readers.input_files import Part
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis

PERSON_CODES: Final = frozenset({"bundle.another_patient", "bundle.person_differs", "bundle.person_unclear"})
UNCLEAR_MAX: Final = 20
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
        require_uncommon(passphrase, f"wallets in {folder}")
    return FolderAccounts.open(folder, passphrase)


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


async def import_files(
    report: Report,
    node: Target,
    institution: Wallet,
    journal: IntakeJournal,
    accounts: Accounts | ExternalAccount,
    checked: Sequence[Part],
    targets: Sequence[Target],
    again: bool,
    word: OperatorChoice | None = None,
    recorder: Signer | None = None,
    agreed: AgreeingParty | None = None,
    left_out: Callable[[Part, Refused], None] | None = None,
    review: ImportReview | None = None,
) -> list[FileImportResult]:
    """Check that all files can be imported and matched to patients, then import them in order.

    `recorder` is a practitioner who signs for the institution. `agreed` names who agreed to registering the files'
    national identifiers. If `left_out` is given, it receives each part that must be skipped, and the rest is
    imported. `review` holds what is not recorded, before anything is.

    Raises:
        Refused: With the name of the failed file and the number of files imported before it.
    """
    taken: list[FileImportResult] = []
    async with node.connect() as (rpc, genesis), custodians(rpc, targets) as known:
        others = [one for one in known if one.institution != institution.identity]
        intake = Intake(
            rpc,
            genesis,
            institution,
            accounts,
            journal,
            others={one.institution: one.rpc for one in others},
            vaults=[one.rpc for one in others if one.takes_envelopes],
            systems=() if node.config is None else node.config.intake.record_number_systems,
            word=word,
            lease=partial(import_lease, journal.database),
            table=table_of(node.config),
            recorder=None if recorder is None else await _recording(rpc, genesis, recorder, institution),
        )
        importable = await _importable(report, intake, checked, again, left_out)
        if review is not None:
            await asyncio.to_thread(review.hold)
        for file in importable:
            with report.progress(file.path.name) as progress:
                try:
                    taken.append(await intake.take(file, progress, again=again))
                except Refused as refusal:
                    about = (
                        "" if refusal.code.startswith("wallet.") else f"{file.patient_file or file.path}: "
                    )
                    told = f"{about}{said(refusal)} Files imported before: {len(taken)}."
                    raise Refused(refusal.code, told) from None
            taken[-1] = replace(taken[-1], patient_file=file.patient_file)
            if review is not None:
                await asyncio.to_thread(review.held.imported, file.path, taken[-1].imported.patient)
            if agreed is not None:
                taken[-1] = await _findable(node, rpc, genesis, file, taken[-1], agreed)
            file.release()
            report.stands(
                {"imported": [imported_file_value(one) for one in taken]}, partial(show_imported_files, taken)
            )
            for note in taken[-1].notes:
                report.note(f"{file.patient_file or file.path}: {note}.")
            if taken[-1].unserved:
                report.note(unserved_note(taken[-1]))
    return taken


async def _findable(
    node: Target, rpc: RpcClient, genesis: Genesis, file: Part, taken: FileImportResult, agreed: AgreeingParty
) -> FileImportResult:
    session = Session(rpc, genesis, node.institution(), clock_ms=wall_ms)
    async with connect_institutions(session, institution_targets(None, node)) as asked:
        found_by, notes = await registration.register(
            session, file.bundle, taken.imported.patient, asked.members, agreed.value
        )
    return replace(taken, found_by=found_by, notes=(*taken.notes, *notes))


async def _recording(rpc: RpcClient, genesis: Genesis, recorder: Signer, institution: Wallet) -> Session:
    """Return a session for the recording practitioner, who must work for the node's institution."""
    session = Session(rpc, genesis, recorder.wallet, sender=recorder.speaks_for)
    author = (await author_of(session)).institution
    if author != institution.identity:
        raise Refused(
            "cli.bad_value",
            f"--wallet belongs to {session.identity.hex()}, who is not a practitioner of this node's "
            f"institution, {institution.identity.hex()}: use the node of their employer",
        )
    return session


async def _importable(
    report: Report,
    intake: Intake,
    checked: Sequence[Part],
    again: bool,
    left_out: Callable[[Part, Refused], None] | None,
) -> list[Part]:
    """Return the parts that can be imported. All are checked first, so that the user sees every unclear patient match
    together.

    Parts that were already imported are skipped, so an interrupted run can simply be repeated.

    Raises:
        Refused: `records.imported_before` if all of them were already imported.
    """
    unclear: list[Refused] = []
    before: list[Refused] = []
    importable = []
    for file in checked:
        try:
            await intake.require_importable(file, again=again)
            importable.append(file)
        except Refused as refusal:
            if left_out is not None and refusal.code in (*PERSON_CODES, _BEFORE):
                left_out(file, refusal)
                continue
            named = Refused(refusal.code, f"{file.patient_file or file.path}: {said(refusal)}")
            if refusal.code == _BEFORE:
                before.append(named)
                continue
            if refusal.code not in PERSON_CODES:
                raise named from None
            unclear.append(named)
        finally:
            file.release()
    if unclear:
        raise Refused(unclear[0].code, f"{_together(unclear)} Nothing was imported.")
    if before and not importable:
        raise Refused(_BEFORE, _together(before))
    if before:
        report.note(f"Imported before, and skipped: {_together(before)}")
    return importable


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


def show_imported_files(taken: Sequence[FileImportResult], console: Console) -> None:
    """Print a table of the imported files."""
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
