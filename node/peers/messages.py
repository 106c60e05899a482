"""What nodes say to each other besides votes: batches, blocks for those who lag, and how far they are.

Each kind has its number, its lane and its bound in one table; the mesh refuses anything else before it is decoded.
Votes have a lane of their own, so that they never wait behind megabytes of batches.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final, Protocol

import msgspec

from consilium.client.crypto.boxes import BOX_OVERHEAD_BYTES
from consilium.client.rpc.letters import LETTER_BYTES_MAX
from consilium.client.rpc.sealed_calls import ANSWER_BYTES_MAX, CALL_BYTES_MAX
from consilium.consensus.freshness import NEWEST_BYTES_MAX, NEWEST_REQUEST_BYTES_MAX
from consilium.consensus.messages import MESSAGE_BYTES_MAX
from consilium.consensus.restart import REQUEST_BYTES_MAX, STATUS_BYTES_MAX
from consilium.ledger import codec
from consilium.ledger.batch import BATCH_BYTES_MAX
from consilium.ledger.block import (
    BLOCK_BATCHES_MAX,
    BLOCK_BYTES_MAX,
    BLOCK_PAYLOAD_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    Block,
    CommitCertificate,
)
from consilium.ledger.state import STATE_KEY_BYTES_MAX
from consilium.node.peers import snapshot_messages
from consilium.storage.vault.port import PIECE_BYTES, STREAM_BYTES_MAX

BLOCKS_PER_RESPONSE_MAX: Final = 64
BLOCKS_RESPONSE_BYTES: Final = 1024 * 1024
"""A response of several blocks stays below this; a single large block may take it to BLOCKS_BYTES_MAX."""
BLOCKS_BYTES_MAX: Final = (
    BLOCKS_RESPONSE_BYTES + BLOCK_PAYLOAD_BYTES_MAX + BLOCK_BYTES_MAX + CERTIFICATE_BYTES_MAX + 4_096
)

LENGTH_BYTES: Final = 16
"""At most so much goes for a length in an encoding, and for what surrounds it."""


class Kind(IntEnum):
    """The first byte of every message between nodes."""

    CONSENSUS = 1
    TIP = 2
    BATCH = 3
    BATCH_REQUEST = 4
    BLOCKS_REQUEST = 5
    BLOCKS = 6
    STATUS_REQUEST = 7
    STATUS = 8
    NEWEST_REQUEST = 9
    NEWEST = 10
    ENVELOPE_REQUEST = 20
    ENVELOPE_PIECE = 21
    LETTER_ASK = 22
    LETTER_ANSWER = 23
    CALL_ASK = 24
    CALL_ANSWER = 25
    SNAPSHOT_REQUEST = 30
    SNAPSHOT_OFFER = 31
    PART_REQUEST = 32
    PART = 33
    RUN_REQUEST = 34
    RUN = 35
    LEAVES_REQUEST = 36
    LEAVES = 37


class Send(Protocol):
    """`Mesh.send` on the bulk lane: whether the message was queued."""

    def __call__(self, peer: bytes, kind: int, body: bytes) -> bool: ...


class EnvelopeRequest(codec.Wire, frozen=True):
    """Send me a piece of the envelope that this record anchors; `piece` counts from 0, by PIECE_BYTES."""

    digest: codec.Bytes32
    record: codec.Bytes16
    piece: Annotated[int, msgspec.Meta(ge=0, le=STREAM_BYTES_MAX // PIECE_BYTES)]


class EnvelopePiece(codec.Wire, frozen=True):
    """The answer: a piece with the envelope's whole length, or neither, where the sender has none to give."""

    digest: codec.Bytes32
    piece: codec.Uint
    size: Annotated[int, msgspec.Meta(ge=0, le=STREAM_BYTES_MAX)] | None
    data: Annotated[bytes, msgspec.Meta(max_length=PIECE_BYTES)]


class LetterRequest(codec.Wire, frozen=True):
    """What a client signed: for which thing (its state key), which letter, who asks with which key, and when by their
    clock. `asker` is None where the key speaks for itself. `answer` is the letter's, from who needs it."""

    thing: Annotated[bytes, msgspec.Meta(max_length=STATE_KEY_BYTES_MAX)]
    digest: codec.Bytes32
    key: codec.Bytes32
    time_ms: codec.Uint
    signature: codec.Bytes64
    asker: codec.Bytes16 | None
    answer: codec.Bytes32 | None = None


class LetterAsk(codec.Wire, frozen=True):
    """A client's request, passed on: keep this `letter`, or give me one, sealed to `reply_to`. With `far`, ask your own
    peers too if you lack it."""

    nonce: codec.Bytes16
    request: LetterRequest
    letter: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX)] | None = None
    reply_to: codec.Bytes32 | None = None
    far: bool = False


class LetterAnswer(codec.Wire, frozen=True):
    """The letter, sealed; nothing, where it was kept; one byte, how many tries are left, where the request's answer
    was wrong; None, where the sender cannot."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX + BOX_OVERHEAD_BYTES)] | None


class CallAsk(codec.Wire, frozen=True):
    """A client's call to an institution's node, sealed to it. With `far`, pass it on if you are not that node."""

    nonce: codec.Bytes16
    institution: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=CALL_BYTES_MAX)]
    far: bool = False


class CallAnswer(codec.Wire, frozen=True):
    """The institution's answer, sealed to the client; None, where the sender has none."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=ANSWER_BYTES_MAX)] | None


class Tip(codec.Wire, frozen=True):
    """The sender's newest committed block."""

    height: codec.Uint
    hash: codec.Bytes32


class BatchRequest(codec.Wire, frozen=True):
    """Send me these batches, each in a BATCH message."""

    digests: Annotated[list[codec.Bytes32], msgspec.Meta(min_length=1, max_length=BLOCK_BATCHES_MAX)]


class BlocksRequest(codec.Wire, frozen=True):
    """Send me decided blocks from height `first` on, at most `count`."""

    first: codec.Uint
    count: Annotated[int, msgspec.Meta(ge=1, le=BLOCKS_PER_RESPONSE_MAX)]


class DecidedBlock(codec.Wire, frozen=True):
    """A block with its certificate and the raw bytes of its batches, in order."""

    block: Block
    certificate: CommitCertificate
    batches: Annotated[
        list[Annotated[bytes, msgspec.Meta(max_length=BATCH_BYTES_MAX)]],
        msgspec.Meta(max_length=BLOCK_BATCHES_MAX),
    ]


def decided_bytes(decided: DecidedBlock) -> int:
    """How much room a block takes in a response, rather more than less."""
    batches = sum(len(raw) + LENGTH_BYTES for raw in decided.batches)
    return len(codec.encode(decided.block)) + len(codec.encode(decided.certificate)) + batches + LENGTH_BYTES


class Blocks(codec.Wire, frozen=True):
    """The answer to a BlocksRequest, or one block that a peer shows to be missing. Consecutive heights."""

    blocks: Annotated[list[DecidedBlock], msgspec.Meta(max_length=BLOCKS_PER_RESPONSE_MAX)]


LIMITS: Final[dict[int, int]] = {
    Kind.CONSENSUS: MESSAGE_BYTES_MAX,
    Kind.TIP: 64,
    Kind.BATCH: BATCH_BYTES_MAX,
    Kind.BATCH_REQUEST: 16 + BLOCK_BATCHES_MAX * 34,
    Kind.BLOCKS_REQUEST: 32,
    Kind.ENVELOPE_REQUEST: 96,
    Kind.ENVELOPE_PIECE: PIECE_BYTES + 96,
    Kind.LETTER_ASK: LETTER_BYTES_MAX + 512,
    Kind.LETTER_ANSWER: LETTER_BYTES_MAX + 128,
    Kind.CALL_ASK: CALL_BYTES_MAX + 64,
    Kind.CALL_ANSWER: ANSWER_BYTES_MAX + 64,
    Kind.BLOCKS: BLOCKS_BYTES_MAX,
    Kind.STATUS_REQUEST: REQUEST_BYTES_MAX,
    Kind.STATUS: STATUS_BYTES_MAX,
    Kind.NEWEST_REQUEST: NEWEST_REQUEST_BYTES_MAX,
    Kind.NEWEST: NEWEST_BYTES_MAX,
    Kind.SNAPSHOT_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.SNAPSHOT_OFFER: snapshot_messages.OFFER_BYTES_MAX,
    Kind.PART_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.PART: snapshot_messages.PART_ANSWER_BYTES_MAX,
    Kind.RUN_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.RUN: snapshot_messages.RUN_BYTES_MAX,
    Kind.LEAVES_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.LEAVES: snapshot_messages.LEAVES_ANSWER_BYTES_MAX,
}
"""Bytes at most of each kind; a kind without an entry is refused."""
