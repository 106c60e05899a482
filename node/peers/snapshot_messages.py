"""Peer messages for snapshot synchronisation.

A response echoes its request, so late, duplicate and unsolicited ones are recognisable. A sender that has no data
responds with an empty field, to save the requester a timeout.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import Block
from consilium.ledger.snapshot import (
    BLOCKS_BYTES_MAX,
    BLOCKS_MAX,
    LEAVES_MAX,
    MANIFEST_BYTES_MAX,
    PART_BYTES_MAX,
    Leaf,
    Part,
)
from consilium.ledger.trie_proof import DEPTH_MAX

ENVELOPE_BYTES: Final = 256
"""The encoding overhead of a response."""
LEAVES_HEIGHTS_MAX: Final = 512
LEAVES_ANSWER_BYTES: Final = 1024 * 1024
"""An answer of several heights stays below this."""
LEAVES_BYTES_MAX: Final = 6 * 1024 * 1024
"""The limit for one height's receipts. A larger height is not served, but no contract's results come close."""

Prefix = Annotated[bytes, msgspec.Meta(max_length=DEPTH_MAX)]


class SnapshotRequest(codec.Wire, frozen=True):
    """A request for the manifest of the snapshot at `height`, or of the newest one."""

    height: codec.Uint | None


class SnapshotOffer(codec.Wire, frozen=True):
    """A response with an encoded `ledger.snapshot.Manifest`, or None."""

    asked: codec.Uint | None
    manifest: Annotated[bytes, msgspec.Meta(max_length=MANIFEST_BYTES_MAX)] | None


class PartRequest(codec.Wire, frozen=True):
    """A request for the subtree at a prefix (one nibble per byte) in the snapshot of `height`."""

    height: codec.Uint
    prefix: Prefix


class PartAnswer(codec.Wire, frozen=True):
    """A response with a subtree. `part` is None if the sender lacks the snapshot or the prefix is empty."""

    height: codec.Uint
    prefix: Prefix
    part: Part | None


class RunRequest(codec.Wire, frozen=True):
    """A request for a run of blocks, without their batches, that ends at height `last`."""

    last: codec.Uint
    count: Annotated[int, msgspec.Meta(ge=1, le=BLOCKS_MAX)]


class RunAnswer(codec.Wire, frozen=True):
    """A response with ascending blocks up to `last`, or none if the sender lacks them."""

    last: codec.Uint
    blocks: Annotated[list[Block], msgspec.Meta(max_length=BLOCKS_MAX)]


class LeavesRequest(codec.Wire, frozen=True):
    """A request for the receipt leaves of at most `count` heights, from `last` downwards."""

    last: codec.Uint
    count: Annotated[int, msgspec.Meta(ge=1, le=LEAVES_HEIGHTS_MAX)]


class LeavesAnswer(codec.Wire, frozen=True):
    """A response with one list of leaves per height, starting with `last`. It is empty if they are not stored."""

    last: codec.Uint
    heights: Annotated[
        list[Annotated[list[Leaf], msgspec.Meta(max_length=LEAVES_MAX)]],
        msgspec.Meta(max_length=LEAVES_HEIGHTS_MAX),
    ]


REQUEST_BYTES_MAX: Final = 96
OFFER_BYTES_MAX: Final = MANIFEST_BYTES_MAX + ENVELOPE_BYTES
PART_ANSWER_BYTES_MAX: Final = PART_BYTES_MAX + ENVELOPE_BYTES
RUN_BYTES_MAX: Final = BLOCKS_BYTES_MAX + ENVELOPE_BYTES
LEAVES_ANSWER_BYTES_MAX: Final = LEAVES_BYTES_MAX + ENVELOPE_BYTES
