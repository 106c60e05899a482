"""Nullifiers (marks) for claim lines: values that depend on provider, patient, service and date, and detect
duplicates.

The line's content is hashed to a group point `P`. The nullifier is a hash of `a · P`, where `a` is the secret
behind the provider's public point on the ledger, and a proof shows that `a` was used. A provider therefore cannot
make a second nullifier for another payer. Whoever learns `a`, by theft or with a quantum computer, can find the
service by trying candidates, so version 3 of the contract has no nullifiers.

A document can give several codes for one service. Each code has its own nullifier and one match is enough, so
adding or removing a code does not hide a duplicate. Modifiers are included unchanged because they distinguish
services.

Otherwise identical lines in one claim are distinguished by their ordinal among themselves.

This module has the inputs of contract version 1, and `service_marks` has those of version 2.

Source: this is a verifiable random function as described in RFC 9381, with the project's own hash-to-group.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from datetime import date
from typing import Final

from consilium.applications.claims.contract import MARKS_MAX
from consilium.applications.claims.errors import TOO_MANY_LINES
from consilium.applications.claims.model.documents import ClaimDocument, Line
from consilium.client import Wallet, group
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused, Tag, codec

_LINE: Final = Tag("consilium/claims/line/1")
_PROOF: Final = Tag("consilium/claims/line-proof/1")
_MARK: Final = Tag("consilium/claims/mark/1")


class Proof(codec.Wire, frozen=True):
    """The point `a · P` and the proof that it was computed with the provider's secret."""

    power: codec.Bytes32
    proof: codec.Bytes64


def marked(wallet: Wallet, chain_id: bytes, patient_id: bytes, bill: ClaimDocument) -> tuple[Proof, ...]:
    """Compute the nullifier proofs for a claim's lines, as its provider under contract version 1.

    `patient_id` is the patient's 16-byte id. Raises Refused `claims.too_many_lines`.
    """
    inputs = _nullifier_inputs(chain_id, patient_id, bill)
    if len(inputs) > MARKS_MAX:
        raise TOO_MANY_LINES(f"the claim's services have {len(inputs)} codes; the limit is {MARKS_MAX}")
    return prove(wallet, inputs)


def prove(wallet: Wallet, inputs: Sequence[bytes]) -> tuple[Proof, ...]:
    """Compute the nullifier proof for each input, as the provider."""
    proofs = []
    for line_input in inputs:
        point = group.hash_to_point(_LINE, line_input)
        power = group.multiply(wallet.point_secret, point)
        binding = _PROOF.digest(line_input)
        proofs.append(
            Proof(power, group.prove_equality(wallet.point_secret, wallet.point, point, power, binding))
        )
    return tuple(proofs)


def mark_of(proof: Proof) -> bytes:
    """Return the 16-byte nullifier that is stored on the ledger."""
    return _MARK.digest(proof.power)[:ID_BYTES]


def verify_proofs(
    proofs: Sequence[Proof], provider_point: bytes, chain_id: bytes, patient_id: bytes, bill: ClaimDocument
) -> bool:
    """Verify that the provider with this public point made these proofs for the claim's lines, under version 1."""
    return verify_inputs(proofs, provider_point, _nullifier_inputs(chain_id, patient_id, bill))


def verify_inputs(proofs: Sequence[Proof], provider_point: bytes, inputs: Sequence[bytes]) -> bool:
    """Verify that the provider with this public point made these proofs for these inputs."""
    if len(inputs) != len(proofs):
        return False
    try:
        return all(
            group.verify_equality(
                provider_point,
                group.hash_to_point(_LINE, line_input),
                proof.power,
                _PROOF.digest(line_input),
                proof.proof,
            )
            for line_input, proof in zip(inputs, proofs, strict=True)
        )
    except Refused:
        return False


def _nullifier_inputs(chain_id: bytes, patient_id: bytes, bill: ClaimDocument) -> list[bytes]:
    """Encode the nullifier input for each service code of each line."""
    earlier_counts: Counter[tuple[object, ...]] = Counter()
    inputs = []
    for line in bill.lines:
        for code in sorted({*line.service}) or [""]:
            service_key = (code, tuple(sorted({*line.modifiers})), _day(line, bill.written))
            inputs.append(codec.encode((chain_id, patient_id, *service_key, earlier_counts[service_key])))
            earlier_counts[service_key] += 1
    return inputs


def _day(line: Line, claim_date: date | None) -> str:
    day = line.first_day or claim_date
    return "" if day is None else day.isoformat()
