"""Peer messages other than votes: batches, blocks and chain tips.

Each kind has a number and a size limit, and the mesh rejects anything else before decoding. Votes use a separate
channel, so that they never wait behind large batches.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final, Protocol

import msgspec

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
    HEADER_BYTES_MAX,
    Block,
    CommitCertificate,
    Header,
)
from consilium.ledger.merkle import PATH_HASHES_MAX, InclusionProof
from consilium.node.peers import snapshot_messages

BLOCKS_PER_RESPONSE_MAX: Final = 64
BLOCKS_RESPONSE_BYTES: Final = 1024 * 1024
"""A response of several blocks stays below this; a single large block may take it to BLOCKS_BYTES_MAX."""
BLOCKS_BYTES_MAX: Final = (
    BLOCKS_RESPONSE_BYTES + BLOCK_PAYLOAD_BYTES_MAX + BLOCK_BYTES_MAX + CERTIFICATE_BYTES_MAX + 4_096
)

LENGTH_BYTES: Final = 16
"""An upper bound on the encoding overhead of one length-prefixed item."""


class Kind(IntEnum):
    """The first byte of every message between nodes.

    All numbers are assigned here, so that none is used twice. Custody and the services declare the bodies and size
    limits of kinds 13 to 15, 18, 20 to 29, and from 38 in their own modules.
    """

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
    OPERATOR_SIGNATURES = 13
    ADDRESS_REQUEST = 14
    ADDRESS_RESPONSE = 15
    HEADER = 16
    ANCESTRY = 17
    MOVES = 18
    ENVELOPE_REQUEST = 20
    ENVELOPE_PIECE = 21
    LETTER_ASK = 22
    LETTER_ANSWER = 23
    CALL_ASK = 24
    CALL_ANSWER = 25
    HOLDINGS_ASK = 26
    HOLDINGS_ANSWER = 27
    COPY_ASK = 28
    COPY_ANSWER = 29
    SNAPSHOT_REQUEST = 30
    SNAPSHOT_OFFER = 31
    PART_REQUEST = 32
    PART = 33
    RUN_REQUEST = 34
    RUN = 35
    LEAVES_REQUEST = 36
    LEAVES = 37
    EVENTS_REQUEST = 38
    EVENTS_RESPONSE = 39
    REPAIR_ASK = 40
    REPAIR_ANSWER = 41
    UNREACHABLE = 50
    ENTRIES_REQUEST = 51
    ENTRY_SIGNATURES = 52


class Send(Protocol):
    """`Mesh.send` on the bulk channel. Returns whether the message was queued."""

    def __call__(self, peer: bytes, kind: int, body: bytes) -> bool: ...


class Tip(codec.Wire, frozen=True):
    """The sender's newest committed block."""

    height: codec.Uint
    hash: codec.Bytes32


class HeaderMessage(codec.Wire, frozen=True):
    """A header of the sender's chain, with its certificate unless that is pruned.

    The recipient answers a request with its own header of the same height.
    """

    header: Header
    certificate: CommitCertificate | None
    is_request: bool


class Ancestry(codec.Wire, frozen=True):
    """A certified header, with the proof that its history contains an earlier block whose certificate is pruned."""

    descendant: Header
    certificate: CommitCertificate
    ancestor_hash: codec.Bytes32
    proof: InclusionProof
    """Its index is the ancestor's height."""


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


def decided_bytes(decided_block: DecidedBlock) -> int:
    """Return an upper bound on a block's size in a response."""
    batches_bytes = sum(len(raw) + LENGTH_BYTES for raw in decided_block.batches)
    return (
        len(codec.encode(decided_block.block))
        + len(codec.encode(decided_block.certificate))
        + batches_bytes
        + LENGTH_BYTES
    )


class Blocks(codec.Wire, frozen=True):
    """Consecutive decided blocks, sent in response to a BlocksRequest or to a lagging peer."""

    blocks: Annotated[list[DecidedBlock], msgspec.Meta(max_length=BLOCKS_PER_RESPONSE_MAX)]


LIMITS: Final[dict[int, int]] = {
    Kind.CONSENSUS: MESSAGE_BYTES_MAX,
    Kind.TIP: 64,
    Kind.HEADER: HEADER_BYTES_MAX + CERTIFICATE_BYTES_MAX + LENGTH_BYTES,
    Kind.ANCESTRY: HEADER_BYTES_MAX + CERTIFICATE_BYTES_MAX + (PATH_HASHES_MAX + 2) * (32 + LENGTH_BYTES),
    Kind.BATCH: BATCH_BYTES_MAX,
    Kind.BATCH_REQUEST: 16 + BLOCK_BATCHES_MAX * 34,
    Kind.BLOCKS_REQUEST: 32,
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
"""The size limit of each of the kernel's message kinds. `node.app.dispatch` adds the others."""
