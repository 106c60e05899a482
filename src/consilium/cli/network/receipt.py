"""`consilium receipt`: fetch proofs of transactions and state, and verify them offline."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from consilium.appkit import plugins
from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import exact, hexadecimal, transaction_id, when
from consilium.appkit.cli.naming import Whole
from consilium.appkit.cli.output import Answer, example, plural
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, unsigned
from consilium.client.session import Session
from consilium.client.user_files import read_given, write_over
from consilium.client.witnessing import time_authority
from consilium.client.witnessing.checkpoints import PROOF_BYTES_MAX, PROOF_SUFFIX, WitnessProof, is_origin_of
from consilium.client.witnessing.policy import read_policy
from consilium.client.witnessing.publications import fetch_timestamp, fetch_witness_proof
from consilium.client.witnessing.verification import earliest_by_log, verify_witnessed
from consilium.contracts.descriptions import describe_entry, describe_operation, describe_receipt
from consilium.ledger.crypto import DIGEST_BYTES
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt import Proved, verify_receipt
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX, Statement, decode_receipt
from consilium.ledger.state import STATE_KEY_BYTES_MAX
from consilium.node.membership.genesis import ceremony
from consilium.runtime.files import exists

app = group()

_header_hash = exact(DIGEST_BYTES, "a header's hash")


class ReceiptKind(StrEnum):
    """The kinds of statement that a receipt can prove."""

    verdict = "verdict"
    transaction = "transaction"
    state = "state"


class ReceiptSubject(NamedTuple):
    """The subject of a receipt: a transaction id, or a state key at a height."""

    kind: ReceiptKind
    key: bytes
    height: int | None


class TrustAnchor(NamedTuple):
    """An optional trusted header to start the proof from. The verifier must get its hash independently of the node."""

    since: int | None
    header: bytes | None


def _receipt_subject(
    subject: Annotated[str, argument("ID", "A transaction id, or a state key with --kind state.")],
    kind: Annotated[
        ReceiptKind,
        option(
            "--kind", "What to prove: a transaction's result, its inclusion in a block, or a state entry."
        ),
    ] = ReceiptKind.verdict,
    height: Annotated[
        int | None,
        option(
            "--height",
            "With --kind state, the height at which to prove the entry.",
            min=0,
            show_default="newest",
        ),
    ] = None,
) -> ReceiptSubject:
    if kind is not ReceiptKind.state:
        if height is not None:
            raise typer.BadParameter("--height is for --kind state")
        return ReceiptSubject(kind, transaction_id(subject), None)
    if not 2 <= len(subject) <= 2 * STATE_KEY_BYTES_MAX or len(subject) % 2:
        raise Refused("cli.bad_value", f"a state key has 1 to {STATE_KEY_BYTES_MAX} bytes, in hexadecimal")
    return ReceiptSubject(kind, hexadecimal(subject, len(subject) // 2, "a state key"), height)


def _trust_anchor(
    since: Annotated[
        int | None,
        option(
            "--since HEIGHT",
            "Start the proof from the trusted header at this height.",
            min=0,
            show_default="genesis",
        ),
    ] = None,
    header: Annotated[
        bytes | None,
        option("--trusted-header HASH", "The hash of the header at --since.", parser=_header_hash),
    ] = None,
) -> TrustAnchor:
    if (since is None) != (header is None):
        raise typer.BadParameter(
            "--since and --trusted-header must be given together: a height, and that header's hash"
        )
    return TrustAnchor(since, header)


def _output_path(
    out: Annotated[Path, variant(options.OutFile, "The receipt file to write.", parser=None)],
    force: Annotated[bool, option("--force", "Overwrite the file if it exists.")] = False,
) -> Path:
    if exists(out) and not force:
        raise Refused("cli.unwritable", f"{out} exists: --force overwrites it")
    return out


@app.command("get", epilog=example("consilium receipt get 41d8… --node demo/node-0 --out decision.receipt"))
@unsigned
async def get(
    session: Session,
    fact: Annotated[ReceiptSubject, Made(_receipt_subject)],
    ground: Annotated[TrustAnchor, Made(_trust_anchor)],
    out: Annotated[Path, Made(_output_path)],
) -> Answer:
    """Fetch a receipt from a node and verify it. It can be verified later without any node."""
    match fact.kind:
        case ReceiptKind.verdict:
            raw = await session.rpc.verdict_receipt(fact.key, ground.since)
        case ReceiptKind.transaction:
            raw = await session.rpc.transaction_receipt(fact.key, ground.since)
        case ReceiptKind.state:
            raw = await session.rpc.state_receipt(fact.key, fact.height, ground.since)
    return _save_receipt(out, raw, verify_receipt(raw, session.genesis, ground.header))


class ExtensionRequest(NamedTuple):
    """A receipt to extend, and the file to write it to. If `out` is None, only its proof is written."""

    file: Path
    raw: bytes
    statement: Statement
    out: Path | None
    proof: Path | None
    timestamped: bool


def _extension_request(
    file: Annotated[Path, argument("FILE", "The receipt.")],
    out: Annotated[
        Path | None,
        variant(options.OutFile, "The receipt file to write. It is optional with --witnessed.", parser=None),
    ] = None,
    force: Annotated[bool, option("--force", "Overwrite the files if they exist.")] = False,
    witnessed: Annotated[
        bool,
        option(
            "--witnessed", "Save the path to a cosigned checkpoint next to the receipt, as FILE.tlog-proof."
        ),
    ] = False,
    timestamped: Annotated[
        bool,
        option(
            "--timestamped", "As --witnessed, and also save the checkpoint's RFC 3161 timestamp as FILE.tsr."
        ),
    ] = False,
    proof: Annotated[
        Path | None, option("--proof FILE", "As --witnessed, but save the path under this name.")
    ] = None,
) -> ExtensionRequest:
    witnessed = witnessed or timestamped or proof is not None
    if out is None and not witnessed:
        raise typer.BadParameter("give --out FILE or --witnessed")
    if out is not None:
        _output_path(out, force)
    if witnessed:
        proof = _output_path(proof or _with_suffix(out or file, PROOF_SUFFIX), force)
    if timestamped:
        _output_path(_with_suffix(out or file, time_authority.TIMESTAMP_SUFFIX), force)
    raw = _read_receipt(file)
    try:
        return ExtensionRequest(file, raw, decode_receipt(raw).statement, out, proof, timestamped)
    except Refused as refusal:
        raise Refused(
            "receipt.invalid", f"{file} is not a receipt, or has been modified ({refusal})"
        ) from None


def _with_suffix(file: Path, suffix: str) -> Path:
    return Path(f"{file}{suffix}")


@app.command(
    "extend",
    epilog=example(
        "consilium receipt extend decision.receipt --node demo/node-0 --to 120 --out extended.receipt"
    ),
)
@unsigned
async def extend(
    session: Session,
    ground: Annotated[TrustAnchor, Made(_trust_anchor)],
    old: Annotated[ExtensionRequest, Made(_extension_request)],
    to_height: Annotated[
        int | None,
        option(
            "--to HEIGHT", "The height of the header to extend the proof to.", min=0, show_default="newest"
        ),
    ] = None,
) -> Answer:
    """Extend a receipt's proof to a later header, to a header that the verifier trusts, or to a cosigned checkpoint."""
    if old.out is None:
        if old.proof is None or to_height is not None or ground.since is not None:
            raise Refused("cli.bad_value", "--to and --since write a new receipt, so they need --out")
        return await _save_witness_proof(session, old, old.proof)
    raw = await session.rpc.extend_receipt(old.raw, to_height, ground.since)
    proved_statement = verify_receipt(raw, session.genesis, ground.header)
    if decode_receipt(raw).statement != old.statement:
        raise Refused("receipt.invalid", "the node returned a receipt for a different statement")
    if old.proof is None:
        return _save_receipt(old.out, raw, proved_statement)
    witness_answer = await _save_witness_proof(session, old, old.proof)
    receipt_answer = _save_receipt(old.out, raw, proved_statement)
    return Answer(
        receipt_answer.value | witness_answer.value, f"{receipt_answer.shown}\n{witness_answer.shown}"
    )


async def _save_witness_proof(session: Session, extension: ExtensionRequest, path: Path) -> Answer:
    """Fetch the inclusion proof that links a receipt to a cosigned checkpoint, and save it next to the receipt.

    The checkpoint's timestamp is saved too, if the user requested it.
    """
    proof = await fetch_witness_proof(session.rpc, extension.raw, timestamped=extension.timestamped)
    checkpoint_size = WitnessProof.parse(proof).checkpoint.size
    json_output: dict[str, Any] = {"proof": str(path), "checkpoint_size": checkpoint_size}
    lines = [f"{path}: the path to the checkpoint of the first {checkpoint_size} headers"]
    if extension.timestamped:
        timestamp_path = _with_suffix(extension.out or extension.file, time_authority.TIMESTAMP_SUFFIX)
        write_over(timestamp_path, await fetch_timestamp(session.rpc, checkpoint_size))
        json_output["timestamp"] = str(timestamp_path)
        lines.append(f"{timestamp_path}: the timestamp of that checkpoint")
    write_over(path, proof)
    return Answer(json_output, "\n".join(lines))


def _save_receipt(receipt_path: Path, raw: bytes, proved_statement: Proved) -> Answer:
    write_over(receipt_path, raw)
    json_output = {"file": str(receipt_path), "bytes": len(raw), **_statement_json(proved_statement)}
    return Answer(json_output, f"{receipt_path}: {len(raw)} bytes, proves: {_title(proved_statement)}")


@app.command("verify", epilog=example("consilium receipt verify decision.receipt --genesis genesis.json"))
@reported
def verify(
    file: Annotated[Path, argument("FILE", "The receipt.")],
    genesis_file: Annotated[
        Path | None,
        variant(options.Genesis, "The network's genesis file. The validators' signatures must then verify."),
    ] = None,
    policy_file: options.Policy = None,
    proof_files: Annotated[
        list[Path] | None,
        option(
            "--proof FILE",
            "With --policy, the path to a checkpoint. Repeat it for the logs of other institutions.",
            show_default="FILE.tlog-proof",
        ),
    ] = None,
    logs_min: Annotated[
        int, option("--min-logs N", "With --policy, require proofs from this many different logs.", min=1)
    ] = 1,
    ca_file: options.TimestampCa = None,
    trusted: Annotated[
        bytes | None,
        option(
            "--trusted-header HASH",
            "Require the proof to start from this header, whose hash you obtained independently.",
            parser=_header_hash,
            show_default="trust only the genesis",
        ),
    ] = None,
) -> Answer:
    """Verify a receipt offline with the genesis file, a witness policy or both, and show what it proves.

    Exit status 1 means that it is invalid.
    """
    if genesis_file is None and trusted is not None:
        raise Refused("cli.bad_value", "--trusted-header needs --genesis")
    genesis = None if genesis_file is None else ceremony.read_genesis(genesis_file)
    if policy_file is not None:
        witness_options = WitnessOptions(
            policy_file, proof_files or [_with_suffix(file, PROOF_SUFFIX)], logs_min, ca_file
        )
        return _verify_under_policy(file, witness_options, genesis, trusted)
    if proof_files or logs_min > 1 or ca_file is not None:
        raise Refused("cli.bad_value", "--proof, --min-logs and --timestamp-ca need --policy")
    if genesis is None:
        raise Refused("cli.bad_value", "give --genesis FILE, --policy FILE or both")
    raw = _read_receipt(file)
    try:
        proved_statement = verify_receipt(raw, genesis, trusted)
    except Refused as refusal:
        if refusal.code.startswith("codec."):
            raise Refused(
                "receipt.invalid", f"{file} is not a receipt, or has been modified ({refusal})"
            ) from None
        raise
    description = _describe_statement(proved_statement)
    json_output = {
        "valid": True,
        "network": genesis.network,
        **_statement_json(proved_statement),
        "words": description,
    }
    lines = [
        f"Proved for {genesis.network}: {_title(proved_statement)}",
        _basis(proved_statement),
        *description,
    ]
    return Answer(json_output, Whole("\n".join(lines)))


class WitnessOptions(NamedTuple):
    """The options of `verify` that apply with a witness policy. Only the first proof's timestamp is checked."""

    policy_file: Path
    proof_files: list[Path]
    logs_min: int
    ca_file: Path | None


def _verify_under_policy(
    file: Path, witness_options: WitnessOptions, genesis: Genesis | None, trusted_header: bytes | None
) -> Answer:
    policy_file, proof_files, logs_min, ca_file = witness_options
    policy, raw = read_policy(policy_file), _read_receipt(file)
    if missing_files := [proof_file for proof_file in proof_files if not exists(proof_file)]:
        raise Refused(
            "cli.unreadable", f"{missing_files[0]} does not exist; `receipt extend --witnessed` writes it"
        )
    verified_proofs = [
        verify_witnessed(raw, read_given(proof_file, PROOF_BYTES_MAX), policy, genesis, trusted_header)
        for proof_file in proof_files
    ]
    earliest_per_log = earliest_by_log(verified_proofs, logs_min)
    deciding_proof, origins = (
        earliest_per_log[logs_min - 1],
        [verified_proof.checkpoint.origin for verified_proof in earliest_per_log],
    )
    proved_statement, cosigned = deciding_proof.proved, deciding_proof.cosigned
    policy_logs = {log.name for log in policy.logs if is_origin_of(log.name, proved_statement.chain_id)}
    witness_json: dict[str, Any] = {
        "origin": deciding_proof.checkpoint.origin,
        "size": deciding_proof.checkpoint.size,
        "witnesses": list(cosigned.witnesses),
        "no_later_than_ms": cosigned.time_ms,
        "logs": origins,
    }
    lines = [
        f"Proved: {_title(proved_statement)}",
        f"It existed no later than {when(cosigned.time_ms)}, according to {', '.join(cosigned.witnesses)}. "
        "They do not confirm any earlier time.",
        f"It is in {len(origins)} of the policy's {plural(len(policy_logs), 'log')}: {', '.join(origins)}",
        "No validator's signature was checked."
        if genesis is None
        else "The validators' signatures also verify.",
    ]
    if ca_file is not None:
        timestamp_token = read_given(
            _with_suffix(file, time_authority.TIMESTAMP_SUFFIX), time_authority.RESPONSE_BYTES_MAX
        )
        ca_certificates = read_given(ca_file, time_authority.CERTIFICATES_BYTES_MAX)
        witness_json["timestamp_ms"] = time_authority.verify_timestamp(
            timestamp_token, verified_proofs[0].checkpoint.body, ca_certificates
        )
        lines.append(
            f"The time-stamp authority signed the checkpoint at {when(witness_json['timestamp_ms'])}."
        )
    description = _describe_statement(proved_statement)
    network = None if genesis is None else genesis.network
    json_output = {
        "valid": True,
        "network": network,
        **_statement_json(proved_statement),
        "witnessed": witness_json,
        "words": description,
    }
    return Answer(json_output, Whole("\n".join([*lines, *description])))


def _read_receipt(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            raw = stream.read(RECEIPT_BYTES_MAX + 1)
    except OSError as error:
        raise Refused("cli.unreadable", f"{file}: {error.strerror}") from None
    if len(raw) > RECEIPT_BYTES_MAX:
        raise Refused("receipt.invalid", f"{file} has more than {RECEIPT_BYTES_MAX} bytes")
    return raw


def _title(proved_statement: Proved) -> str:
    position = f"at height {proved_statement.height}, certified {when(proved_statement.time_ms)}"
    if proved_statement.kind == "state":
        return f"a state entry {position}"
    transaction_hex = (
        proved_statement.transaction_id.hex() if proved_statement.transaction_id is not None else "unknown"
    )
    subject = (
        "the result of transaction" if proved_statement.kind == "verdict" else "inclusion of transaction"
    )
    return f"{subject} {transaction_hex} {position}"


def _basis(proved_statement: Proved) -> str:
    """Describe the trust anchors of a proof (docs/concepts/receipts.md)."""
    if proved_statement.trusted_height is None:
        anchor_text = "It relies only on the genesis file"
    else:
        anchor_text = (
            "It relies on the genesis file and on the trusted header at height "
            f"{proved_statement.trusted_height}"
        )
    change_count = proved_statement.set_changes
    changes_text = f", over {plural(change_count, 'change')} of the validators" if change_count else ""
    return f"{anchor_text}{changes_text}; its newest header is at height {proved_statement.top_height}."


def _describe_statement(proved_statement: Proved) -> list[str]:
    """Describe the proved statement using the contracts.

    The proof is valid even if no installed contract can describe it.
    """
    if proved_statement.key is not None and proved_statement.value is None:
        return ["There is no entry under this key."]
    try:
        if proved_statement.leaf is not None and proved_statement.transaction is not None:
            return describe_receipt(
                proved_statement.leaf,
                list(proved_statement.transaction.operations),
                registry=plugins.registry(),
            )
        if proved_statement.transaction is not None:
            return [
                line
                for operation in proved_statement.transaction.operations
                for line in describe_operation(operation, registry=plugins.registry())
            ]
        if proved_statement.key is not None and proved_statement.value is not None:
            return describe_entry(proved_statement.key, proved_statement.value, registry=plugins.registry())
    except Refused as refusal:
        return [f"This program cannot describe it: {refusal.detail or refusal.entry.cause}"]
    return []


def _statement_json(proved_statement: Proved) -> dict[str, Any]:
    json_output: dict[str, Any] = {
        "kind": proved_statement.kind,
        "chain_id": proved_statement.chain_id.hex(),
        "height": proved_statement.height,
        "certified_height": proved_statement.certified_height,
        "time_ms": proved_statement.time_ms,
        "top_height": proved_statement.top_height,
        "set_changes": proved_statement.set_changes,
        "trusted_height": proved_statement.trusted_height,
    }
    if proved_statement.transaction_id is not None:
        json_output["transaction"] = proved_statement.transaction_id.hex()
    if proved_statement.leaf is not None:
        json_output["code"] = proved_statement.leaf.code
    if proved_statement.key is not None:
        json_output["key"] = proved_statement.key.hex()
        json_output["value"] = proved_statement.value.hex() if proved_statement.value is not None else None
    return json_output
