"""Verify a certificate offline with only the genesis document: no node, network or clock is needed.

    checked = check(read(raw), genesis)
    checked.texts["complete"], checked.called, checked.certified_ms

The embedded receipt proves that an authorised institution certified a Merkle root, and proves its name. The
disclosed fields are verified against that root. A later correction or withdrawal shows only in a newer state
receipt, which `client.refresh` gets from a node.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from consilium.applications.vaccination import contract
from consilium.applications.vaccination.errors import NOT_PROVED, OTHER_NETWORK
from consilium.applications.vaccination.model import certificate, fields
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.ledger.api import (
    OK,
    OPERATION_BODY_BYTES_MAX,
    RESULT_BYTES_MAX,
    Genesis,
    Proved,
    Refused,
    codec,
    verify_receipt,
)

BODIES: Final[dict[str, type[contract.Certify] | type[contract.Correct]]] = {
    "vaccination.certify": contract.Certify,
    "vaccination.correct": contract.Correct,
}


@dataclass(frozen=True, slots=True)
class VerifiedCertificate:
    """A verified certificate. `texts` holds its disclosed fields, and `called` is the name of its institution.

    The institution certified it at the block time `certified_ms`, and it was still valid at `stood_ms`.
    """

    texts: dict[str, str]
    institution: bytes
    called: str
    key: bytes
    root: bytes
    certified_ms: int
    stood_ms: int


def check(shown: Certificate, genesis: Genesis, trusted: bytes | None = None) -> VerifiedCertificate:
    """Verify a certificate against the genesis document. `trusted` is the trusted hash that `verify_receipt` takes.

    Raises:
        Refused: `vaccination.not_proved`, `vaccination.other_network` or `receipt.untrusted`;
            `vaccination.withdrawn` or `vaccination.corrected` if its later state receipt says so.
    """
    verified_receipt = _verify_receipt(shown.proof, genesis, trusted)
    root = fields.root_of(shown.shown, shown.hidden)
    if root is None:
        raise NOT_PROVED("fields are missing or duplicated")
    certification = _find_certification(verified_receipt, root)
    if shown.secret is not None and certificate.signing_key(shown).public != certification.key:
        raise NOT_PROVED("the secret belongs to another certificate")
    stood_ms = (
        verified_receipt.time_ms
        if shown.stood is None
        else _verify_still_valid(shown.stood, certification, genesis, trusted)
    )
    return VerifiedCertificate(
        shown.texts,
        certification.institution,
        certification.institution_name,
        certification.key,
        root,
        verified_receipt.time_ms,
        max(stood_ms, verified_receipt.time_ms),
    )


@dataclass(frozen=True, slots=True)
class _Certification:
    """A certification found in a successful transaction."""

    institution: bytes
    institution_name: str
    key: bytes
    root: bytes


def _verify_receipt(receipt: bytes, genesis: Genesis, trusted_hash: bytes | None) -> Proved:
    try:
        return verify_receipt(receipt, genesis, trusted_hash)
    except Refused as refusal:
        if refusal.code == "receipt.wrong_chain":
            raise OTHER_NETWORK(f"the genesis file is for the network {genesis.network}") from None
        if refusal.code in ("receipt.untrusted", "receipt.wrong_version"):
            raise
        raise NOT_PROVED(refusal.words) from None


def _find_certification(verified_receipt: Proved, root: bytes) -> _Certification:
    """Find the certification of this root in a proved transaction."""
    if (
        verified_receipt.transaction is None
        or verified_receipt.leaf is None
        or verified_receipt.leaf.code != OK
    ):
        raise NOT_PROVED("its receipt is not for a successful transaction")
    operation_results = zip(
        verified_receipt.transaction.operations, verified_receipt.leaf.results, strict=True
    )
    for operation, raw_result in operation_results:
        body_type = BODIES.get(operation.name)
        if body_type is None:
            continue
        body = codec.decode(operation.body, body_type, OPERATION_BODY_BYTES_MAX)
        if body.root == root:
            institution_name = codec.decode(raw_result, contract.Certified, RESULT_BYTES_MAX).called
            return _Certification(verified_receipt.transaction.sender, institution_name, body.key, root)
    raise NOT_PROVED("its contents differ from what was certified")


def _verify_still_valid(
    receipt: bytes, certification: _Certification, genesis: Genesis, trusted_hash: bytes | None
) -> int:
    """Verify a later state receipt and return the block time at which the certificate was still valid."""
    verified_receipt = _verify_receipt(receipt, genesis, trusted_hash)
    if verified_receipt.key != contract.CERTIFICATES.key(certification.institution, certification.key):
        raise NOT_PROVED("its state receipt is not for this certificate")
    if verified_receipt.value is None:
        raise NOT_PROVED(f"its state receipt is from {verified_receipt.time_ms} ms, before it was certified")
    require_current_certificate(contract.CERTIFICATES.decode(verified_receipt.value), certification.root)
    return verified_receipt.time_ms


def proves_certification(receipt: bytes, genesis: Genesis, institution: bytes, root: bytes) -> bool:
    """Return whether a receipt proves that this institution certified this root."""
    try:
        return _find_certification(_verify_receipt(receipt, genesis, None), root).institution == institution
    except Refused:
        return False


def require_current_certificate(ledger_certificate: contract.Certificate, root: bytes) -> None:
    """Raise `vaccination.withdrawn` or `vaccination.corrected` unless this exact certificate is current."""
    if ledger_certificate.state == "withdrawn":
        raise contract.WITHDRAWN()
    if ledger_certificate.state == "corrected" or ledger_certificate.root != root:
        raise contract.CORRECTED()
