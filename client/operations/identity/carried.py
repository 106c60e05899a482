"""Acts of who is not enrolled: signed with a thing's own key, written down, handed in by a member.

Whoever holds the secret of a slip, a visit or a voucher signs for this one thing (`contracts.people.carried`), with no
node and no identity. What they signed is a small file, short enough for a QR code, and a member hands it in:

    act = carried.sign(key, genesis.chain_id, "slips.claim", Claim(slip, carried.UNSIGNED), not_after_ms=end)
    carried.write(act)                                                  # the holder's phone, or paper
    act = carried.read(raw, "slips.claim", Claim)                       # the pharmacy
    await carried.hand_in(session, act)

Whoever hands it in signs the transaction, and does with it whatever the operation says. So a file is read for one
operation that the reader names, never for the one that the file names: else a stranger's file could let a hospital vote
or consent.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any, Final, Generic, TypeVar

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
"""The longest body in base64, and what is around it."""
UNSIGNED: Final = CarriedAct(None, 0, bytes(64))
"""Stands in a body until somebody has signed."""

_W = TypeVar("_W", bound=codec.Wire)


@dataclass(frozen=True, slots=True)
class Carried(Generic[_W]):
    """An operation on a network, whose body has the act that `key` signed."""

    chain_id: bytes
    operation: str
    key: bytes
    body: _W

    @property
    def act(self) -> CarriedAct:
        """Who may hand it in, and until when."""
        return _act(self.body)


class File(msgspec.Struct, frozen=True):
    """Its written form; `body` is the operation's, with the act in it."""

    format: str
    chain_id: Hex32
    operation: Annotated[str, msgspec.Meta(max_length=OPERATION_NAME_CHARS_MAX)]
    key: Hex32
    body: Annotated[bytes, msgspec.Meta(max_length=OPERATION_BODY_BYTES_MAX)]


def new_key() -> SigningKey:
    """A key for one thing. Its `seed` (32 bytes) is the secret: whoever has it speaks for the thing."""
    return SigningKey(random(SEED_BYTES))


def sign(
    key: SigningKey,
    chain_id: bytes,
    operation: str,
    body: _W,
    *,
    not_after_ms: int,
    carrier: bytes | None = None,
) -> Carried[_W]:
    """Sign a body that has an `act`, for one member or (None) for any. Name the carrier where it gains by the act:
    others see it on its way."""
    _act(body)
    digest = _digest(chain_id, operation, key.public, carrier, not_after_ms, body)
    act = CarriedAct(carrier, not_after_ms, key.sign(digest))
    return Carried(chain_id, operation, key.public, msgspec.structs.replace(body, act=act))


def write(carried: Carried[Any]) -> bytes:
    """The file: JSON on one line."""
    raw = codec.encode(carried.body)
    return encode_json(File(FORMAT, Hex32(carried.chain_id), carried.operation, Hex32(carried.key), raw))


def read(raw: bytes, operation: str, kind: type[_W]) -> Carried[_W]:
    """An act for this operation, whose signature is good. That the key is the thing's own the ledger checks.

    Raises Refused `carried.wrong_file`, `carried.bad_signature`, `codec.newer_version`, `codec.*` (the body).
    """
    if len(raw) > FILE_BYTES_MAX:
        raise Refused("carried.wrong_file", f"it has {len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    refuse_newer(raw, "the file", FORMAT)
    try:
        file = decode_json(raw, File)
        if (file.format, file.operation) != (FORMAT, operation):
            raise Refused("carried.wrong_file", f"it is no {operation} in the format {FORMAT}")
        body = codec.decode(file.body, kind, OPERATION_BODY_BYTES_MAX)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("carried.wrong_file", str(error)) from None
    found = Carried(bytes(file.chain_id), operation, bytes(file.key), body)
    require_signed(found)
    return found


def require_signed(carried: Carried[Any]) -> None:
    """That its key signed this very body. Raises Refused `carried.bad_signature`."""
    act = carried.act
    digest = _digest(
        carried.chain_id, carried.operation, carried.key, act.carrier, act.not_after, carried.body
    )
    if not verify(carried.key, digest, act.signature):
        raise Refused("carried.bad_signature", carried.operation)


async def hand_in(session: Session, carried: Carried[Any]) -> Committed:
    """Submit it as this session's identity, which pays. Raises Refused `genesis.wrong_network`,
    `carried.other_carrier`, and what the operation refuses."""
    if carried.chain_id != session.chain_id:
        raise Refused("genesis.wrong_network", f"it was signed for {carried.chain_id.hex()}")
    if carried.act.carrier not in (None, session.identity):
        raise Refused("carried.other_carrier", session.identity.hex())
    return await session.act(carried.operation, carried.body)


def _digest(
    chain_id: bytes, operation: str, key: bytes, carrier: bytes | None, not_after_ms: int, body: codec.Wire
) -> Any:
    return act_digest(
        chain_id=chain_id,
        operation=operation,
        key=key,
        carrier=carrier,
        not_after=not_after_ms,
        body=msgspec.structs.replace(body, act=None),
    )


def _act(body: codec.Wire) -> CarriedAct:
    act = getattr(body, "act", None)
    if not isinstance(act, CarriedAct):
        raise TypeError(f"a {type(body).__name__} has no `act`")
    return act
