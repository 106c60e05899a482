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
    """A verified certificate: its disclosed `texts`, its `key`, and its institution with the vouched name `called`.

    It was certified at `certified_ms` and was still valid at `stood_ms` (block times).
    """

    texts: dict[str, str]
    institution: bytes
    called: str
    key: bytes
    root: bytes
    certified_ms: int
    stood_ms: int


def check(shown: Certificate, genesis: Genesis, trusted: bytes | None = None) -> VerifiedCertificate:
    """Verify a certificate against the genesis document. `trusted` is as for `verify_receipt`.

    Raises:
        Refused: `vaccination.not_proved`, `vaccination.other_network` or `receipt.untrusted`;
            `vaccination.withdrawn` or `vaccination.corrected` if its later state receipt says so.
    """
    proved = _verified(shown.proof, genesis, trusted)
    root = fields.root_of(shown.shown, shown.hidden)
    if root is None:
        raise NOT_PROVED("fields are missing or duplicated")
    found = _certified(proved, root)
    if shown.secret is not None and certificate.signing_key(shown).public != found.key:
        raise NOT_PROVED("the secret belongs to another certificate")
    stood_ms = proved.time_ms if shown.stood is None else _stood(shown.stood, found, genesis, trusted)
    return VerifiedCertificate(
        shown.texts,
        found.institution,
        found.called,
        found.key,
        root,
        proved.time_ms,
        max(stood_ms, proved.time_ms),
    )


@dataclass(frozen=True, slots=True)
class _Found:
    """A certification found in a successful transaction."""

    institution: bytes
    called: str
    key: bytes
    root: bytes


def _verified(receipt: bytes, genesis: Genesis, trusted: bytes | None) -> Proved:
    try:
        return verify_receipt(receipt, genesis, trusted)
    except Refused as refusal:
        if refusal.code == "receipt.wrong_chain":
            raise OTHER_NETWORK(f"the genesis file is that of {genesis.network}") from None
        if refusal.code in ("receipt.untrusted", "receipt.wrong_version"):
            raise
        raise NOT_PROVED(refusal.words) from None


def _certified(proved: Proved, root: bytes) -> _Found:
    """Find the certification of this root in a proved transaction."""
    if proved.transaction is None or proved.leaf is None or proved.leaf.code != OK:
        raise NOT_PROVED("its receipt is not for a successful transaction")
    pairs = zip(proved.transaction.operations, proved.leaf.results, strict=True)
    for operation, result in pairs:
        kind = BODIES.get(operation.name)
        if kind is None:
            continue
        body = codec.decode(operation.body, kind, OPERATION_BODY_BYTES_MAX)
        if body.root == root:
            called = codec.decode(result, contract.Certified, RESULT_BYTES_MAX).called
            return _Found(proved.transaction.sender, called, body.key, root)
    raise NOT_PROVED("its contents differ from what was certified")


def _stood(receipt: bytes, found: _Found, genesis: Genesis, trusted: bytes | None) -> int:
    """Verify a later state receipt and return the block time at which the certificate was still valid."""
    proved = _verified(receipt, genesis, trusted)
    if proved.key != contract.CERTIFICATES.key(found.institution, found.key):
        raise NOT_PROVED("the receipt of its state is about something else")
    if proved.value is None:
        raise NOT_PROVED(f"its state receipt is from {proved.time_ms} ms, before it was certified")
    require_current_certificate(contract.CERTIFICATES.decode(proved.value), found.root)
    return proved.time_ms


def proves_certification(receipt: bytes, genesis: Genesis, institution: bytes, root: bytes) -> bool:
    """Return whether a receipt proves that this institution certified this root."""
    try:
        return _certified(_verified(receipt, genesis, None), root).institution == institution
    except Refused:
        return False


def require_current_certificate(known: contract.Certificate, root: bytes) -> None:
    """Raise `vaccination.withdrawn` or `vaccination.corrected` unless this exact certificate is current."""
    if known.state == "withdrawn":
        raise contract.WITHDRAWN()
    if known.state == "corrected" or known.root != root:
        raise contract.CORRECTED()
