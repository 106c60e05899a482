"""What `consilium records import` does once the files are checked. FHIR's models take a second to import: only that
command imports this module.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from rich.console import Console

from consilium.appkit.cli.inputs import wall_ms
from consilium.appkit.cli.output import Report, table
from consilium.appkit.cli.signing import Signer
from consilium.cli.context.custodians import custodians
from consilium.cli.context.institutions import Agreed, asked_institutions, institution_targets
from consilium.cli.context.nodes import Target
from consilium.cli.records import registration
from consilium.client.operations.records.records import author_of
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.intake import AccountElsewhere, Accounts, Intake, Taken
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.matching.patient_matching import Word
from consilium.ingest.readers.input_files import Part
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis

PERSON_CODES: Final = frozenset({"bundle.another_patient", "bundle.person_differs", "bundle.person_unclear"})
UNCLEAR_MAX: Final = 20
_BEFORE: Final = "records.imported_before"


async def import_files(
    report: Report,
    node: Target,
    accounts: Accounts | AccountElsewhere,
    checked: Sequence[Part],
    targets: Sequence[Target],
    again: bool,
    word: Word | None = None,
    recorder: Signer | None = None,
    agreed: Agreed | None = None,
    left_out: Callable[[Part, Refused], None] | None = None,
) -> list[Taken]:
    """Import checked files one after the other, once all are known to be importable, and whose they are. `recorder` is
    a practitioner of the institution who signs for it; `agreed` says who agreed that the patients are found by the
    official numbers in their files. `left_out` is told what cannot be imported, where the rest shall be.

    Raises Refused with the file's name, and how many were imported before it.
    """
    institution = node.institution()
    folder = node.config.folder if node.config is not None else Path()
    taken: list[Taken] = []
    async with node.connect() as (rpc, genesis), custodians(rpc, targets) as known:
        others = [one for one in known if one.institution != institution.identity]
        intake = Intake(
            rpc,
            genesis,
            institution,
            accounts,
            IntakeJournal(folder / JOURNAL_FILE),
            others={one.institution: one.rpc for one in others},
            vaults=[one.rpc for one in others if one.takes_envelopes],
            systems=() if node.config is None else node.config.intake.record_number_systems,
            word=word,
            table=table_of(node.config),
            recorder=None if recorder is None else await _recording(rpc, genesis, recorder, institution),
        )
        for file in await _importable(report, intake, checked, again, left_out):
            with report.progress(file.path.name) as progress:
                try:
                    taken.append(await intake.take(file, progress, again=again))
                except Refused as refusal:
                    about = "" if refusal.code.startswith("wallet.") else f"{file.path}: "
                    told = f"{about}{said(refusal)} Files imported before: {len(taken)}."
                    raise Refused(refusal.code, told) from None
            if agreed is not None:
                taken[-1] = await _findable(node, rpc, genesis, file, taken[-1], agreed)
            file.release()
            report.stands({"imported": [taken_value(one) for one in taken]}, partial(show_taken, taken))
            for note in taken[-1].notes:
                report.note(f"{file.path}: {note}.")
            if taken[-1].unserved:
                report.note(unserved_note(taken[-1]))
    return taken


async def _findable(
    node: Target, rpc: RpcClient, genesis: Genesis, file: Part, taken: Taken, agreed: Agreed
) -> Taken:
    session = Session(rpc, genesis, node.institution(), clock_ms=wall_ms)
    async with asked_institutions(session, institution_targets(None, node)) as asked:
        found_by, notes = await registration.register(
            session, file.bundle, taken.imported.patient, asked.members, agreed.value
        )
    return replace(taken, found_by=found_by, notes=(*taken.notes, *notes))


async def _recording(rpc: RpcClient, genesis: Genesis, recorder: Signer, institution: Wallet) -> Session:
    """A session of who records, if they do so for the node's institution."""
    session = Session(rpc, genesis, recorder.wallet, sender=recorder.speaks_for)
    author = (await author_of(session)).institution
    if author != institution.identity:
        raise Refused(
            "cli.bad_value",
            f"--wallet is of {session.identity.hex()}, who is no practitioner of this node's institution, "
            f"{institution.identity.hex()}: record at the node of the own employer",
        )
    return session


async def _importable(
    report: Report,
    intake: Intake,
    checked: Sequence[Part],
    again: bool,
    left_out: Callable[[Part, Refused], None] | None,
) -> list[Part]:
    """Those that can be imported, or all: before the first is. Whose they are is asked of all, so that a person sees
    all that they must look at.

    What was imported before stops no other, so that a run that was cut off is finished by beginning it again. Raises
    Refused `records.imported_before` where nothing else is there.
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
            named = Refused(refusal.code, f"{file.path}: {said(refusal)}")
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
    return f"{told} {more} more files are like these." if more > 0 else told


def said(refusal: Refused) -> str:
    """A refusal's detail or cause as a sentence."""
    told = refusal.words
    return told if told.endswith((".", "!", "?")) else f"{told}."


def unserved_note(taken: Taken) -> str:
    """What is left to do where custodians have no share yet."""
    named = ", ".join(custodian.hex() for custodian in taken.unserved)
    return (
        f"{taken.path.name}: its sensitive records open only once further custodians have their shares: {named}. "
        "Give them theirs from the patient's wallet: consilium keys deliver"
    )


def show_taken(taken: Sequence[Taken], console: Console) -> None:
    """The imported files, for people."""
    rows = [
        (
            one.path.name,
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
    for one in taken:
        if one.found_by:
            console.print(f"{one.path.name}: the patient is found by {', '.join(one.found_by)}", markup=False)


def taken_value(taken: Taken) -> dict[str, Any]:
    """An imported file in JSON."""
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
