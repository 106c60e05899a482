"""Verify a receipt under a witness policy, without any validator's key. Browsers use `web/witnessing/verify.ts`.

A failure names the part that is wrong. The *header* must be in a checkpoint that the policy accepts, the *path* must
connect the two, and the *data* must match the header.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Final

from consilium.client.witnessing.checkpoints import Checkpoint, WitnessProof, is_origin_of
from consilium.client.witnessing.policy import Cosigned, WitnessPolicy
from consilium.ledger import codec
from consilium.ledger.block import BLOCK_VERSION, Header
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.merkle import leaf_hash, verify_inclusion
from consilium.ledger.receipt import (
    InvalidPart,
    Proved,
    check_statement,
    require_merkle_proof,
    verify_receipt,
)
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX, Receipt, decode_receipt

_CODES: Final = {"data": "receipt.bad_data", "path": "receipt.bad_path", "header": "receipt.bad_header"}


@dataclass(frozen=True, slots=True)
class Witnessed:
    """What a verified receipt proves, and the witnessed checkpoint that contains the receipt's block header. The proven
    data existed by `cosigned.time_ms`.
    """

    proved: Proved
    checkpoint: Checkpoint
    cosigned: Cosigned


def verify_witnessed(
    raw: bytes,
    proof: bytes,
    policy: WitnessPolicy,
    genesis: Genesis | None = None,
    trusted: bytes | None = None,
) -> Witnessed:
    """Verify a receipt and its `.tlog-proof` file offline.

    With `genesis`, the validators' signatures must also verify, as in `verify_receipt`. A forger then needs both a
    log's key and a quorum of the validators' keys.

    Raises:
        Refused: `receipt.bad_data`, `receipt.bad_path`, `receipt.bad_header`, `receipt.wrong_chain`,
            `receipt.wrong_version`, `receipt.untrusted`, or `witness.bad_policy` if the policy lists no log.
    """
    if not policy.logs:
        raise Refused("witness.bad_policy", "the policy has no log line")
    receipt, checksum_problem = _decode(raw)
    with _blaming("path"):
        parsed_proof = WitnessProof.parse(proof)
    if not any(is_origin_of(log.name, receipt.header.chain_id) for log in policy.logs):
        raise Refused("receipt.wrong_chain", "the policy lists no log of the receipt's chain")
    _require_chain(receipt.header, parsed_proof)
    require_merkle_proof(receipt)
    with _blaming("header"):
        cosigned = policy.verify(parsed_proof.checkpoint)
    check_inclusion(receipt.header, parsed_proof)
    with _blaming("data"):
        proven_fact = replace(check_statement(receipt), top_height=receipt.header.height)
    if checksum_problem:
        raise _part_error("data", checksum_problem)
    if genesis is not None:
        with _blaming("header"):
            proven_fact = verify_receipt(raw, genesis, trusted)
    return Witnessed(proven_fact, parsed_proof.checkpoint, cosigned)


def earliest_by_log(results: Iterable[Witnessed], logs_min: int = 1) -> list[Witnessed]:
    """Return each log's earliest result for one receipt, in order of time.

    A witness checks each log alone, so the holder of one log's key can have an invented header cosigned. Requiring
    several logs prevents that.

    Raises:
        Refused: `receipt.bad_header` if fewer than `logs_min` different logs contain the header.
    """
    earliest_by_origin: dict[str, Witnessed] = {}
    for witnessed in sorted(results, key=lambda witnessed: witnessed.cosigned.time_ms):
        earliest_by_origin.setdefault(witnessed.checkpoint.origin, witnessed)
    if len(earliest_by_origin) < logs_min:
        raise _part_error(
            "header", f"the proofs show it in only {len(earliest_by_origin)} of {logs_min} required logs"
        )
    return list(earliest_by_origin.values())


def check_inclusion(header: Header, proof: WitnessProof) -> None:
    """Check that the proof's checkpoint contains the header at its own height. No signature is checked.

    Raises Refused `receipt.bad_header`, `receipt.bad_path` or `receipt.wrong_chain`.
    """
    _require_chain(header, proof)
    checkpoint = proof.checkpoint

    def contains(header_hash: bytes) -> bool:
        return verify_inclusion(
            leaf_hash(header_hash), proof.index, checkpoint.size, proof.path, checkpoint.root
        )

    if header.version != BLOCK_VERSION:
        raise _part_error("header", f"it has the unknown version {header.version}")
    if header.height >= checkpoint.size:
        raise _part_error("header", f"the checkpoint is stale: it ends before height {header.height}")
    if proof.index != header.height:
        raise _part_error(
            "path", f"it starts at height {proof.index}, but the header is at height {header.height}"
        )
    if contains(header.hash):
        return
    if contains(proof.extra):
        raise _part_error("header", f"the checkpoint contains another header at height {header.height}")
    raise _part_error("path", "it does not lead from the header to the checkpoint's root")


def _require_chain(header: Header, proof: WitnessProof) -> None:
    if not is_origin_of(proof.checkpoint.origin, header.chain_id):
        raise Refused("receipt.wrong_chain", "the checkpoint and the receipt belong to different chains")


def _decode(raw: bytes) -> tuple[Receipt, str]:
    """Decode a receipt even if its checksum is wrong, so that the other checks can locate the damage."""
    with _blaming("data"):
        try:
            return decode_receipt(raw), ""
        except Refused as error:
            if error.code != "receipt.invalid":
                raise
            return codec.decode(raw, Receipt, RECEIPT_BYTES_MAX), error.detail


@contextmanager
def _blaming(part: str) -> Iterator[None]:
    """Attribute an error in the `with` block to this part of the receipt, unless the error is already more specific."""
    try:
        yield
    except InvalidPart as error:
        raise _part_error(error.part, error.reason) from None
    except Refused as error:
        if error.code in {"receipt.wrong_chain", "receipt.wrong_version", "receipt.untrusted"}:
            raise
        raise _part_error(part, error.words) from None


def _part_error(part: str, reason: str) -> Refused:
    return Refused(_CODES[part], f"the {part} is wrong: {reason}")
