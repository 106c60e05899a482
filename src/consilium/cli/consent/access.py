"""`consilium access`: the log of access decisions, and the verifiably complete accounting of disclosures."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer
from rich.console import Console, ConsoleOptions, Group, RenderResult
from rich.segment import Segment
from rich.table import Table

from consilium.appkit.cli import naming, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, when
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, Report, error_value, example, plural, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, onlooker, person, signed
from consilium.cli.consent import application_disclosures, openings as openings_output
from consilium.cli.context.display_names import load_display_names
from consilium.client.documents import accounting_files
from consilium.client.documents.package_files import open_package
from consilium.client.operations.charts import accounting_export, disclosures, openings, own_records
from consilium.client.operations.charts.disclosures import PROOF_BYTES_MAX, Accounting
from consilium.client.operations.charts.own_records import Reading
from consilium.client.operations.network.history import AccessLine, accesses_of
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.user_files import SECRET_MODE, private_folder, write_over
from consilium.contracts.descriptions import BASES
from consilium.contracts.people.identity import IDENTITIES, PATIENT
from consilium.contracts.records.records import COMPARTMENTS
from consilium.gateway.protocols.consent import audit_events
from consilium.gateway.workflows.oversight import audit_export
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX
from consilium.node.membership.genesis import ceremony
from consilium.runtime.files import is_file

PROOF_FILE: Final = "accounting.proof.json"
OFF_CHAIN_FILE: Final = "accounting.off-chain.json"
OFF_CHAIN_FIELDS: Final = ("own_readings", "staff_reads", "disclosures", "research_uses")
TABLE_COLUMNS: Final = (
    "number",
    "time",
    "kind",
    "person",
    "purpose",
    "category",
    "verdict",
    "basis",
    "released_by",
    "released_at",
)


class Format(StrEnum):
    """The export formats of an accounting of disclosures."""

    csv = "csv"
    fhir = "fhir"


FILES: Final = {Format.csv: "accounting.csv", Format.fhir: "accounting.fhir.json"}

app = group()


# --- the log --------------------------------------------------------------------------------------------------------


@app.command(
    "log",
    epilog=example(
        "consilium access log --node demo/node-0 --patient 5b0c…",
        "consilium access log --node demo/node-0 --patient 5b0c… --wallet ada.wallet",
    ),
)
@signed(by=onlooker)
async def log(
    session: Session,
    subject: Annotated[
        bytes, variant(options.Patient, "The patient, or a reader whose own requests you want to see.")
    ],
) -> Answer:
    """Show every access decision: time, reader, purpose, legal basis and records released.

    Each entry is a decision on the chain, and `consilium receipt get` proves it from its transaction id. With the
    patient's wallet, the log shows staff names, which institutions disclose to the patients whose records were
    requested.
    """
    await require_known(session.rpc, subject)
    access_entries = await accesses_of(session.rpc, subject)
    if (
        session.identity != subject
        and (own := await session.state(IDENTITIES, session.identity))
        and own.kind == PATIENT
    ):
        # A representative sees only the general category, as in the accounting of disclosures.
        compartment_ids = list({entry.compartment for entry in access_entries if entry.compartment})
        compartments = zip(compartment_ids, await session.states(COMPARTMENTS, compartment_ids), strict=True)
        sensitive_ids = {
            compartment_id
            for compartment_id, compartment in compartments
            if compartment and not compartment.general
        }
        access_entries = [entry for entry in access_entries if entry.compartment not in sensitive_ids]
    await load_display_names(session, subject, {access_entry.reader for access_entry in access_entries})
    rows = [
        (
            when(access_entry.time_ms),
            "ALLOW" if access_entry.allow else "DENY",
            access_entry.reader.hex(),
            access_entry.purpose,
            BASES.get(access_entry.basis, access_entry.basis),
            "all" if access_entry.records is None else access_entry.records,
            ", ".join(f"{release.records} by {release.custodian.hex()}" for release in access_entry.released),
            access_entry.transaction.hex(),
        )
        for access_entry in access_entries
    ]
    columns = ("time", "verdict", "reader", "purpose", "basis", "records", "released", "transaction")
    return Answer(
        [_line_json(access_entry) for access_entry in access_entries],
        table(plural(len(access_entries), "access decision"), columns, rows),
    )


def _line_json(access_entry: AccessLine) -> dict[str, Any]:
    return {
        "time_ms": access_entry.time_ms,
        "height": access_entry.height,
        "transaction": access_entry.transaction.hex(),
        "patient": _hex(access_entry.patient),
        "reader": access_entry.reader.hex(),
        "reader_name": naming.current().called(access_entry.reader) or None,
        "institution": _hex(access_entry.institution),
        "purpose": access_entry.purpose,
        "allow": access_entry.allow,
        "basis": access_entry.basis,
        "consent": _hex(access_entry.ground),
        "compartment": _hex(access_entry.compartment),
        "records": access_entry.records,
        "application": _hex(access_entry.application),
        "automated": access_entry.automated,
        "released": [
            {
                "custodian": release.custodian.hex(),
                "records": release.records,
                "released_ms": release.released_ms,
                "attested_ms": release.attested_ms,
                "height": release.height,
                "transaction": release.transaction.hex(),
            }
            for release in access_entry.released
        ],
    }


def _hex(identifier: bytes | None) -> str | None:
    return None if identifier is None else identifier.hex()


@app.command("list", epilog=example("consilium access list --node demo/node-0 --wallet ada.wallet"))
@signed(by=person)
async def list_openings(
    session: Session,
    report: Report,
    patient: Annotated[
        bytes | None,
        variant(options.Patient, "The patient whom you represent.", show_default="the wallet's own patient"),
    ] = None,
) -> Answer:
    """List who opened a patient's chart or data, in which role and why, and what they read or were refused.

    The list merges the ledger's log with every institution's logs, and has one entry for each opening. A
    representative sees only the entries about general records. `consilium access accounting` has the proofs.
    """
    patient_id, wallet = patient or session.identity, session.wallet
    class_map = await records.class_map_from(session, wallet) if patient_id == wallet.identity else None
    opening_list = await openings.openings_of(session, patient_id, class_map=class_map)
    await load_display_names(session, patient_id, {opening.reader for opening in opening_list.openings})
    return openings_output.answer(opening_list, report)


# --- the accounting -------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Verbatim:
    """Text that is printed exactly as it is, without wrapping or colour."""

    text: str

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        yield Segment(self.text)


def _export_options(
    out: Annotated[
        Path | None,
        variant(options.OutFolder, "Write the CSV and FHIR exports and their proof to this folder."),
    ] = None,
    receipts: Annotated[
        bool, option("--receipts", "With --out, also write the receipt of each entry's transaction.")
    ] = False,
) -> tuple[Path | None, bool]:
    if receipts and out is None:
        raise typer.BadParameter("--receipts needs --out")
    return out, receipts


@app.command(
    "accounting",
    epilog=example(
        "consilium access accounting --node demo/node-0 --wallet ada.wallet --out disclosures --receipts"
    ),
)
@signed(by=person)
async def show_accounting(
    session: Session,
    report: Report,
    patient: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "The patient whose accounting to request.",
            show_default="the wallet's own patient",
        ),
    ] = None,
    credential: Annotated[
        bytes | None,
        option("--credential ID", "An auditor's credential.", parser=identifier("a credential's id")),
    ] = None,
    form: Annotated[
        Format | None, option("--format", "Print CSV or FHIR AuditEvents.", show_default="a table")
    ] = None,
    kept: Annotated[tuple[Path | None, bool], Made(_export_options)] = (None, False),
) -> Answer:
    """Request a patient's complete accounting of disclosures.

    The patient, a representative or an auditor with a credential may request it. The request itself becomes an
    entry. The patient also sees which staff of this node's institution read the institution's own records, and
    the claims, prescriptions, datasets and queries that each member's applications have disclosed. The others
    see each member's research uses.
    """
    patient_id, wallet = patient or session.identity, session.wallet
    class_map = await records.class_map_from(session, wallet) if patient_id == wallet.identity else None
    accounting = await disclosures.consult(session, patient_id, credential, class_map)
    readings = await _readings(session, report) if patient_id == session.identity else {}
    disclosure_fields, disclosure_table = (
        await application_disclosures.collect(session, report)
        if patient_id == session.identity or accounting.consultation is None
        else await application_disclosures.collect_research(
            session, report, patient_id, accounting.consultation
        )
    )
    extra_tables = [
        extra_table for extra_table in (readings.pop("rows", None), disclosure_table) if extra_table
    ]
    off_chain_fields = {**readings, **disclosure_fields}
    off_chain_count = sum(len(off_chain_fields.get(name) or ()) for name in OFF_CHAIN_FIELDS)
    out_folder, receipts = kept
    if out_folder is not None:
        report.stands(_accounting_json(accounting, None), partial(_show, accounting))
        _write_all(out_folder, accounting)
        _write(out_folder / OFF_CHAIN_FILE, json.dumps(off_chain_fields, indent=1).encode())
        report.stands(_accounting_json(accounting, out_folder), partial(_show, accounting))
        for transaction_id in (
            dict.fromkeys(accounting_entry.transaction for accounting_entry in accounting.lines)
            if receipts
            else ()
        ):
            raw = await session.rpc.verdict_receipt(transaction_id)
            _write(out_folder / accounting_export.receipt_file(transaction_id), raw)
    if off_chain_count and (out_folder is not None or form is not None):
        advice = (
            "Run the command without --format to see them"
            if out_folder is None
            else f"See {out_folder / OFF_CHAIN_FILE}"
        )
        report.note(
            f"The CSV and FHIR forms omit the entries that are not on the ledger ({off_chain_count}). {advice}."
        )
    if form is None and not report.as_json:
        person_ids = {str(row["person"]) for row in accounting_export.rows(accounting)}
        person_ids |= {reading["reader"] for reading in readings.get("own_readings") or ()}
        await load_display_names(
            session, patient_id, [bytes.fromhex(person_id) for person_id in person_ids if person_id]
        )
    main_output = _table(accounting) if form is None else Verbatim(_rendered(accounting, form).decode())
    json_output = {**_accounting_json(accounting, out_folder), **off_chain_fields}
    return Answer(
        json_output, Group(main_output, *extra_tables) if extra_tables and form is None else main_output
    )


async def _readings(session: Session, report: Report) -> dict[str, Any]:
    """Return the access log of the institution's own records.

    If it is unavailable, report that and set `own_readings` to null.
    """
    try:
        readings = await own_records.readings_of(session)
    except Refused as refusal:
        report.note(f"the access log of this institution's own records is unavailable: {refusal.words}")
        return {"own_readings": None, "own_readings_error": error_value(refusal.code, refusal.detail)}
    table_field = {"rows": _readings_table(readings)} if readings else {}
    return {"own_readings": [_reading_json(reading) for reading in readings], **table_field}


def _reading_json(reading: Reading) -> dict[str, Any]:
    return {
        "number": reading.number,
        "read_ms": reading.read_ms,
        "institution": reading.institution.hex(),
        "reader": reading.reader.hex(),
        "purpose": reading.purpose,
        "records": [record_id.hex() for record_id in reading.records],
        "committed_ms": reading.committed_ms,
        "proof": codec.encode(reading.proof).hex(),
    }


def _readings_table(readings: Sequence[Reading]) -> Table:
    rows = [
        (
            reading.number,
            when(reading.read_ms),
            reading.reader.hex(),
            reading.purpose,
            len(reading.records),
            "not yet" if reading.committed_ms is None else when(reading.committed_ms),
        )
        for reading in readings
    ]
    title = f"Access by {readings[0].institution.hex()} to its own records"
    return table(title, ("number", "time", "person", "purpose", "records", "on the ledger"), rows)


def _accounting_json(accounting: Accounting, out_folder: Path | None) -> dict[str, Any]:
    return {
        "patient": accounting.patient.hex(),
        "lines": accounting_export.rows(accounting),
        "as_of_ms": accounting.time_ms,
        "head": accounting.head.head.hex(),
        "out": None if out_folder is None else str(out_folder),
    }


def _table(accounting: Accounting) -> Table:
    rows = accounting_export.rows(accounting)
    title = f"{len(rows)} entries, none missing, as of {when(accounting.time_ms)}"
    return table(title, TABLE_COLUMNS, [[row.get(name, "") for name in TABLE_COLUMNS] for row in rows])


def _show(accounting: Accounting, console: Console) -> None:
    console.print(_table(accounting))


@app.command("check", epilog=example("consilium access check disclosures --genesis demo/genesis.json"))
@reported
def check(
    report: Report,
    folder: Annotated[Path, argument("DIR", "The folder that `access accounting --out` wrote.")],
    genesis: options.Genesis,
) -> None:
    """Verify an exported accounting of disclosures offline.

    Checks every entry, that none is missing, and that the exported files match the proof. It needs only the genesis
    file. Exit status 1 means that verification failed. The names of sensitivity categories come from the exporter
    and are not verified.
    """
    genesis_document = ceremony.read_genesis(genesis)
    accounting = disclosures.verify(_read(folder / PROOF_FILE, PROOF_BYTES_MAX), genesis_document)
    skipped_by_file = {name: _compare_file(folder / name, accounting, form) for form, name in FILES.items()}
    compared_files = [name for name, skipped_parts in skipped_by_file.items() if skipped_parts is not None]
    missing_files = [name for name in FILES.values() if name not in compared_files]
    not_compared = {name: skipped_parts for name, skipped_parts in skipped_by_file.items() if skipped_parts}
    receipt_count = 0
    for transaction_id in dict.fromkeys(
        accounting_entry.transaction for accounting_entry in accounting.lines
    ):
        path = folder / accounting_export.receipt_file(transaction_id)
        if is_file(path):
            receipt = verify_receipt(_read(path, RECEIPT_BYTES_MAX), genesis_document)
            if receipt.transaction_id != transaction_id:
                raise Refused("accounting.broken", f"{path}: the receipt belongs to another transaction")
            receipt_count += 1
    json_output: dict[str, Any] = {
        "patient": accounting.patient.hex(),
        "lines": accounting.head.lines,
        "shown": len(accounting.lines),
        "as_of_ms": accounting.time_ms,
        "files": compared_files,
        "missing": missing_files,
        "not_compared": not_compared,
        "receipts": receipt_count,
    }
    report.answer(
        Answer(
            json_output,
            f"{accounting.head.lines} entries for patient {accounting.patient.hex()}, none missing, as of "
            f"{when(accounting.time_ms)}; {', '.join(compared_files) or 'no file'} compared, "
            f"{receipt_count} receipts verified",
        )
    )
    if missing_files:
        report.note(f"missing files were not compared: {', '.join(missing_files)}")
    for name, skipped_parts in not_compared.items():
        report.note(
            f"{name} was written by another version; these parts were not compared: {', '.join(skipped_parts)}"
        )


@app.command(
    "verify-export", epilog=example("consilium access verify-export audit.zip --genesis demo/genesis.json")
)
@reported
def verify_export(
    report: Report,
    path: Annotated[Path, argument("FILE", "The ZIP file from the portal's audit workspace, or its folder.")],
    genesis: options.Genesis,
) -> None:
    """Verify an auditor's export offline.

    Checks every row of the table against its proof, and the table against the exporting institution's signature. It
    needs only the genesis file. Exit status 1 means that verification failed. The export does not prove that the
    exporter has included every access.
    """
    genesis_document = ceremony.read_genesis(genesis)
    with open_package(path) as files:
        manifest = audit_export.verify(files, genesis_document)
    unproved_columns = audit_export.UNPROVED_COLUMNS
    summary = (
        f"All {manifest.entries} entries match their proofs. Institution {manifest.institution} signed the export. "
        f"It states that the period has {manifest.period_entries} entries."
    )
    report.answer(Answer({**msgspec.structs.asdict(manifest), "unproved_columns": unproved_columns}, summary))
    report.note(f"Only the exporter's signature covers these columns: {', '.join(unproved_columns)}.")
    if manifest.gaps:
        report.note(
            f"The export is incomplete, because the audit workspace had not loaded: {', '.join(manifest.gaps)}."
        )


def _write_all(out_folder: Path, accounting: Accounting) -> None:
    _write(out_folder / PROOF_FILE, accounting.to_json())
    for form, name in FILES.items():
        _write(out_folder / name, _rendered(accounting, form))


def _write(path: Path, raw: bytes) -> None:
    private_folder(path.parent)
    write_over(path, raw, SECRET_MODE)


def _rendered(accounting: Accounting, export_format: Format) -> bytes:
    render = accounting_export.to_csv if export_format is Format.csv else audit_events.to_fhir
    return render(accounting)


def _read(path: Path, bytes_max: int) -> bytes:
    try:
        with path.open("rb") as file:
            raw = file.read(bytes_max + 1)
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None
    if len(raw) > bytes_max:
        raise Refused("codec.oversized", f"{path} has more than {bytes_max} bytes")
    return raw


def _compare_file(path: Path, accounting: Accounting, export_format: Format) -> list[str] | None:
    """Compare an exported file with the proof, and return the version-specific parts that were skipped, or None if it
    is missing.

    Raises:
        Refused: `accounting.broken` if the file contradicts the proof.
    """
    if not is_file(path):
        return None
    raw, expected_bytes = _read(path, PROOF_BYTES_MAX), _rendered(accounting, export_format)
    if raw == expected_bytes:
        return []
    compare = accounting_files.compare_csv if export_format is Format.csv else accounting_files.compare_json
    unread_digests = {entry.digest.hex() for entry in accounting.entries if entry.unread is not None}
    try:
        return compare(expected_bytes, raw, unread_digests)
    except Refused as refusal:
        raise Refused(refusal.code, f"{path} does not match the proof: {refusal.detail}") from None
