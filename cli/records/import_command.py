"""`consilium records import`: what it is asked, and whether that fits together. `taking` does the rest."""

from __future__ import annotations

from functools import partial as partial_
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, optional_passphrase, passphrase
from consilium.appkit.cli.output import Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import complete, reported
from consilium.appkit.cli.signing import anybody
from consilium.cli.context.custodians import custodian_targets
from consilium.cli.context.institutions import Agreed
from consilium.cli.context.nodes import target

if TYPE_CHECKING:
    from consilium.ingest import intake

NEW_PATIENT: Final = "new"
EXAMPLE: Final = example(
    "consilium records import ada.json --node demo/node-0 --patient-wallet ada.wallet",
    "consilium records import exports/ --node demo/node-0 --patients patients/",
    "consilium records import exports/ --node demo/node-0 --patients patients/ --partial",
    "consilium records import exports/*.json --node demo/node-0 --check",
    "consilium records import scan.json --node demo/node-0 --patients patients/ --patient 5b0c…",
    "consilium records import report.json --node demo/node-2 --patient 5b0c… --wallet lee.wallet",
)

app = group()


@app.command("import", epilog=EXAMPLE)
@reported
def import_(
    report: Report,
    files: Annotated[
        list[Path],
        argument(
            "FILE...", "FHIR R4 in JSON, NDJSON or XML, C-CDA or HL7 v2, packed or not; or folders of it."
        ),
    ],
    node: options.Node,
    patient_wallet: Annotated[
        Path | None, option("--patient-wallet FILE", "The patient's own wallet.")
    ] = None,
    patients: Annotated[
        Path | None,
        option("--patients DIR", "A folder of wallets, one for each patient; missing ones are made."),
    ] = None,
    patient: Annotated[
        str | None,
        variant(
            options.Patient,
            "Whose the files are: an account, whose wallet may be elsewhere; or `new`, with --patients.",
            parser=None,
        ),
    ] = None,
    same_patient: Annotated[
        list[str] | None,
        option(
            "--same-patient OLD=ID",
            "Records about Patient/OLD are about Patient/ID of the same file; may be given again.",
        ),
    ] = None,
    confirm_person: Annotated[
        str | None,
        option(
            "--confirm-person REASON", "It is the same person although something differs. The reason is kept."
        ),
    ] = None,
    wallet_file: Annotated[
        Path | None,
        variant(
            options.Wallet,
            "The practitioner who records, for the node's institution.",
            show_default="the institution itself",
        ),
    ] = None,
    agreed: Annotated[
        Agreed | None,
        option(
            "--found-by-number",
            "Also let the patients be found by the official numbers in their files; who agreed to it.",
            show_default="they are not",
        ),
    ] = None,
    custodian: options.Custodian = None,
    again: Annotated[bool, option("--again", "Import a file that was imported before once more.")] = False,
    partial: Annotated[
        bool, option("--partial", "Leave out what has faults, list it, and import the rest.")
    ] = False,
    check: Annotated[
        bool, option("--check", "Show what would be of which class, and import nothing.")
    ] = False,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Check, classify, seal, store and anchor what hospitals export, as the node's institution.

    Every file is checked before the first is imported. Where one has a fault, all faults are listed and nothing is
    sealed; with --partial the rest goes in. A file may be about several patients: each record goes to its own.

    A patient's account is opened when the first file comes: either the patient's own wallet, or one that the
    institution keeps in a folder for now. Later files find it by the record number, if birth date, sex and name do not
    speak against it. A laboratory, or whoever found the patient by a card, needs the id alone: --patient without a
    wallet. Status 2: a file is bad, or it is not clear whose it is.
    """
    if patient_wallet is not None and (patients is not None or patient is not None):
        raise typer.BadParameter(
            "--patient-wallet says whose the files are: leave --patients and --patient out"
        )
    if not check and patient_wallet is None and patients is None and patient in (None, NEW_PATIENT):
        raise typer.BadParameter(
            "say whose the files are: --patients DIR finds or opens accounts by the record numbers, "
            "--patient-wallet FILE is a patient's own wallet, --patient ID an account whose wallet is elsewhere"
        )
    if confirm_person is not None and not confirm_person.strip():
        raise typer.BadParameter(
            "--confirm-person needs a reason: how do you know that it is the same person?"
        )
    about_one = confirm_person is not None or patient == NEW_PATIENT
    if len(files) > 1 and about_one:
        raise _for_one()
    named = None if patient in (None, NEW_PATIENT) else identity_id(str(patient))
    same = _same(same_patient or ())
    # The table of FHIR and the words that classify take a while: only this command pays for them.
    from consilium.cli.records import import_report, import_run, merge_assertions
    from consilium.ingest import intake
    from consilium.ingest.matching.patient_matching import Word

    chosen = target(node)
    targets = custodian_targets(custodian)
    is_named = named is not None or patient_wallet is not None
    with import_report.read(report, files, same) as delivery:
        parts = import_report.accepted(
            report, delivery, files, partial=partial, is_named=is_named, is_check=check
        )
        if about_one and len({id(part.chart) for part in parts}) > 1:
            raise _for_one()
        if check:
            from consilium.cli.records import class_check

            class_check.answer(report, chosen, parts)
            return
        accounts: intake.Accounts | intake.AccountElsewhere
        if patient_wallet is not None:
            accounts = intake.SingleAccount(patient_wallet, passphrase(passphrase_file, str(patient_wallet)))
            named = accounts.identity
        elif patients is None and named is not None:
            accounts = intake.AccountElsewhere(named)
        else:
            accounts = intake.FolderAccounts.open(patients or Path(), optional_passphrase(passphrase_file))
        word = Word(named, new=patient == NEW_PATIENT, reason=(confirm_person or "").strip())
        recorder = None if wallet_file is None else anybody(chosen, wallet_file, speaks_for, passphrase_file)
        taken = complete(
            import_run.import_files(
                report,
                chosen,
                accounts,
                parts,
                targets,
                again,
                word,
                recorder,
                agreed,
                partial_(import_report.leave_out, report, delivery) if partial else None,
            )
        )
        value = import_report.told(delivery, [import_run.taken_value(one) for one in taken])
        said = merge_assertions.tell(report, chosen, node, patients, delivery)
        value = [{**one, "claims": said.pop(one["file"], [])} for one in value]
        report.result(value, lambda console: import_run.show_taken(taken, console))


def _for_one() -> typer.BadParameter:
    return typer.BadParameter(
        "--confirm-person and --patient new are for one file about one patient: import it by itself"
    )


def _same(given: list[str] | tuple[str, ...]) -> dict[str, str]:
    """Which ids of patients mean another's, as references name them."""
    found = {}
    for one in given:
        old, _, new = one.partition("=")
        if not old or not new:
            raise typer.BadParameter(f"--same-patient takes OLD=ID, as in 2=12, and not {one!r}")
        found[f"Patient/{old.removeprefix('Patient/')}"] = f"Patient/{new.removeprefix('Patient/')}"
    return found
