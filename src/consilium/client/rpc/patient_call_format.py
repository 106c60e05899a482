"""The formats of `patients.call`, which the node and the client share."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.client.rpc.disclosure_log import Name
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag

ARGUMENTS_BYTES_MAX: Final = 16 * 1024
DATA_BYTES_MAX: Final = 256 * 1024
SEALED_BYTES_MAX: Final = ARGUMENTS_BYTES_MAX + DATA_BYTES_MAX + 512

_CALL: Final = Tag("consilium/patient-call/1")


class Call(codec.Wire, frozen=True):
    """A call about `patient`, which `signer` signs with `key`. The response is encrypted for `reply_to`."""

    application: Name
    name: Name
    patient: codec.Bytes16
    signer: codec.Bytes16
    key: codec.Bytes32
    asked_ms: codec.Uint
    reply_to: codec.Bytes32
    arguments: Annotated[str, msgspec.Meta(max_length=ARGUMENTS_BYTES_MAX)]
    data: Annotated[bytes, msgspec.Meta(max_length=DATA_BYTES_MAX)]


class SignedCall(codec.Wire, frozen=True):
    """The plaintext of the parameter `sealed`."""

    call: Call
    signature: codec.Bytes64


class CallValue(msgspec.Struct, frozen=True):
    """The result of `patients.call`: the handler's result, encrypted for the caller."""

    sealed: bytes


def call_digest(chain_id: bytes, institution: bytes, call: Call) -> Digest:
    """Return the digest that the caller signs. It names the institution, so no other one accepts the call."""
    return _CALL.digest(codec.encode((chain_id, institution, call)))
