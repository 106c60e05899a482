"""Peer messages other than votes: batches, blocks, chain tips, envelopes, private data and forwarded calls.

Each kind has a number and a size limit, and the mesh rejects anything else before decoding. Votes use a separate
channel, so that they never wait behind large batches.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final, Protocol

import msgspec

from consilium.client.crypto.boxes import BOX_OVERHEAD_BYTES
from consilium.client.rpc.encrypted_calls import ANSWER_BYTES_MAX, CALL_BYTES_MAX
from consilium.client.rpc.private_data_calls import LETTER_BYTES_MAX
from consilium.consensus.freshness import NEWEST_BYTES_MAX, NEWEST_REQUEST_BYTES_MAX
from consilium.consensus.messages import MESSAGE_BYTES_MAX
from consilium.consensus.recovery import NOTICE_BYTES_MAX, RECOVERY_BYTES_MAX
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

HOLDINGS_RECORDS_MAX: Final = 256
HOLDINGS_BYTES_MAX: Final = 2 * PIECE_BYTES + 32 * HOLDINGS_RECORDS_MAX
"""An answer ends once it has PIECE_BYTES of envelopes, and none of them is larger than that."""

REPAIR_BYTES_MAX: Final = 1024 * 1024

LENGTH_BYTES: Final = 16
"""An upper bound on the encoding overhead of one length-prefixed item."""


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
    RECOVERY_NOTICE = 11
    RECOVERY = 12
    ENVELOPE_REQUEST = 20
    ENVELOPE_PIECE = 21
    LETTER_ASK = 22
    LETTER_ANSWER = 23
    CALL_ASK = 24
    CALL_ANSWER = 25
    HOLDINGS_ASK = 26
    HOLDINGS_ANSWER = 27
    SNAPSHOT_REQUEST = 30
    SNAPSHOT_OFFER = 31
    PART_REQUEST = 32
    PART = 33
    RUN_REQUEST = 34
    RUN = 35
    LEAVES_REQUEST = 36
    LEAVES = 37
    REPAIR_ASK = 40
    REPAIR_ANSWER = 41


class Send(Protocol):
    """`Mesh.send` on the bulk channel. Returns whether the message was queued."""

    def __call__(self, peer: bytes, kind: int, body: bytes) -> bool: ...


class EnvelopeRequest(codec.Wire, frozen=True):
    """A request for one chunk of a record's envelope. `piece` counts chunks of PIECE_BYTES from 0."""

    digest: codec.Bytes32
    record: codec.Bytes16
    piece: Annotated[int, msgspec.Meta(ge=0, le=STREAM_BYTES_MAX // PIECE_BYTES)]


class EnvelopePiece(codec.Wire, frozen=True):
    """An envelope chunk with the envelope's total size, or neither if the sender cannot serve it."""

    digest: codec.Bytes32
    piece: codec.Uint
    size: Annotated[int, msgspec.Meta(ge=0, le=STREAM_BYTES_MAX)] | None
    data: Annotated[bytes, msgspec.Meta(max_length=PIECE_BYTES)]


class HoldingsAsk(codec.Wire, frozen=True):
    """A request to confirm, or to send, the envelopes of these (record id, envelope digest) pairs."""

    nonce: codec.Bytes16
    records: Annotated[
        list[tuple[codec.Bytes16, codec.Bytes32]], msgspec.Meta(max_length=HOLDINGS_RECORDS_MAX)
    ]
    with_envelopes: bool


class Holding(codec.Wire, frozen=True):
    """What a node holds of one record.

    `size` is None if it cannot serve the envelope. `has_share` is set only in a confirmation. `envelope` is empty in
    a confirmation, and if the envelope must be fetched in chunks.
    """

    size: Annotated[int, msgspec.Meta(ge=0, le=STREAM_BYTES_MAX)] | None
    has_share: bool
    envelope: Annotated[bytes, msgspec.Meta(max_length=PIECE_BYTES)]


class Holdings(codec.Wire, frozen=True):
    """The holdings for the first records of a `HoldingsAsk`, in its order."""

    holdings: Annotated[list[Holding], msgspec.Meta(max_length=HOLDINGS_RECORDS_MAX)]


class HoldingsAnswer(codec.Wire, frozen=True):
    """The response to a `HoldingsAsk`. `sealed` is the encoded `Holdings`, or None if the vault is unavailable."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=HOLDINGS_BYTES_MAX)] | None


class LetterRequest(codec.Wire, frozen=True):
    """A client's signed request for private data.

    `thing` is the state key of the object that references the data, and `time_ms` is the client's time. `asker` is
    None if the key acts on its own behalf. `answer` is the passcode proof, if one is required.
    """

    thing: Annotated[bytes, msgspec.Meta(max_length=STATE_KEY_BYTES_MAX)]
    digest: codec.Bytes32
    key: codec.Bytes32
    time_ms: codec.Uint
    signature: codec.Bytes64
    asker: codec.Bytes16 | None
    answer: codec.Bytes32 | None = None


class LetterAsk(codec.Wire, frozen=True):
    """A forwarded request to store `letter`, or to return private data encrypted for `reply_to`.

    With `far`, the recipient also asks its own peers.
    """

    nonce: codec.Bytes16
    request: LetterRequest
    letter: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX)] | None = None
    reply_to: codec.Bytes32 | None = None
    far: bool = False


class LetterAnswer(codec.Wire, frozen=True):
    """The response to a private data request.

    `sealed` is the encrypted data, empty after a store, one byte with the remaining tries after a wrong passcode,
    or None on failure.
    """

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=LETTER_BYTES_MAX + BOX_OVERHEAD_BYTES)] | None


class CallAsk(codec.Wire, frozen=True):
    """A client's call, encrypted for an institution's node. With `far`, another node may forward it."""

    nonce: codec.Bytes16
    institution: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=CALL_BYTES_MAX)]
    far: bool = False


class CallAnswer(codec.Wire, frozen=True):
    """The institution's response, encrypted for the client, or None if there is none."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=ANSWER_BYTES_MAX)] | None


class RepairAsk(codec.Wire, frozen=True):
    """A custodian's encoded request for the repair of key shares (`node.custody.resharing.messages`)."""

    nonce: codec.Bytes16
    body: Annotated[bytes, msgspec.Meta(max_length=REPAIR_BYTES_MAX)]


class RepairAnswer(codec.Wire, frozen=True):
    """The encoded reply to a `RepairAsk`, or None if the node declines."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=REPAIR_BYTES_MAX)] | None


class Tip(codec.Wire, frozen=True):
    """The sender's newest committed block."""

    height: codec.Uint
    hash: codec.Bytes32


class BatchRequest(codec.Wire, frozen=True):
    """A request for batches, each to be sent in a BATCH message."""

    digests: Annotated[list[codec.Bytes32], msgspec.Meta(min_length=1, max_length=BLOCK_BATCHES_MAX)]


class BlocksRequest(codec.Wire, frozen=True):
    """A request for at most `count` decided blocks, starting at height `first`."""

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
    """Return an upper bound on a block's size in a response."""
    batches = sum(len(raw) + LENGTH_BYTES for raw in decided.batches)
    return len(codec.encode(decided.block)) + len(codec.encode(decided.certificate)) + batches + LENGTH_BYTES


class Blocks(codec.Wire, frozen=True):
    """Consecutive decided blocks, sent in response to a BlocksRequest or to a lagging peer."""

    blocks: Annotated[list[DecidedBlock], msgspec.Meta(max_length=BLOCKS_PER_RESPONSE_MAX)]


LIMITS: Final[dict[int, int]] = {
    Kind.CONSENSUS: MESSAGE_BYTES_MAX,
    Kind.TIP: 64,
    Kind.BATCH: BATCH_BYTES_MAX,
    Kind.BATCH_REQUEST: 16 + BLOCK_BATCHES_MAX * 34,
    Kind.BLOCKS_REQUEST: 32,
    Kind.ENVELOPE_REQUEST: 96,
    Kind.ENVELOPE_PIECE: PIECE_BYTES + 96,
    Kind.HOLDINGS_ASK: 64 + 56 * HOLDINGS_RECORDS_MAX,
    Kind.HOLDINGS_ANSWER: HOLDINGS_BYTES_MAX + 64,
    Kind.LETTER_ASK: LETTER_BYTES_MAX + 512,
    Kind.LETTER_ANSWER: LETTER_BYTES_MAX + 128,
    Kind.CALL_ASK: CALL_BYTES_MAX + 64,
    Kind.CALL_ANSWER: ANSWER_BYTES_MAX + 64,
    Kind.REPAIR_ASK: REPAIR_BYTES_MAX + 64,
    Kind.REPAIR_ANSWER: REPAIR_BYTES_MAX + 64,
    Kind.BLOCKS: BLOCKS_BYTES_MAX,
    Kind.STATUS_REQUEST: REQUEST_BYTES_MAX,
    Kind.STATUS: STATUS_BYTES_MAX,
    Kind.NEWEST_REQUEST: NEWEST_REQUEST_BYTES_MAX,
    Kind.NEWEST: NEWEST_BYTES_MAX,
    Kind.RECOVERY_NOTICE: NOTICE_BYTES_MAX,
    Kind.RECOVERY: RECOVERY_BYTES_MAX,
    Kind.SNAPSHOT_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.SNAPSHOT_OFFER: snapshot_messages.OFFER_BYTES_MAX,
    Kind.PART_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.PART: snapshot_messages.PART_ANSWER_BYTES_MAX,
    Kind.RUN_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.RUN: snapshot_messages.RUN_BYTES_MAX,
    Kind.LEAVES_REQUEST: snapshot_messages.REQUEST_BYTES_MAX,
    Kind.LEAVES: snapshot_messages.LEAVES_ANSWER_BYTES_MAX,
}
"""The size limit of each message kind. Unlisted kinds are rejected."""
