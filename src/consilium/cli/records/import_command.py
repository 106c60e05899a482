"""`consilium records import`: parse and validate the options. `import_run` performs the import."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id
from consilium.appkit.cli.lazy_imports import fast_imports
from consilium.appkit.cli.output import Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import anybody
from consilium.cli.context.custodians import custodian_targets
from consilium.cli.context.institutions import AgreeingParty
from consilium.cli.context.nodes import target

NEW_PATIENT: Final = "new"
EXAMPLE: Final = example(
    "consilium records import ada.json --node demo/node-0 --patient-wallet ada.wallet",
    "consilium records import exports/ --node demo/node-0 --patients patients/",
    "consilium records import exports/ --node demo/node-0 --patients patients/ --partial",
    "consilium records import exports/*.json --node demo/node-0 --check",
    "consilium records import scan.json --node demo/node-0 --patients patients/ --patient 5b0c…",
    "consilium records import report.json --node demo/node-2 --patient 5b0c… --wallet lee.wallet",
    "consilium records import ada/ --node demo/node-0 --patient-wallet ada.wallet --genesis old-genesis.json",
)

app = group()


@app.command("import", epilog=EXAMPLE)
@reported
def import_(
    report: Report,
    files: Annotated[
        list[Path],
        argument(
            "FILE...",
            "Files or folders of FHIR R4 (JSON, NDJSON or XML), C-CDA or HL7 v2, optionally compressed, "
            "or a patient's export.",
        ),
    ],
    node: options.Node,
    patient_wallet: Annotated[
        Path | None, option("--patient-wallet FILE", "The patient's own wallet.")
    ] = None,
    patients: Annotated[
        Path | None,
        option(
            "--patients DIR",
            "The folder of managed wallets. Missing wallets are created. The node's own folder `patients` refers "
            "to the wallets in its database.",
        ),
    ] = None,
    patient: Annotated[
        str | None,
        variant(
            options.Patient,
            "The account that the files belong to (its wallet is not needed), or `new` with --patients.",
            parser=None,
        ),
    ] = None,
    same_patient: Annotated[
        list[str] | None,
        option(
            "--same-patient OLD=ID",
            "Treat records about Patient/OLD as being about Patient/ID in the same file. Repeatable.",
        ),
    ] = None,
    confirm_person: Annotated[
        str | None,
        option(
            "--confirm-person REASON",
            "Confirm that it is the same person despite differing demographics. The reason is recorded.",
        ),
    ] = None,
    wallet_file: Annotated[
        Path | None,
        variant(
            options.Wallet,
            "The wallet of the practitioner who records on behalf of the node's institution.",
            show_default="the institution itself",
        ),
    ] = None,
    agreed: Annotated[
        AgreeingParty | None,
        option(
            "--found-by-number",
            "Also register the national identifiers in the files for patient discovery, and state who "
            "agreed.",
            show_default="do not register",
        ),
    ] = None,
    genesis: Annotated[
        Path | None,
        variant(
            options.Genesis, "For a patient's export: the genesis file of the network that it comes from."
        ),
    ] = None,
    custodian: options.Custodian = None,
    again: Annotated[bool, option("--again", "Import a file even if it was imported before.")] = False,
    partial: Annotated[
        bool,
        option(
            "--partial", "Skip and list invalid content, and import the rest as far as the quota reaches."
        ),
    ] = False,
    check: Annotated[
        bool, option("--check", "Dry run: show the sensitivity categories without importing.")
    ] = False,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Validate, classify, encrypt, store and anchor a hospital's exports, as the node's institution.

    All files are validated first. If any has errors, they are all listed and nothing is imported, unless you use
    --partial. A file may cover several patients; each record goes to its own patient's account.

    The first file for a patient creates the account, with the patient's own wallet or with one that the institution
    manages in a folder. Later files are matched by medical record number, unless birth date, sex or name conflict.
    If you know the account's id, as a laboratory does or after scanning a card, use --patient without a wallet.

    Many patients are imported in groups, on all cores. If the command stops, run it again to import the rest.

    Exit status 2 means that a file is invalid or its patient cannot be determined.
    """
    _check_patient_options(patient_wallet, patients, patient, confirm_person, check=check)
    needs_single_patient = confirm_person is not None or patient == NEW_PATIENT
    if len(files) > 1 and needs_single_patient:
        raise _single_patient_error()
    account_id = None if patient in (None, NEW_PATIENT) else identity_id(str(patient))
    patient_aliases = _parse_same_patient(same_patient or ())
    # The FHIR definitions and classification vocabulary load slowly, so import them only here.
    with fast_imports():
        from consilium.cli.records import import_report, import_review, import_run, merge_assertions
        from consilium.cli.records.import_results import ImportResults
        from consilium.cli.records.import_workers import Importer, WorkerSetup
        from consilium.client.operations.charts.export_verification import is_export
        from consilium.ingest.classification.institution_table import table_of
        from consilium.ingest.matching.patient_matching import OperatorChoice
        from consilium.runtime.workers import worker_processes

    is_patient_specified = account_id is not None or patient_wallet is not None
    if (genesis is not None or any(map(is_export, files))) and (
        genesis is None or len(files) > 1 or patient_aliases or not (is_patient_specified or check)
    ):
        raise typer.BadParameter(
            "import a patient's export alone, with --genesis and either --patient-wallet or --patient ID"
        )
    node_target = target(node)
    custodian_nodes = custodian_targets(custodian)
    with ExitStack() as stack:
        workers = stack.enter_context(worker_processes())
        input_files = stack.enter_context(
            import_report.read(report, files, patient_aliases, node_target.config, workers=workers)
            if genesis is None
            else import_report.read_export(report, files[0], genesis)
        )
        parts = import_report.accepted_parts(
            report,
            input_files,
            files,
            partial=partial,
            is_patient_specified=is_patient_specified,
            is_check=check,
        )
        if needs_single_patient and len({id(part.chart) for part in parts}) > 1:
            raise _single_patient_error()
        institution = node_target.institution()
        journal = stack.enter_context(import_run.open_journal(node_target, institution))
        if check:
            from consilium.cli.records import class_check

            class_check.report_classification(report, node_target, institution, journal, parts)
            return
        accounts, account_id, open_accounts = import_run.chosen_accounts(
            journal, patient_wallet, patients, account_id, passphrase_file
        )
        operator_choice = OperatorChoice(
            account_id, new=patient == NEW_PATIENT, reason=(confirm_person or "").strip()
        )
        recorder = (
            None if wallet_file is None else anybody(node_target, wallet_file, speaks_for, passphrase_file)
        )
        # An export's files carry no identifiers by which an erasure would find copies in the review queue.
        original_paths = files if genesis is None else []
        review = import_review.ImportReview(
            report, journal.database, input_files, original_paths, patient_aliases
        )
        signer = (
            None if recorder is None else (recorder.wallet, recorder.speaks_for or recorder.wallet.identity)
        )
        importer = Importer(
            node_target, institution, journal, accounts, custodian_nodes, table_of(node_target.config), signer
        )
        import_results = ImportResults()
        run = import_run.ImportRun(
            report,
            importer,
            import_results,
            again=again,
            operator_choice=operator_choice,
            agreed=agreed,
            on_skip=review.leave_out if partial else None,
            review=review,
            workers=None if open_accounts is None else (workers, WorkerSetup.of(importer, open_accounts)),
        )
        asyncio.run(run.import_files(parts))
        assertions_by_file = merge_assertions.report_assertions(
            report, node_target, journal, node, patients, input_files
        )
        result_values = (
            {**import_run.imported_file_value(file_result), "shown": file_result.patient_file}
            for file_result in import_results
        )
        file_results = (
            _complete_result(result_json, assertions_by_file, review.findings.numbers)
            for result_json in import_report.import_results(input_files, result_values)
        )
        run.report_results(file_results)


def _check_patient_options(
    patient_wallet: Path | None,
    patients: Path | None,
    patient: str | None,
    confirm_person: str | None,
    *,
    check: bool,
) -> None:
    """Check that the options identify the patient in exactly one way."""
    if patient_wallet is not None and (patients is not None or patient is not None):
        raise typer.BadParameter(
            "--patient-wallet already identifies the patient: leave --patients and --patient out"
        )
    if not check and patient_wallet is None and patients is None and patient in (None, NEW_PATIENT):
        raise typer.BadParameter(
            "specify the patient: --patients DIR finds or creates accounts by medical record number, "
            "--patient-wallet FILE is a patient's own wallet, and --patient ID is an account whose wallet "
            "is elsewhere"
        )
    if confirm_person is not None and not confirm_person.strip():
        raise typer.BadParameter(
            "--confirm-person needs a reason: how do you know that it is the same person?"
        )


def _complete_result(
    result_json: dict[str, Any],
    assertions_by_file: dict[str, list[Any]],
    review_items_by_file: Mapping[Path, list[int]],
) -> dict[str, Any]:
    """Add a file's merge assertions and review items to its result, and name the patient's own file if there is one."""
    file = result_json["file"]
    display_path = result_json.pop("shown", None) or file
    return {
        **result_json,
        "file": str(display_path),
        "claims": assertions_by_file.pop(file, []),
        "review": review_items_by_file.get(Path(file), []),
    }


def _single_patient_error() -> typer.BadParameter:
    return typer.BadParameter(
        "--confirm-person and --patient new apply to one file about one patient: import that file separately"
    )


def _parse_same_patient(arguments: list[str] | tuple[str, ...]) -> dict[str, str]:
    """Parse `--same-patient` values into a mapping between Patient references."""
    aliases = {}
    for id_pair in arguments:
        old_id, _, new_id = id_pair.partition("=")
        if not old_id or not new_id:
            raise typer.BadParameter(f"--same-patient takes OLD=ID, as in 2=12, not {id_pair!r}")
        aliases[f"Patient/{old_id.removeprefix('Patient/')}"] = f"Patient/{new_id.removeprefix('Patient/')}"
    return aliases
