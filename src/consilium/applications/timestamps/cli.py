"""The commands of `consilium timestamps`."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from consilium.appkit import (
    Answer,
    ExitStatus,
    Made,
    Whole,
    anybody,
    argument,
    committed,
    example,
    group,
    one_line,
    option,
    options,
    plural,
    reported,
    signed,
    unsigned,
    variant,
    when,
)
from consilium.applications.timestamps import client
from consilium.applications.timestamps.errors import MISSING_FILE
from consilium.applications.timestamps.formats import files
from consilium.applications.timestamps.formats.proofs import Batch, Proof, Verifier
from consilium.client import Session, read_given, read_policy
from consilium.ledger.api import GENESIS_BYTES_MAX, Refused, genesis_from_json

Paths = Annotated[list[Path], argument("FILE…", "Files, or folders whose files are all included.")]
Proofs = Annotated[
    Path | None, option("--proofs DIR", "The folder of the proofs.", show_default="next to each file")
]
LINES_SHOWN_MAX: Final = 20
EXTENDED_AT_ONCE: Final = 10_000

app = group()


class Pending(NamedTuple):
    """The files that need a proof, with their hashes."""

    listing: files.Listing
    targets: list[files.Target]
    digests: list[bytes]


def _pending(
    paths: Paths,
    proofs: Proofs = None,
    force: Annotated[
        bool, option("--force", "Replace existing proofs. Their earlier times are lost.")
    ] = False,
) -> Pending:
    listing = files.find(paths, proofs)
    targets, digests = files.without_proof(listing.targets, force=force)
    files.prepare_folders(targets)
    return Pending(listing, targets, digests)


@app.command("create", epilog=example("consilium timestamps create protocol.pdf scans --node demo/node-0"))
@signed(by=anybody)
async def create(session: Session, pending: Annotated[Pending, Made(_pending)]) -> Answer:
    """Timestamp files in one transaction, and write a proof for each as FILE.timestamp.

    No file, name or file hash leaves this machine. A file that already has a proof keeps it.
    """
    listing, targets, digests = pending
    kept_count = len(listing.targets) - len(targets)
    if kept_count:
        existing_targets = set(listing.targets).difference(targets)
        await asyncio.to_thread(files.require_valid, existing_targets, Verifier(session.genesis))
    json_output: dict[str, Any] = {
        "created": len(targets),
        "kept": kept_count,
        "skipped": _printable_paths(listing.skipped),
    }
    lines = []
    if targets:
        batch = await asyncio.to_thread(Batch, digests)
        transaction, receipt = await client.create(session, batch)
        proofs = (batch.proof(index, receipt) for index in range(len(targets)))
        await asyncio.to_thread(files.write_proofs, targets, proofs)
        json_output |= committed(transaction)
        lines.append(
            f"Timestamped {plural(len(targets), 'file')} at {when(transaction.time_ms)}. Keep the proofs."
        )
    if kept_count:
        lines.append(f"{plural(kept_count, 'file')} already had a proof.")
    return Answer(json_output, Whole("\n".join([*lines, *_skipped_lines(listing)])))


@app.command("extend", epilog=example("consilium timestamps extend protocol.pdf scans --node demo/node-0"))
@unsigned
async def extend(
    session: Session,
    paths: Paths,
    proofs: Proofs = None,
    force: Annotated[bool, option("--force", "Replace paths that the proofs already have.")] = False,
) -> Answer:
    """Add the path to a cosigned checkpoint to the files' proofs, so that a witness policy can verify them."""
    listing = await asyncio.to_thread(files.find, paths, proofs)
    witness_proofs: dict[bytes, str | None] = {}
    extended_count = 0
    for start in range(0, len(listing.targets), EXTENDED_AT_ONCE):
        targets = listing.targets[start : start + EXTENDED_AT_ONCE]
        proofs_by_target = await asyncio.to_thread(_read_proofs, targets)
        proofs_to_extend = {
            target: proof
            for target, proof in proofs_by_target.items()
            if force or proof.witness_proof is None
        }
        for target, proof in proofs_to_extend.items():
            if proof.receipt not in witness_proofs:
                witness_proofs[proof.receipt] = (await client.extend(session, proof)).witness_proof
            proofs_to_extend[target] = msgspec.structs.replace(
                proof, witness_proof=witness_proofs[proof.receipt]
            )
        await asyncio.to_thread(files.write_proofs, list(proofs_to_extend), proofs_to_extend.values())
        extended_count += len(proofs_to_extend)
    kept_count = len(listing.targets) - extended_count
    return Answer(
        {"extended": extended_count, "kept": kept_count},
        f"Extended {plural(extended_count, 'proof')}. {plural(kept_count, 'proof')} already had a checkpoint.",
    )


def _read_proofs(targets: list[files.Target]) -> dict[files.Target, Proof]:
    return {target: files.read_proof(target) for target in targets}


@app.command("verify", epilog=example("consilium timestamps verify protocol.pdf --genesis genesis.json"))
@reported
def verify(
    paths: Paths,
    genesis_file: Annotated[
        Path | None,
        variant(options.Genesis, "The network's genesis file. The validators' signatures must then verify."),
    ] = None,
    policy_file: options.Policy = None,
    proofs: Proofs = None,
) -> Answer:
    """Verify files against their proofs offline, and show since when they have existed.

    Exit status 1 means that a file has changed or is missing, or that its proof is missing or invalid.
    """
    if genesis_file is None and policy_file is None:
        raise Refused("cli.bad_value", "give --genesis FILE, --policy FILE or both")
    verifier = Verifier(
        None if genesis_file is None else genesis_from_json(read_given(genesis_file, GENESIS_BYTES_MAX)),
        None if policy_file is None else read_policy(policy_file),
    )
    listing = files.find(paths, proofs)
    orphans = [files.Target(proof.removesuffix(files.SUFFIX), proof) for proof in listing.orphans]
    results = [_verify_target(verifier, target) for target in listing.targets]
    results += [_verify_target(verifier, target, is_orphan=True) for target in orphans]
    failures = [result for result in results if not result["valid"]]
    shown_results = failures + [result for result in results if result["valid"]][:LINES_SHOWN_MAX]
    summary = f"{len(results) - len(failures)} of {plural(len(results), 'file')} verified."
    return Answer(
        {"valid": not failures, "files": results, "skipped": _printable_paths(listing.skipped)},
        Whole("\n".join([*map(_format_result, shown_results), *_skipped_lines(listing), summary])),
        ExitStatus.REFUSED if failures else ExitStatus.OK,
    )


def _verify_target(verifier: Verifier, target: files.Target, *, is_orphan: bool = False) -> dict[str, Any]:
    file_name = _printable(target.file)
    try:
        if is_orphan:
            raise MISSING_FILE(f"the file of the proof {target.proof} is missing")
        timestamp = verifier.verify(files.digest_of(target.file), files.read_proof(target))
    except Refused as error:
        return {"file": file_name, "valid": False, "code": error.code, "detail": _printable(error.words)}
    return {
        "file": file_name,
        "valid": True,
        "time_ms": timestamp.time_ms,
        "witnessed_ms": timestamp.witnessed_ms,
        "height": timestamp.height,
        "sender": timestamp.sender.hex(),
    }


def _format_result(result: dict[str, Any]) -> str:
    if not result["valid"]:
        return one_line(f"{result['file']}: FAILED ({result['code']}): {result['detail']}")
    is_witnessed = result["witnessed_ms"] is not None
    time_ms = result["witnessed_ms" if is_witnessed else "time_ms"]
    source = "witnesses" if is_witnessed else "validators"
    return one_line(f"{result['file']}: existed no later than {when(time_ms)}, according to the {source}")


def _skipped_lines(listing: files.Listing) -> list[str]:
    return [
        one_line(f"Skipped {name}: it is not a regular file.") for name in _printable_paths(listing.skipped)
    ]


def _printable_paths(paths: list[str]) -> list[str]:
    return [_printable(path) for path in paths]


def _printable(text: str) -> str:
    """Escape the bytes of a file name that are not UTF-8, because JSON cannot contain them."""
    return os.fsencode(text).decode(errors="backslashreplace")
