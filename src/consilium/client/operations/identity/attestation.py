"""Operations that need a co-signature, given on the same computer or on another.

A *draft* is such an operation before it is co-signed. It is a small file without secrets. The co-signer reviews its
description, signs it and returns it, and the sender submits it.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.format_version import refuse_newer
from consilium.client.rpc import Committed
from consilium.client.rpc.values import (
    Hex16,
    Hex32,
    Hex64,
    decode_json,
    encode_json,
)
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts import descriptions, registry
from consilium.contracts.kernel.key_uses import use_of
from consilium.contracts.people.attestation import (
    Attestation,
    attestation_digest,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX

DRAFT_FORMAT: Final = "consilium-draft/1"
DRAFT_BYTES_MAX: Final = 64 * 1024

FIELDS: Final[dict[str, str]] = {
    "consent.grant": "countersignature",
    "emergency.declare": "second",
    "mandate.issue": "countersignature",
    "representation.appoint": "countersignature",
    "sharing.choose": "countersignature",
    "treatment.attest": "witness",
}
"""The body field that holds the co-signature, for each operation that takes one."""


class Signature(msgspec.Struct, frozen=True):
    """An `Attestation` in hexadecimal."""

    identity: Hex16
    key: Hex32
    signature: Hex64


class Draft(msgspec.Struct, frozen=True):
    """A partially signed operation: its body without the co-signature, and the co-signature once it is given."""

    format: str
    chain_id: Hex32
    sender: Hex16
    operation: Annotated[str, msgspec.Meta(max_length=64)]
    body: Annotated[bytes, msgspec.Meta(max_length=OPERATION_BODY_BYTES_MAX)]
    attestation: Signature | None = None


def bare(operation: str, body: codec.Wire) -> codec.Wire:
    """Return an operation body without its co-signature, which is the form that is signed.

    Args:
        operation: The name of an operation that takes a co-signature (a key of FIELDS).
        body: The operation's body.

    Returns:
        A copy of the body whose co-signature is None.
    """
    return msgspec.structs.replace(body, **{FIELDS[operation]: None})


def attest(
    chain_id: bytes, sender: bytes, operation: str, body: codec.Wire, signer: Wallet, who: bytes | None = None
) -> Attestation:
    """Co-sign an operation body.

    Args:
        chain_id: The network's 32-byte id.
        sender: The identity that will submit the operation.
        operation: The name of an operation that takes a co-signature (a key of FIELDS).
        body: The operation's body.
        signer: The co-signer's wallet.
        who: The identity that `signer` signs for. The default is its own.

    Returns:
        The co-signature.
    """
    digest = attestation_digest(
        chain_id=chain_id, sender=sender, operation=operation, body=bare(operation, body)
    )
    key = signer.key_for(use_of(operation))
    return Attestation(who or signer.identity, key.public, key.sign(digest))


def attested(
    session: Session, operation: str, body: codec.Wire, signer: Wallet, who: bytes | None = None
) -> Any:
    """Return the body of the session's operation with `signer`'s co-signature added.

    Args:
        operation: The name of an operation that takes a co-signature (a key of FIELDS).
        body: The operation's body.
        signer: The co-signer's wallet.
        who: The identity that `signer` signs for. The default is its own.

    Returns:
        A copy of the body that is ready to submit.
    """
    attestation = attest(session.chain_id, session.identity, operation, body, signer, who)
    return msgspec.structs.replace(body, **{FIELDS[operation]: attestation})


def drafted(session: Session, operation: str, body: codec.Wire) -> Draft:
    """Create a draft of the session's operation for another party to co-sign.

    Args:
        operation: The name of an operation that takes a co-signature (a key of FIELDS).
        body: The operation's body.

    Returns:
        The unsigned draft, for `sign_draft`.
    """
    raw = codec.encode(bare(operation, body))
    return Draft(DRAFT_FORMAT, Hex32(session.chain_id), Hex16(session.identity), operation, raw)


def sign_draft(draft: Draft, signer: Wallet, who: bytes | None = None) -> Draft:
    """Return the draft with `signer`'s co-signature added.

    Args:
        draft: The draft.
        signer: The co-signer's wallet.
        who: The identity that `signer` signs for. The default is its own.

    Returns:
        A signed copy, for `submit_draft`.

    Raises:
        Refused: `attestation.wrong_draft`, `codec.*`.
    """
    attestation = attest(
        bytes(draft.chain_id), bytes(draft.sender), draft.operation, _body(draft), signer, who
    )
    signature = Signature(Hex16(attestation.identity), Hex32(attestation.key), Hex64(attestation.signature))
    return msgspec.structs.replace(draft, attestation=signature)


async def submit_draft(session: Session, draft: Draft) -> Committed:
    """Submit a co-signed draft as its sender.

    Args:
        draft: The result of `sign_draft`.

    Returns:
        The committed transaction.

    Raises:
        Refused: `attestation.missing`, `attestation.wrong_draft`, and the operation's own errors.
    """
    if (bytes(draft.chain_id), bytes(draft.sender)) != (session.chain_id, session.identity):
        raise Refused(
            "attestation.wrong_draft", "the draft was made by another sender, or for another network"
        )
    if draft.attestation is None:
        raise Refused("attestation.missing", draft.operation)
    signature = draft.attestation
    attestation = Attestation(bytes(signature.identity), bytes(signature.key), bytes(signature.signature))
    body = msgspec.structs.replace(_body(draft), **{FIELDS[draft.operation]: attestation})
    return await session.act(draft.operation, body)


def describe_draft(draft: Draft) -> list[str]:
    """Describe a draft's effect in readable lines.

    Args:
        draft: The draft.

    Returns:
        The lines to show to the co-signer.

    Raises:
        Refused: `attestation.wrong_draft` or `codec.*`.
    """
    return descriptions.describe_operation(registry.operation(draft.operation, _body(draft)))


def draft_to_json(draft: Draft) -> bytes:
    """Encode a draft as a JSON file.

    Args:
        draft: The draft.

    Returns:
        The file's content.
    """
    return msgspec.json.format(encode_json(draft), indent=2) + b"\n"


def draft_from_json(raw: bytes) -> Draft:
    """Parse a draft from JSON.

    Args:
        raw: The content of a file from `draft_to_json`.

    Returns:
        The draft. Its co-signature is not verified.

    Raises:
        Refused: `attestation.wrong_draft` or `codec.newer_version`.
    """
    refuse_newer(raw, "the draft", DRAFT_FORMAT)
    try:
        draft = decode_json(raw, Draft)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("attestation.wrong_draft", str(error)) from None
    if draft.format != DRAFT_FORMAT:
        raise Refused("attestation.wrong_draft", f"the draft's format is not {DRAFT_FORMAT!r}")
    _body(draft)
    return draft


def _body(draft: Draft) -> codec.Wire:
    if draft.operation not in FIELDS:
        raise Refused("attestation.wrong_draft", f"{draft.operation[:64]!r} takes no second signature")
    body_type = registry.default_registry().operations[draft.operation].body
    body: codec.Wire = codec.decode(draft.body, body_type, OPERATION_BODY_BYTES_MAX)
    return bare(draft.operation, body)
