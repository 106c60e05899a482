"""What a certificate proves, with the genesis document alone: no node, no network, no clock.

    checked = check(read(raw), genesis)
    checked.texts["complete"], checked.called, checked.certified_ms

The receipt in it says that the network let an institution certify a root, and what its issuer calls the institution;
the fields that are shown hang under that root. What became of the certificate since then, only a later state says:
`client.refresh` asks a node for one, with its own receipt.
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
class Checked:
    """What is proved. `texts` are the fields that are shown. The institution is `called` so by its issuer. It certified
    this at `certified_ms`, and stood by it at `stood_ms` (block time); `key` is the certificate's own."""

    texts: dict[str, str]
    institution: bytes
    called: str
    key: bytes
    root: bytes
    certified_ms: int
    stood_ms: int


def check(shown: Certificate, genesis: Genesis, trusted: bytes | None = None) -> Checked:
    """See the module; `trusted` is as for `verify_receipt`.

    Raises Refused `vaccination.not_proved`, `vaccination.other_network`, `vaccination.withdrawn` and
    `vaccination.corrected` where it has a later state that says so, `receipt.untrusted`.
    """
    proved = _verified(shown.proof, genesis, trusted)
    root = fields.root_of(shown.shown, shown.hidden)
    if root is None:
        raise NOT_PROVED("fields are missing, or stand twice")
    found = _certified(proved, root)
    if shown.secret is not None and certificate.signing_key(shown).public != found.key:
        raise NOT_PROVED("the secret is another certificate's")
    stood_ms = proved.time_ms if shown.stood is None else _stood(shown.stood, found, genesis, trusted)
    return Checked(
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
    """A certification in a transaction that took effect."""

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
    """The certification of this root."""
    if proved.transaction is None or proved.leaf is None or proved.leaf.code != OK:
        raise NOT_PROVED("its receipt is of something else")
    pairs = zip(proved.transaction.operations, proved.leaf.results, strict=True)
    for operation, result in pairs:
        kind = BODIES.get(operation.name)
        if kind is None:
            continue
        body = codec.decode(operation.body, kind, OPERATION_BODY_BYTES_MAX)
        if body.root == root:
            called = codec.decode(result, contract.Certified, RESULT_BYTES_MAX).called
            return _Found(proved.transaction.sender, called, body.key, root)
    raise NOT_PROVED("what it says is not what was certified")


def _stood(receipt: bytes, found: _Found, genesis: Genesis, trusted: bytes | None) -> int:
    """When the institution stood by it, by the receipt of a later state."""
    proved = _verified(receipt, genesis, trusted)
    if proved.key != contract.CERTIFICATES.key(found.institution, found.key):
        raise NOT_PROVED("the receipt of its state is about something else")
    if proved.value is None:
        raise NOT_PROVED(f"it did not stand yet at {proved.time_ms} ms, of which the receipt of its state is")
    require_standing(contract.CERTIFICATES.decode(proved.value), found.root)
    return proved.time_ms


def is_of(receipt: bytes, genesis: Genesis, institution: bytes, root: bytes) -> bool:
    """Whether a receipt proves that this institution certified this root."""
    try:
        return _certified(_verified(receipt, genesis, None), root).institution == institution
    except Refused:
        return False


def require_standing(known: contract.Certificate, root: bytes) -> None:
    """That the institution stands by this very certificate. Raises Refused `vaccination.withdrawn`,
    `vaccination.corrected`."""
    if known.state == "withdrawn":
        raise contract.WITHDRAWN()
    if known.state == "corrected" or known.root != root:
        raise contract.CORRECTED()
