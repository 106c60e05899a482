"""The peer messages with which custodians transfer envelopes and repair key shares."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.node.peers.messages import Kind
from consilium.node.peers.requests import PeerRequest, RequestFormat
from consilium.storage.vault.port import PIECE_BYTES, STREAM_BYTES_MAX

HOLDINGS_RECORDS_MAX: Final = 256
HOLDINGS_BYTES_MAX: Final = 2 * PIECE_BYTES + 32 * HOLDINGS_RECORDS_MAX
"""The size limit of a holdings response.

A response ends once it holds PIECE_BYTES of envelopes, and no envelope in it is larger than PIECE_BYTES.
"""

REPAIR_BYTES_MAX: Final = 1024 * 1024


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


class HoldingsAsk(PeerRequest, frozen=True):
    """A request to confirm, or to send, the envelopes of these (record id, envelope digest) pairs."""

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
    """What a node holds of each record in a `HoldingsAsk`, in request order. It may cover only the first records."""

    holdings: Annotated[list[Holding], msgspec.Meta(max_length=HOLDINGS_RECORDS_MAX)]


class HoldingsAnswer(codec.Wire, frozen=True):
    """The response to a `HoldingsAsk`. `sealed` is the encoded `Holdings`, or None if the vault is unavailable."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=HOLDINGS_BYTES_MAX)] | None


class RepairAsk(PeerRequest, frozen=True):
    """A custodian's encoded request for the repair of key shares (`node.custody.resharing.messages`)."""

    body: Annotated[bytes, msgspec.Meta(max_length=REPAIR_BYTES_MAX)]


class RepairAnswer(codec.Wire, frozen=True):
    """The encoded reply to a `RepairAsk`, or None if the node declines."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=REPAIR_BYTES_MAX)] | None


LIMITS: Final[dict[int, int]] = {
    Kind.ENVELOPE_REQUEST: 96,
    Kind.ENVELOPE_PIECE: PIECE_BYTES + 96,
    Kind.HOLDINGS_ASK: 64 + 56 * HOLDINGS_RECORDS_MAX,
    Kind.HOLDINGS_ANSWER: HOLDINGS_BYTES_MAX + 64,
    Kind.REPAIR_ASK: REPAIR_BYTES_MAX + 64,
    Kind.REPAIR_ANSWER: REPAIR_BYTES_MAX + 64,
}
"""The size limit in bytes of each message kind."""
HOLDINGS_FORMAT: Final = RequestFormat(
    HoldingsAsk, Kind.HOLDINGS_ASK, HoldingsAnswer, Kind.HOLDINGS_ANSWER, LIMITS
)
REPAIR_FORMAT: Final = RequestFormat(RepairAsk, Kind.REPAIR_ASK, RepairAnswer, Kind.REPAIR_ANSWER, LIMITS)
