"""`consilium records read`: request access from the ledger, and write the released records to files."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.completion import purposes
from consilium.appkit.cli.inputs import hexadecimal, identity_id, purpose_code, wall_ms, when
from consilium.appkit.cli.output import Report, error_value, example, say
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.runner import complete, reported
from consilium.appkit.cli.signing import Signer, anybody
from consilium.cli.context.custodians import custodian_targets
from consilium.cli.context.nodes import Target, target
from consilium.cli.context.write_reasons import reason_value
from consilium.client.operations.charts import charts
from consilium.client.operations.charts.access import Asked, Opened
from consilium.client.operations.charts.charts import Slice
from consilium.client.operations.charts.decisions import KeptDecisions
from consilium.client.operations.records import copies, corrections
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.user_files import private_folder, write_over
from consilium.contracts.descriptions import describe_verdict
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE
from consilium.runtime.lazy_exports import lazy_module

if TYPE_CHECKING:
    from rich.console import Console

    from consilium.cli.records import files
    from consilium.client.operations.charts import guests, own_records
else:
    files = lazy_module("consilium.cli.records.files")
    guests = lazy_module("consilium.client.operations.charts.guests")
    own_records = lazy_module("consilium.client.operations.charts.own_records")

INDEX_FILE: Final = "index.json"
EXAMPLE: Final = example(
    "consilium records read --node demo/node-1 --patient 5b0c… --out chart/",
    "consilium records read --own --node demo/node-0 --wallet lee.wallet --patient 5b0c… --out chart/",
)


@dataclass(slots=True)
class _ReadResults:
    """The accumulated results of a read command."""

    requests: list[dict[str, Any]] = field(default_factory=list)
    files: list[dict[str, Any]] = field(default_factory=list)
    denied: list[str] = field(default_factory=list)
    linked: list[str] = field(default_factory=list)
    corrected: dict[str, str] = field(default_factory=dict)
    """Maps each requested record to the newer version that was read instead."""
    said: dict[bytes, bytes] = field(default_factory=dict)
    """A fingerprint of each record's content, to detect a document that several hospitals have recorded."""
    code: str = "access.not_allowed"
    """The error code of the most recent denial."""

    def value(self) -> dict[str, Any]:
        return {
            "requests": self.requests,
            "records": self.files,
            "denied": len(self.denied),
            "linked": self.linked,
            "corrected": self.corrected,
        }


app = group()


@app.command("read", epilog=EXAMPLE)
@reported
def read(
    report: Report,
    node: options.Node,
    out: options.OutFolder,
    purpose: Annotated[
        str, option("--purpose", "An HL7 PurposeOfUse code.", autocompletion=purposes)
    ] = "TREAT",
    record: Annotated[list[str] | None, option("--record ID", "A record to read. Repeatable.")] = None,
    patient: Annotated[
        str | None, variant(options.Patient, "All records of this patient.", parser=None)
    ] = None,
    custodian: options.Custodian = None,
    wallet_file: Annotated[
        Path | None, variant(options.Wallet, "The reader's wallet.", show_default="the node's institution")
    ] = None,
    application: Annotated[
        str | None, option("--application ID", "The client application that makes the request.")
    ] = None,
    automated: Annotated[
        bool, option("--automated", "Mark the request as automated rather than made by a person.")
    ] = False,
    hidden: Annotated[
        bool, option("--hidden", "With --patient, include records that the patient has hidden.")
    ] = False,
    older: Annotated[
        bool, option("--older", "Include superseded versions. By default, only the newest is read.")
    ] = False,
    linked: Annotated[bool, option("--linked", "With --patient, include linked accounts.")] = False,
    own: Annotated[
        bool,
        option(
            "--own",
            "Read the records that the node's institution authored, without a ledger decision. Use --record "
            "to select some.",
        ),
    ] = False,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Request access to records, then fetch and decrypt those that the ledger allows.

    Every request is decided on the chain and appears in the patient's access log, whether or not it is allowed.
    Each record is written to its own file, exactly as its author stored it. Exit status 1 means that something was
    denied or withheld; the other files are still written.

    With --own, a practitioner reads their own institution's records immediately. The node first logs the reader,
    records and purpose, and the patient sees that in the accounting of disclosures.
    """
    if own:
        if patient is None or wallet_file is None or custodian or application or automated:
            raise typer.BadParameter(
                "--own needs --patient and the practitioner's --wallet, and excludes --custodian, "
                "--application and --automated"
            )
        chosen = target(node)
        purpose_code(purpose)
        named = [hexadecimal(one, 16, "a record's id") for one in record or []]
        who = anybody(chosen, wallet_file, speaks_for, passphrase_file)
        private_folder(out)
        found = complete(
            _read_own(chosen, who, purpose, identity_id(patient), named or None, out, older=older)
        )
        _tell(report, found, out)
        return
    if (not record) == (patient is None):
        raise typer.BadParameter("give either --record or --patient")
    named = [hexadecimal(one, 16, "a record's id") for one in record or []]
    whose = identity_id(patient) if patient is not None else None
    chosen = target(node)
    targets = custodian_targets(custodian)
    purpose_code(purpose)
    by = None if application is None else identity_id(application)
    asker = charts.Asker(by, automated)
    who = anybody(chosen, wallet_file, speaks_for, passphrase_file)
    private_folder(out)
    found = complete(
        _read(report, chosen, targets, who, purpose, named, whose, out, asker, hidden, older, linked)
    )
    _tell(report, found, out)


def _saved_decisions(report: Report, out: Path) -> KeptDecisions:
    """Return the output folder's saved access decisions, set up to report when one has to be requested again."""

    def tell(asked: Asked, why: Refused) -> None:
        begun = when(asked.decision.time_ms)
        report.note(
            f"the access decision of {begun} is no longer valid, so a new one is requested: {why.words}"
        )

    return KeptDecisions(out, tell)


def save_shared_records(
    report: Report, node: Target, custodian: list[str] | None, opened: guests.Opened, out: Path
) -> None:
    """Read the records behind a share link, and write them to files as `records read` does."""
    private_folder(out)
    shared = opened.shared
    places = [one.compartment for one in shared.compartments]
    reading = _read(
        report,
        node,
        custodian_targets(custodian),
        Signer(opened.wallet),
        guests.PURPOSE,
        (),
        shared.patient,
        out,
        charts.BY_HAND,
        hidden=False,
        older=False,
        linked=False,
        places=places,
    )
    _tell(report, complete(reading), out)


def _tell(report: Report, found: _ReadResults, out: Path) -> None:
    """Print the results, and exit with status 1 if anything was denied or withheld."""
    value = found.value()
    said = "; ".join(dict.fromkeys(found.denied))
    if found.denied:
        value["error"] = error_value(found.code, said)
    report.result(value, lambda console: _show_reading(console, found, out))
    if found.denied:
        report.error(found.code, said)
        raise typer.Exit(1)


async def _read_own(
    node: Target,
    reader: Signer,
    purpose: str,
    patient: bytes,
    named: Sequence[bytes] | None,
    out: Path,
    *,
    older: bool,
) -> _ReadResults:
    found = _ReadResults()
    async with node.connect() as (rpc, genesis):
        session = Session(rpc, genesis, reader.wallet, clock_ms=wall_ms, sender=reader.speaks_for)
        if named is not None and not older:
            named = await _newest(session, named, found)
        fetched = await own_records.read_own(session, purpose, patient, named, older=older, partial=True)
        for opened in fetched:
            found.files.append(await asyncio.to_thread(_write, opened, out))
        for one in fetched.withheld:
            found.code = one.refusal.code
            found.denied.append(f"record {(one.record or b'').hex()}: {one.refusal.words}")
    await asyncio.to_thread(_write_index, found, out)
    return found


async def _read(
    report: Report,
    node: Target,
    targets: Sequence[Target],
    reader: Signer,
    purpose: str,
    named: Sequence[bytes],
    patient: bytes | None,
    out: Path,
    asker: charts.Asker,
    hidden: bool,
    older: bool,
    linked: bool,
    places: Collection[bytes] | None = None,
) -> _ReadResults:
    found = _ReadResults()
    decisions, is_whole = _saved_decisions(report, out), True
    async with node.connect() as (rpc, genesis), AsyncExitStack() as stack:
        asked = [await stack.enter_async_context(RpcClient(one.url)) for one in targets]
        session = Session(rpc, genesis, reader.wallet, sender=reader.speaks_for)
        if named and not older:
            named = await _newest(session, named, found)
        slices = (
            charts.read_records(session, asked, purpose, named, asker, decisions=decisions, with_files=True)
            if patient is None
            else charts.read_patient(
                session,
                asked,
                purpose,
                patient,
                asker,
                hidden=hidden,
                older=older,
                linked=linked,
                places=places,
                decisions=decisions,
                with_files=True,
            )
        )
        try:
            with report.progress("reading") as bar:
                async for slice_ in slices:
                    await _keep(slice_, found, out)
                    bar(len(found.files), max(len(named), len(found.files)))
                    for large in slice_.files:
                        try:
                            file = await files.read_file(
                                session, asked, purpose, large, out, slice_.asked, decisions, asker, bar
                            )
                        except Refused as refusal:  # one failed file must not block the others
                            found.code = refusal.code
                            found.denied.append(f"record {large.hex()}: {refusal.words}")
                            is_whole = False
                        else:
                            found.files.append({**files.file_value(file), **reason_value(file.written)})
            if is_whole:
                await asyncio.to_thread(decisions.forget_all)
            repeated = await copies.copies(session, found.said)
            for one in found.files:
                first = repeated.get(bytes.fromhex(one["record"]))
                one["copy_of"] = None if first is None else first.hex()
        finally:
            if found.requests:
                report.stands(found.value(), lambda console: _show_reading(console, found, out, denials=True))
            if found.files:
                await asyncio.to_thread(_write_index, found, out)
    return found


async def _newest(session: Session, named: Sequence[bytes], found: _ReadResults) -> list[bytes]:
    """Return the newest version of each requested record, without duplicates."""
    standing = await corrections.newest(session, named)
    found.corrected = {old.hex(): new.hex() for old, new in zip(named, standing, strict=True) if old != new}
    return list(dict.fromkeys(standing))


def _write_index(found: _ReadResults, out: Path) -> None:
    """Write the JSON index of the files, with hidden records, unconfirmed records and duplicates sorted last."""
    in_order = sorted(
        found.files,
        key=lambda one: (one["hidden"], one["confirmed"] is False, one.get("copy_of") is not None),
    )
    listed = [{**one, "file": Path(one["file"]).name} for one in in_order]
    write_over(
        out / INDEX_FILE, json.dumps(listed, ensure_ascii=False, indent=2).encode() + b"\n", SECRET_MODE
    )


async def _keep(slice_: Slice, found: _ReadResults, out: Path) -> None:
    asked = slice_.asked
    found.linked += [one.hex() for one in slice_.linked if one.hex() not in found.linked]
    verdicts = [describe_verdict(verdict) for verdict in asked.decision.verdicts]
    found.requests.append(
        {
            "transaction": asked.transaction.hex(),
            "height": asked.height,
            "verdicts": [
                {
                    "allow": verdict.allow,
                    "basis": verdict.basis,
                    "patient": verdict.patient.hex() if verdict.patient else None,
                    "compartment": verdict.compartment.hex() if verdict.compartment else None,
                    "consent": verdict.ground.hex() if verdict.ground else None,
                    "words": words,
                }
                for verdict, words in zip(asked.decision.verdicts, verdicts, strict=True)
            ],
            "withheld": [
                {
                    "verdict": one.verdict,
                    "record": one.record.hex() if one.record else None,
                    **error_value(one.refusal.code, one.refusal.detail),
                }
                for one in slice_.withheld
            ],
        }
    )
    found.denied += [
        words for verdict, words in zip(asked.decision.verdicts, verdicts, strict=True) if not verdict.allow
    ]
    for opened in slice_.opened:
        found.files.append(await asyncio.to_thread(_write, opened, out))
        found.said[opened.record] = await asyncio.to_thread(copies.said_in, opened.payload)


def _write(opened: Opened, out: Path) -> dict[str, Any]:
    fields = opened.header.fields
    suffix = "json" if fields.media_type.endswith("json") else "bin"
    path = out / f"{opened.record.hex()}.{suffix}"
    write_over(path, opened.payload, SECRET_MODE)
    return {
        "record": opened.record.hex(),
        "file": str(path),
        "bytes": len(opened.payload),
        "sha256": hashlib.sha256(opened.payload).hexdigest(),
        "resource_type": fields.resource_type,
        "resource_id": fields.resource_id,
        "full_url": fields.full_url,
        **reason_value(opened.written),
        "notice": opened.notice,
    }


def _show_reading(console: Console, found: _ReadResults, out: Path, *, denials: bool = False) -> None:
    """Print what was allowed, and also the denials if `denials` is set.

    Otherwise, the error that follows reports them.
    """
    for request in found.requests:
        for verdict in request["verdicts"]:
            if verdict["allow"] or denials:
                say(console, verdict["words"])
    if found.files:
        total = sum(one["bytes"] for one in found.files)
        say(console, f"{len(found.files)} records, {total} bytes, in {out}")
    for one in found.files:
        if one["confirmed"] is False or one["patient_supplied"]:
            say(console, f"{Path(one['file']).name} is {one['why']}")
    for notice in dict.fromkeys(one["notice"] for one in found.files if one["notice"]):
        count = sum(one["notice"] == notice for one in found.files)
        say(console, f"{count} of them have a notice in {INDEX_FILE}: {notice}")
    for old, new in found.corrected.items():
        say(console, f"record {old} was corrected, so {new} was read instead. --older reads the old version")
    repeated = sum(one.get("copy_of") is not None for one in found.files)
    if repeated:
        say(
            console,
            f"{repeated} of them duplicate another institution's records: see `copy_of` in {INDEX_FILE}",
        )
    for account in found.linked:
        say(console, f"the same person has account {account}: --linked reads both")
