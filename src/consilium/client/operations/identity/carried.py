"""Relayed operations (meta-transactions), which a user without an identity signs and a member submits.

The holder of the one-time key of a slip, visit or voucher signs for that object only (`contracts.people.carried`),
without a node. The result is a file small enough for a QR code:

    act = carried.sign(key, genesis.chain_id, "slips.claim", Claim(slip, carried.UNSIGNED), not_after_ms=end)
    carried.write(act)  # on the holder's phone or on paper
    act = carried.read(raw, "slips.claim", Claim)  # at the pharmacy
    await carried.hand_in(session, act)

The relayer signs the transaction, so the operation runs with the relayer's authority. `read` therefore accepts only
the operation that the caller names. Otherwise a stranger's file could make a hospital vote or consent.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any, Final

import msgspec
from nacl.utils import random

from consilium.client.format_version import refuse_newer
from consilium.client.rpc import Committed
from consilium.client.rpc.values import Hex32, decode_json, encode_json
from consilium.client.session import Session
from consilium.contracts.people.carried import CarriedAct, act_digest
from consilium.ledger import codec
from consilium.ledger.crypto import SEED_BYTES, SigningKey, verify
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, OPERATION_NAME_CHARS_MAX

FORMAT: Final = "consilium-carried/1"
FILE_BYTES_MAX: Final = 24 * 1024
"""The file size limit: the largest body in base64, plus the other fields."""
UNSIGNED: Final = CarriedAct(None, 0, bytes(64))
"""The placeholder for a body's `act` field before it is signed."""


@dataclass(frozen=True, slots=True)
class Carried[Body: codec.Wire]:
    """A relayed operation for one network, whose body includes the signature of the one-time `key`."""

    chain_id: bytes
    operation: str
    key: bytes
    body: Body

    @property
    def act(self) -> CarriedAct:
        """The signed authorisation, which says who may relay the operation and until when."""
        return _authorisation_of(self.body)


class File(msgspec.Struct, frozen=True):
    """The JSON form of a relayed operation. `body` is the encoded operation body, including its signature."""

    format: str
    chain_id: Hex32
    operation: Annotated[str, msgspec.Meta(max_length=OPERATION_NAME_CHARS_MAX)]
    key: Hex32
    body: Annotated[bytes, msgspec.Meta(max_length=OPERATION_BODY_BYTES_MAX)]


def new_key() -> SigningKey:
    """Generate a one-time key for a state object. Any holder of its 32-byte `seed` can sign for that object.

    Returns:
        A random signing key.
    """
    return SigningKey(random(SEED_BYTES))


def sign[W: codec.Wire](
    key: SigningKey,
    chain_id: bytes,
    operation: str,
    body: W,
    *,
    not_after_ms: int,
    carrier: bytes | None = None,
) -> Carried[W]:
    """Sign an operation with a one-time key, for a member to relay.

    Args:
        key: The state object's one-time key.
        chain_id: The network's id.
        operation: The operation's name.
        body: The operation's body, which must have an `act` field.
        not_after_ms: When the signature expires.
        carrier: The only member that may relay it, or None for any. Name one if the relayer benefits, because
            others can see the operation in transit.

    Returns:
        The signed operation.
    """
    _authorisation_of(body)
    digest = _digest(chain_id, operation, key.public, carrier, not_after_ms, body)
    authorisation = CarriedAct(carrier, not_after_ms, key.sign(digest))
    return Carried(chain_id, operation, key.public, msgspec.structs.replace(body, act=authorisation))


def write(carried: Carried[Any]) -> bytes:
    """Encode a relayed operation as one line of JSON.

    Args:
        carried: The signed relayed operation.

    Returns:
        The file's content, for `read`.
    """
    raw = codec.encode(carried.body)
    return encode_json(File(FORMAT, Hex32(carried.chain_id), carried.operation, Hex32(carried.key), raw))


def read[W: codec.Wire](raw: bytes, operation: str, kind: type[W]) -> Carried[W]:
    """Parse a relayed operation of the expected name and verify its signature. The ledger checks that the key belongs
    to the object.

    Args:
        raw: The content of a file from `write`.
        operation: The expected operation name.
        kind: The type of the operation's body.

    Returns:
        The relayed operation.

    Raises:
        Refused: `carried.wrong_file`, `carried.bad_signature`, `codec.newer_version`, or `codec.*` for the body.
    """
    if len(raw) > FILE_BYTES_MAX:
        raise Refused("carried.wrong_file", f"the file has {len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    refuse_newer(raw, "the file", FORMAT)
    try:
        file = decode_json(raw, File)
        if (file.format, file.operation) != (FORMAT, operation):
            raise Refused(
                "carried.wrong_file", f"the file is not a {operation} operation in the format {FORMAT}"
            )
        body = codec.decode(file.body, kind, OPERATION_BODY_BYTES_MAX)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("carried.wrong_file", str(error)) from None
    carried = Carried(bytes(file.chain_id), operation, bytes(file.key), body)
    require_signed(carried)
    return carried


def require_signed(carried: Carried[Any]) -> None:
    """Verify a relayed operation's signature.

    Args:
        carried: The signed relayed operation.

    Raises:
        Refused: `carried.bad_signature`.
    """
    authorisation = carried.act
    digest = _digest(
        carried.chain_id,
        carried.operation,
        carried.key,
        authorisation.carrier,
        authorisation.not_after,
        carried.body,
    )
    if not verify(carried.key, digest, authorisation.signature):
        raise Refused("carried.bad_signature", carried.operation)


async def hand_in(session: Session, carried: Carried[Any]) -> Committed:
    """Submit a relayed operation as the session's identity, which is charged for it.

    Args:
        carried: The signed relayed operation.

    Returns:
        The committed transaction.

    Raises:
        Refused: `genesis.wrong_network`, `carried.other_carrier`, and the operation's own errors.
    """
    if carried.chain_id != session.chain_id:
        raise Refused(
            "genesis.wrong_network", f"the operation was signed for network {carried.chain_id.hex()}"
        )
    if carried.act.carrier not in (None, session.identity):
        raise Refused("carried.other_carrier", session.identity.hex())
    return await session.act(carried.operation, carried.body)


def _digest(
    chain_id: bytes,
    operation_name: str,
    one_time_key: bytes,
    relayer_id: bytes | None,
    not_after_ms: int,
    body: codec.Wire,
) -> Any:
    return act_digest(
        chain_id=chain_id,
        operation=operation_name,
        key=one_time_key,
        carrier=relayer_id,
        not_after=not_after_ms,
        body=msgspec.structs.replace(body, act=None),
    )


def _authorisation_of(body: codec.Wire) -> CarriedAct:
    authorisation = getattr(body, "act", None)
    if not isinstance(authorisation, CarriedAct):
        raise TypeError(f"a {type(body).__name__} has no `act` field for the signed authorisation")
    return authorisation
