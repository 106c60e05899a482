"""`consilium access`: who asked to read and what was decided; to whom records were disclosed, and that no line is
missing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Console, ConsoleOptions, Group, RenderResult
from rich.segment import Segment
from rich.table import Table

from consilium.appkit.cli import naming, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, when
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, Report, error_value, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, onlooker, person, signed
from consilium.cli.context.display_names import get_to_know
from consilium.client.documents import accounting_files
from consilium.client.operations.charts import accounting_export, disclosures, own_records
from consilium.client.operations.charts.disclosures import PROOF_BYTES_MAX, Accounting
from consilium.client.operations.charts.own_records import Reading
from consilium.client.operations.network.history import AccessLine, accesses_of
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.user_files import SECRET_MODE, private_folder, write_over
from consilium.contracts.words import BASES
from consilium.gateway.consent import audit_events
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX
from consilium.node.membership.genesis import ceremony

PROOF_FILE: Final = "accounting.proof.json"
SHOWN: Final = (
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
    """What an accounting is written as."""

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
    subject: Annotated[bytes, variant(options.Patient, "The patient; or a reader: what they asked for.")],
) -> Answer:
    """Show every verdict, allow and deny: when, who, for what purpose, on what basis; and what was released on it.

    Each line is a decision on the chain: `consilium receipt get` proves it by its transaction. With the
    patient's wallet people have names: institutions say what their staff is called to those whose records they asked
    for.
    """
    await require_known(session.rpc, subject)
    lines = await accesses_of(session.rpc, subject)
    await get_to_know(session, subject, {line.reader for line in lines})
    rows = [
        (
            when(line.time_ms),
            "ALLOW" if line.allow else "DENY",
            line.reader.hex(),
            line.purpose,
            BASES.get(line.basis, line.basis),
            "all" if line.records is None else line.records,
            ", ".join(f"{one.records} by {one.custodian.hex()}" for one in line.released),
            line.transaction.hex(),
        )
        for line in lines
    ]
    columns = ("time", "verdict", "reader", "purpose", "basis", "records", "released", "transaction")
    return Answer([_line(line) for line in lines], table(f"{len(lines)} verdicts", columns, rows))


def _line(line: AccessLine) -> dict[str, Any]:
    return {
        "time_ms": line.time_ms,
        "height": line.height,
        "transaction": line.transaction.hex(),
        "patient": _hex(line.patient),
        "reader": line.reader.hex(),
        "reader_name": naming.current().called(line.reader) or None,
        "institution": _hex(line.institution),
        "purpose": line.purpose,
        "allow": line.allow,
        "basis": line.basis,
        "consent": _hex(line.ground),
        "compartment": _hex(line.compartment),
        "records": line.records,
        "application": _hex(line.application),
        "automated": line.automated,
        "released": [
            {
                "custodian": one.custodian.hex(),
                "records": one.records,
                "released_ms": one.released_ms,
                "attested_ms": one.attested_ms,
                "height": one.height,
                "transaction": one.transaction.hex(),
            }
            for one in line.released
        ],
    }


def _hex(identifier: bytes | None) -> str | None:
    return None if identifier is None else identifier.hex()


# --- the accounting -------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Verbatim:
    """Bytes of a format that nothing may fold or colour."""

    text: str

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        yield Segment(self.text)


def _kept(
    out: Annotated[Path | None, variant(options.OutFolder, "Write CSV, FHIR and the proof of both.")] = None,
    receipts: Annotated[
        bool, option("--receipts", "With --out: the receipt of each line's transaction too.")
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
        bytes | None, variant(options.Patient, "Whose accounting.", show_default="the wallet's own patient")
    ] = None,
    credential: Annotated[
        bytes | None,
        option("--credential ID", "An auditor's credential.", parser=identifier("a credential's id")),
    ] = None,
    form: Annotated[
        Format | None, option("--format", "Print CSV or FHIR AuditEvents.", show_default="a table")
    ] = None,
    kept: Annotated[tuple[Path | None, bool], Made(_kept)] = (None, False),
) -> Answer:
    """Ask for a patient's accounting of disclosures: decided and released, with nothing left out.

    It answers the patient, a representative, or an auditor with a credential. That it was asked for is a line of it.
    The patient also sees who at the institution of this node read what that institution recorded itself.
    """
    whose, wallet = patient or session.identity, session.wallet
    own = await records.class_map_from(session, wallet) if whose == wallet.identity else None
    found = await disclosures.consult(session, whose, credential, own)
    readings = await _readings(session, report) if whose == session.identity else {}
    out, receipts = kept
    if out is not None:
        report.stands(_value(found, None), partial(_show, found))
        _write_all(out, found)
        report.stands(_value(found, out), partial(_show, found))
        for transaction in dict.fromkeys(line.transaction for line in found.lines) if receipts else ():
            raw = await session.rpc.verdict_receipt(transaction)
            _write(out / accounting_export.receipt_file(transaction), raw)
    if form is None and not report.as_json:
        people = {str(row["person"]) for row in accounting_export.rows(found)}
        people |= {one["reader"] for one in readings.get("own_readings") or ()}
        await get_to_know(session, whose, [bytes.fromhex(one) for one in people if one])
    shown = _table(found) if form is None else Verbatim(_rendered(found, form).decode())
    rows = readings.pop("rows", None)
    return Answer({**_value(found, out), **readings}, Group(shown, rows) if rows and form is None else shown)


async def _readings(session: Session, report: Report) -> dict[str, Any]:
    """Who read the institution's own records. Where that cannot be known the accounting stands all the same, and says
    so: `own_readings` is null then."""
    try:
        found = await own_records.readings_of(session)
    except Refused as refusal:
        report.note(f"who read this institution's own records cannot be known: {refusal.words}")
        return {"own_readings": None, "own_readings_error": error_value(refusal.code, refusal.detail)}
    rows = {"rows": _readings_table(found)} if found else {}
    return {"own_readings": [_reading(one) for one in found], **rows}


def _reading(one: Reading) -> dict[str, Any]:
    return {
        "number": one.number,
        "read_ms": one.read_ms,
        "institution": one.institution.hex(),
        "reader": one.reader.hex(),
        "purpose": one.purpose,
        "records": [record.hex() for record in one.records],
        "committed_ms": one.committed_ms,
        "proof": codec.encode(one.proof).hex(),
    }


def _readings_table(readings: Sequence[Reading]) -> Table:
    rows = [
        (
            one.number,
            when(one.read_ms),
            one.reader.hex(),
            one.purpose,
            len(one.records),
            "not yet" if one.committed_ms is None else when(one.committed_ms),
        )
        for one in readings
    ]
    title = f"Read by {readings[0].institution.hex()} of what it recorded itself"
    return table(title, ("number", "time", "person", "purpose", "records", "on the ledger"), rows)


def _value(found: Accounting, out: Path | None) -> dict[str, Any]:
    return {
        "patient": found.patient.hex(),
        "lines": accounting_export.rows(found),
        "as_of_ms": found.time_ms,
        "head": found.head.head.hex(),
        "out": None if out is None else str(out),
    }


def _table(found: Accounting) -> Table:
    rows = accounting_export.rows(found)
    title = f"{len(rows)} lines, none missing, as of {when(found.time_ms)}"
    return table(title, SHOWN, [[row.get(name, "") for name in SHOWN] for row in rows])


def _show(found: Accounting, console: Console) -> None:
    console.print(_table(found))


@app.command("check", epilog=example("consilium access check disclosures --genesis demo/genesis.json"))
@reported
def check(
    report: Report,
    folder: Annotated[Path, argument("DIR", "What `access accounting` wrote.")],
    genesis: options.Genesis,
) -> None:
    """Check an exported accounting offline: every line, that none is missing, and that the files say the same.

    Needs the genesis file alone. Status 1: it proves nothing. Names of classes are the exporter's word.
    """
    document = ceremony.read_genesis(genesis)
    found = disclosures.verify(_read(folder / PROOF_FILE, PROOF_BYTES_MAX), document)
    others = {name: _compared(folder / name, found, form) for form, name in FILES.items()}
    compared = [name for name, apart in others.items() if apart is not None]
    missing = [name for name in FILES.values() if name not in compared]
    apart = {name: places for name, places in others.items() if places}
    proved = 0
    for transaction in dict.fromkeys(line.transaction for line in found.lines):
        path = folder / accounting_export.receipt_file(transaction)
        if path.is_file():
            receipt = verify_receipt(_read(path, RECEIPT_BYTES_MAX), document)
            if receipt.transaction_id != transaction:
                raise Refused("accounting.broken", f"{path}: the receipt is of another transaction")
            proved += 1
    value: dict[str, Any] = {
        "patient": found.patient.hex(),
        "lines": found.head.lines,
        "shown": len(found.lines),
        "as_of_ms": found.time_ms,
        "files": compared,
        "missing": missing,
        "not_compared": apart,
        "receipts": proved,
    }
    report.answer(
        Answer(
            value,
            f"{found.head.lines} lines of patient {found.patient.hex()}, none missing, "
            f"as of {when(found.time_ms)}; {', '.join(compared) or 'no file'} compared, {proved} receipts verified",
        )
    )
    if missing:
        report.note(f"not there, and so not compared: {', '.join(missing)}")
    for name, places in apart.items():
        report.note(f"{name} is of another version; not compared there: {', '.join(places)}")


def _write_all(out: Path, found: Accounting) -> None:
    _write(out / PROOF_FILE, found.to_json())
    for form, name in FILES.items():
        _write(out / name, _rendered(found, form))


def _write(path: Path, raw: bytes) -> None:
    private_folder(path.parent)
    write_over(path, raw, SECRET_MODE)


def _rendered(found: Accounting, form: Format) -> bytes:
    made = accounting_export.to_csv if form is Format.csv else audit_events.to_fhir
    return made(found)


def _read(path: Path, bytes_max: int) -> bytes:
    try:
        with path.open("rb") as file:
            raw = file.read(bytes_max + 1)
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None
    if len(raw) > bytes_max:
        raise Refused("codec.oversized", f"{path} has more than {bytes_max} bytes")
    return raw


def _compared(path: Path, found: Accounting, form: Format) -> list[str] | None:
    """The parts of the file that only another version has, which are not compared; None where there is no file.

    Raises Refused `accounting.broken` where it says something else than the proof.
    """
    if not path.is_file():
        return None
    raw, expected = _read(path, PROOF_BYTES_MAX), _rendered(found, form)
    if raw == expected:
        return []
    compare = accounting_files.compare_csv if form is Format.csv else accounting_files.compare_json
    unread = {entry.digest.hex() for entry in found.entries if entry.unread is not None}
    try:
        return compare(expected, raw, unread)
    except Refused as refusal:
        raise Refused(refusal.code, f"{path} says something else than the proof: {refusal.detail}") from None
