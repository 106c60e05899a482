"""The application handshake: a hello from the dialler and a welcome in response.

TLS has already authenticated both sides. The hello states the protocol version, chain and channel. The welcome
returns the listener's version, chain and verdict, and messages flow only after `ACCEPTED`. Each is a Wire value in
its own binary WebSocket message.
"""

from __future__ import annotations

import enum
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.p2p.frame import GARBAGE_WEIGHT, Lane
from consilium.p2p.policy import PROTOCOL_VERSION

HELLO_BYTES_MAX: Final = 64
VERDICT_MAX: Final = 255


class Verdict(enum.IntEnum):
    """The listening node's verdict on a hello."""

    ACCEPTED = 0
    WRONG_VERSION = 1
    WRONG_CHAIN = 2
    DUPLICATE = 3
    """A preferred connection for this channel already exists (see `peer.Peer.adopt`)."""


class Hello(codec.Wire, frozen=True):
    """The first message on a connection, which the dialling node sends."""

    version: codec.Uint
    chain_id: codec.Bytes32
    lane: Annotated[int, msgspec.Meta(ge=0, le=len(Lane) - 1)]


class Welcome(codec.Wire, frozen=True):
    """The listening node's response to a hello."""

    version: codec.Uint
    chain_id: codec.Bytes32
    verdict: Annotated[int, msgspec.Meta(ge=0, le=VERDICT_MAX)]


def hello(chain_id: bytes, lane: Lane) -> bytes:
    """Encode this node's hello."""
    return codec.encode(Hello(PROTOCOL_VERSION, chain_id, int(lane)))


def welcome(chain_id: bytes, verdict: Verdict) -> bytes:
    """Encode this node's response to a hello."""
    return codec.encode(Welcome(PROTOCOL_VERSION, chain_id, int(verdict)))


def read_hello(raw: bytes) -> Hello:
    """Decode a hello without checking its version or chain. Raises PeerFault if it is malformed."""
    try:
        return codec.decode(raw, Hello, HELLO_BYTES_MAX)
    except Refused as refusal:
        raise PeerFault(f"cannot decode the peer's hello: {refusal.code}", GARBAGE_WEIGHT) from None


def read_welcome(raw: bytes) -> Welcome:
    """Decode a welcome. Raises PeerFault if it is malformed."""
    try:
        return codec.decode(raw, Welcome, HELLO_BYTES_MAX)
    except Refused as refusal:
        raise PeerFault(f"cannot decode the peer's welcome: {refusal.code}", GARBAGE_WEIGHT) from None


def evaluate_hello(greeting: Hello, chain_id: bytes) -> Verdict:
    """Return the verdict on a hello's protocol version and chain."""
    if greeting.version != PROTOCOL_VERSION:
        return Verdict.WRONG_VERSION
    if greeting.chain_id != chain_id:
        return Verdict.WRONG_CHAIN
    return Verdict.ACCEPTED
