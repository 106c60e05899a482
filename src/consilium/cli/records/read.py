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
from consilium.appkit.cli.runner import reported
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

    from consilium.cli.records import files, study_files
    from consilium.client.operations.charts import guests, own_records
else:
    files = lazy_module("consilium.cli.records.files")
    study_files = lazy_module("consilium.cli.records.study_files")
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
        node_target = target(node)
        purpose_code(purpose)
        record_ids = [hexadecimal(id_text, 16, "a record's id") for id_text in record or []]
        signer = anybody(node_target, wallet_file, speaks_for, passphrase_file)
        private_folder(out)
        results = asyncio.run(
            _read_own(
                node_target,
                signer,
                purpose,
                identity_id(patient),
                record_ids or None,
                out,
                include_older=older,
            )
        )
        _report_results(report, results, out)
        return
    if (not record) == (patient is None):
        raise typer.BadParameter("give either --record or --patient")
    record_ids = [hexadecimal(id_text, 16, "a record's id") for id_text in record or []]
    patient_id = identity_id(patient) if patient is not None else None
    node_target = target(node)
    custodian_nodes = custodian_targets(custodian)
    purpose_code(purpose)
    application_id = None if application is None else identity_id(application)
    requester = charts.Asker(application_id, automated)
    signer = anybody(node_target, wallet_file, speaks_for, passphrase_file)
    private_folder(out)
    results = asyncio.run(
        _read(
            report,
            node_target,
            custodian_nodes,
            signer,
            purpose,
            record_ids,
            patient_id,
            out,
            requester,
            hidden,
            older,
            linked,
        )
    )
    _report_results(report, results, out)


def _saved_decisions(report: Report, out_folder: Path) -> KeptDecisions:
    """Return the access decisions that an interrupted read saved in the output folder.

    The user is told if a saved decision has expired and must be requested again.
    """

    def report_expiry(access_request: Asked, refusal: Refused) -> None:
        decided_at = when(access_request.decision.time_ms)
        report.note(
            f"the access decision of {decided_at} is no longer valid, so a new one is requested: {refusal.words}"
        )

    return KeptDecisions(out_folder, report_expiry)


def save_shared_records(
    report: Report, node: Target, custodian: list[str] | None, opened_link: guests.Opened, out_folder: Path
) -> None:
    """Read the records behind a share link, and write them to files as `records read` does."""
    private_folder(out_folder)
    shared_chart = opened_link.shared
    compartment_ids = [shared_compartment.compartment for shared_compartment in shared_chart.compartments]
    read_coroutine = _read(
        report,
        node,
        custodian_targets(custodian),
        Signer(opened_link.wallet),
        guests.PURPOSE,
        (),
        shared_chart.patient,
        out_folder,
        charts.BY_HAND,
        include_hidden=False,
        include_older=False,
        include_linked=False,
        compartment_ids=compartment_ids,
    )
    _report_results(report, asyncio.run(read_coroutine), out_folder)


def _report_results(report: Report, results: _ReadResults, out_folder: Path) -> None:
    """Print the results, and exit with status 1 if anything was denied or withheld."""
    json_output = results.value()
    denial_text = "; ".join(dict.fromkeys(results.denied))
    if results.denied:
        json_output["error"] = error_value(results.code, denial_text)
    report.result(json_output, lambda console: _show_reading(console, results, out_folder))
    if results.denied:
        report.error(results.code, denial_text)
        raise typer.Exit(1)


async def _read_own(
    node: Target,
    reader: Signer,
    purpose: str,
    patient: bytes,
    record_ids: Sequence[bytes] | None,
    out_folder: Path,
    *,
    include_older: bool,
) -> _ReadResults:
    results = _ReadResults()
    async with node.connect() as (rpc, genesis):
        session = Session(rpc, genesis, reader.wallet, clock_ms=wall_ms, sender=reader.speaks_for)
        if record_ids is not None and not include_older:
            record_ids = await _newest(session, record_ids, results)
        fetch_result = await own_records.read_own(
            session, purpose, patient, record_ids, older=include_older, partial=True
        )
        for opened_record in fetch_result:
            results.files.append(await asyncio.to_thread(_write_record, opened_record, out_folder))
        for withheld_record in fetch_result.withheld:
            results.code = withheld_record.refusal.code
            results.denied.append(
                f"record {(withheld_record.record or b'').hex()}: {withheld_record.refusal.words}"
            )
    await asyncio.to_thread(_write_index, results, out_folder)
    return results


async def _read(
    report: Report,
    node: Target,
    custodian_nodes: Sequence[Target],
    reader: Signer,
    purpose: str,
    record_ids: Sequence[bytes],
    patient: bytes | None,
    out_folder: Path,
    requester: charts.Asker,
    include_hidden: bool,
    include_older: bool,
    include_linked: bool,
    compartment_ids: Collection[bytes] | None = None,
) -> _ReadResults:
    results = _ReadResults()
    decisions, is_complete = _saved_decisions(report, out_folder), True
    async with node.connect() as (rpc, genesis), AsyncExitStack() as stack:
        custodian_clients = [
            await stack.enter_async_context(
                RpcClient(custodian_target.url, custodian_target.token, tls=custodian_target.tls)
            )
            for custodian_target in custodian_nodes
        ]
        session = Session(rpc, genesis, reader.wallet, sender=reader.speaks_for)
        if record_ids and not include_older:
            record_ids = await _newest(session, record_ids, results)
        slices = (
            charts.read_records(
                session,
                custodian_clients,
                purpose,
                record_ids,
                requester,
                decisions=decisions,
                with_files=True,
            )
            if patient is None
            else charts.read_patient(
                session,
                custodian_clients,
                purpose,
                patient,
                requester,
                hidden=include_hidden,
                older=include_older,
                linked=include_linked,
                places=compartment_ids,
                decisions=decisions,
                with_files=True,
            )
        )
        try:
            with report.progress("reading") as update_bar:
                async for slice_ in slices:
                    await _save_slice(slice_, results, out_folder)
                    update_bar(len(results.files), max(len(record_ids), len(results.files)))
                    for large_record_id in slice_.files:
                        try:
                            downloaded_file = await files.read_file(
                                session,
                                custodian_clients,
                                purpose,
                                large_record_id,
                                out_folder,
                                slice_.asked,
                                decisions,
                                requester,
                                update_bar,
                            )
                        except Refused as refusal:  # one failed file must not block the others
                            results.code = refusal.code
                            results.denied.append(f"record {large_record_id.hex()}: {refusal.words}")
                            is_complete = False
                        else:
                            results.files.append(
                                {**files.file_value(downloaded_file), **reason_value(downloaded_file.written)}
                            )
            if is_complete:
                await asyncio.to_thread(decisions.forget_all)
            if any(file_json["resource_type"] == "ImagingStudy" for file_json in results.files):
                await asyncio.to_thread(study_files.write_saved_studies, results.files, out_folder)
            originals_by_copy = await copies.copies(session, results.said)
            for file_json in results.files:
                original_id = originals_by_copy.get(bytes.fromhex(file_json["record"]))
                file_json["copy_of"] = None if original_id is None else original_id.hex()
        finally:
            if results.requests:
                report.stands(
                    results.value(),
                    lambda console: _show_reading(console, results, out_folder, show_denials=True),
                )
            if results.files:
                await asyncio.to_thread(_write_index, results, out_folder)
    return results


async def _newest(session: Session, record_ids: Sequence[bytes], results: _ReadResults) -> list[bytes]:
    """Return the newest version of each requested record, without duplicates."""
    newest_ids = await corrections.newest(session, record_ids)
    results.corrected = {
        old_id.hex(): new_id.hex()
        for old_id, new_id in zip(record_ids, newest_ids, strict=True)
        if old_id != new_id
    }
    return list(dict.fromkeys(newest_ids))


def _write_index(results: _ReadResults, out_folder: Path) -> None:
    """Write the JSON index of the files, with hidden records, unconfirmed records and duplicates sorted last."""
    sorted_files = sorted(
        results.files,
        key=lambda file_json: (
            file_json["hidden"],
            file_json["confirmed"] is False,
            file_json.get("copy_of") is not None,
        ),
    )
    index_entries = [{**file_json, "file": Path(file_json["file"]).name} for file_json in sorted_files]
    write_over(
        out_folder / INDEX_FILE,
        json.dumps(index_entries, ensure_ascii=False, indent=2).encode() + b"\n",
        SECRET_MODE,
    )


async def _save_slice(slice_: Slice, results: _ReadResults, out_folder: Path) -> None:
    access_request = slice_.asked
    results.linked += [account.hex() for account in slice_.linked if account.hex() not in results.linked]
    verdict_texts = [describe_verdict(verdict) for verdict in access_request.decision.verdicts]
    results.requests.append(
        {
            "transaction": access_request.transaction.hex(),
            "height": access_request.height,
            "verdicts": [
                {
                    "allow": verdict.allow,
                    "basis": verdict.basis,
                    "patient": verdict.patient.hex() if verdict.patient else None,
                    "compartment": verdict.compartment.hex() if verdict.compartment else None,
                    "consent": verdict.ground.hex() if verdict.ground else None,
                    "words": verdict_text,
                }
                for verdict, verdict_text in zip(access_request.decision.verdicts, verdict_texts, strict=True)
            ],
            "withheld": [
                {
                    "verdict": withheld_record.verdict,
                    "record": withheld_record.record.hex() if withheld_record.record else None,
                    **error_value(withheld_record.refusal.code, withheld_record.refusal.detail),
                }
                for withheld_record in slice_.withheld
            ],
        }
    )
    results.denied += [
        verdict_text
        for verdict, verdict_text in zip(access_request.decision.verdicts, verdict_texts, strict=True)
        if not verdict.allow
    ]
    for opened_record in slice_.opened:
        results.files.append(await asyncio.to_thread(_write_record, opened_record, out_folder))
        results.said[opened_record.record] = await asyncio.to_thread(copies.said_in, opened_record.payload)


def _write_record(opened_record: Opened, out_folder: Path) -> dict[str, Any]:
    fields = opened_record.header.fields
    suffix = "json" if fields.media_type.endswith("json") else "bin"
    path = out_folder / f"{opened_record.record.hex()}.{suffix}"
    write_over(path, opened_record.payload, SECRET_MODE)
    return {
        "record": opened_record.record.hex(),
        "file": str(path),
        "bytes": len(opened_record.payload),
        "sha256": hashlib.sha256(opened_record.payload).hexdigest(),
        "resource_type": fields.resource_type,
        "resource_id": fields.resource_id,
        "full_url": fields.full_url,
        **reason_value(opened_record.written),
        "notice": opened_record.notice,
    }


def _show_reading(
    console: Console, results: _ReadResults, out_folder: Path, *, show_denials: bool = False
) -> None:
    """Print the allowed requests and the files that were written.

    Denials are printed only if `show_denials` is true. Otherwise the caller reports them as an error.
    """
    for request in results.requests:
        for verdict in request["verdicts"]:
            if verdict["allow"] or show_denials:
                say(console, verdict["words"])
    if results.files:
        total_bytes = sum(file_json["bytes"] for file_json in results.files)
        say(console, f"{len(results.files)} records, {total_bytes} bytes, in {out_folder}")
    for file_json in results.files:
        if file_json["confirmed"] is False or file_json["patient_supplied"]:
            say(console, f"{Path(file_json['file']).name} is {file_json['why']}")
    for notice in dict.fromkeys(file_json["notice"] for file_json in results.files if file_json["notice"]):
        count = sum(file_json["notice"] == notice for file_json in results.files)
        say(console, f"{count} of them have a notice in {INDEX_FILE}: {notice}")
    for old_id, new_id in results.corrected.items():
        say(
            console,
            f"record {old_id} was corrected, so {new_id} was read instead. --older reads the old version",
        )
    duplicate_count = sum(file_json.get("copy_of") is not None for file_json in results.files)
    if duplicate_count:
        say(
            console,
            f"{duplicate_count} of them duplicate another institution's records: see `copy_of` in {INDEX_FILE}",
        )
    for account in results.linked:
        say(console, f"the same person has account {account}: --linked reads both")
